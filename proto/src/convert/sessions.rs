//! Conversion of the sessions of proxies. They are only shown, so any text is accepted.

use crate::api::{ClientSession, ProxyOrder, ProxySessions, SessionFilter};
use crate::v1;

/// Both directions, for types with the same fields.
macro_rules! alike {
    ($($name:ident { $($field:ident),* })*) => {$(
        impl From<$name> for v1::$name {
            fn from($name { $($field),* }: $name) -> v1::$name {
                v1::$name { $($field),* }
            }
        }

        impl From<v1::$name> for $name {
            fn from(v1::$name { $($field),* }: v1::$name) -> $name {
                $name { $($field),* }
            }
        }
    )*};
}

alike! {
    SessionFilter { id, role, database, group }
    ClientSession { id, group, role, database, application, address, age_ms, state, state_ms, wait, pin, server, pid }
}

impl From<ProxySessions> for v1::ProxySessions {
    fn from(ProxySessions { name, region, groups, sessions, is_silent }: ProxySessions) -> v1::ProxySessions {
        let sessions = sessions.into_iter().map(Into::into).collect();
        v1::ProxySessions { name, region, groups, sessions, silent: is_silent }
    }
}

impl From<v1::ProxySessions> for ProxySessions {
    fn from(
        v1::ProxySessions { name, region, groups, sessions, silent }: v1::ProxySessions,
    ) -> ProxySessions {
        let sessions = sessions.into_iter().map(Into::into).collect();
        ProxySessions { name, region, groups, sessions, is_silent: silent }
    }
}

impl From<v1::ProxyOrder> for ProxyOrder {
    fn from(v1::ProxyOrder { cluster, filter, ends }: v1::ProxyOrder) -> ProxyOrder {
        ProxyOrder { cluster, ends: ends && filter.is_some(), filter: filter.unwrap_or_default().into() }
    }
}
