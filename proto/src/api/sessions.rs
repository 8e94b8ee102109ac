//! The client sessions of proxies.

use serde::Serialize;

/// Sessions that match all that is given.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SessionFilter {
    pub id: Option<String>,
    pub role: Option<String>,
    pub database: Option<String>,
    pub group: Option<String>,
}

/// `proto/regent.proto` explains the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ClientSession {
    pub id: String,
    pub group: String,
    pub role: String,
    pub database: String,
    pub application: String,
    pub address: String,
    pub age_ms: u64,
    pub state: String,
    pub state_ms: u64,
    pub wait: Option<String>,
    pub pin: Option<String>,
    pub server: Option<String>,
    pub pid: Option<u32>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProxySessions {
    pub name: String,
    pub region: String,
    pub groups: Vec<String>,
    pub sessions: Vec<ClientSession>,
    /// It has not answered, and may have any sessions.
    pub is_silent: bool,
}

/// What a node asks of a proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxyOrder {
    pub cluster: String,
    pub filter: SessionFilter,
    pub ends: bool,
}

impl SessionFilter {
    pub fn matches(&self, session: &ClientSession) -> bool {
        let pairs = [
            (&self.id, &session.id),
            (&self.role, &session.role),
            (&self.database, &session.database),
            (&self.group, &session.group),
        ];
        pairs.into_iter().all(|(wanted, value)| wanted.as_ref().is_none_or(|wanted| wanted == value))
    }
}
