//! Logging in at PostgreSQL, and the server connections of sessions.

use crate::control::Instance;
use crate::group::Group;
use crate::now;
use crate::scram::{self, Attempt, Secret};
use crate::wire::{Failure, Reply, Wire};
use regent_proxy_core::frame::{message, two_strings};
use regent_proxy_core::notice::Notice;
use regent_proxy_core::startup::{CancelKey, Greeting, Startup};
use regent_proxy_core::{Side, Tier, Time};
use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Waker};

/// PostgreSQL sends about twenty at login.
const MOST_MESSAGES: usize = 256;

/// How the proxy answers a server that asks for a password.
pub(crate) enum Proof<'a> {
    /// With `is_expected`, SCRAM starts before the server asks for it, which saves a round trip.
    Scram {
        secret: &'a Secret,
        is_expected: bool,
    },
    /// The client answers. SCRAM cannot be relayed, because it is bound to the TLS connection.
    Client(&'a mut Wire),
    None,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Method {
    #[default]
    Trust,
    Scram,
    Relayed,
}

/// What a server says at login.
#[derive(Default)]
pub(crate) struct Welcome {
    pub method: Method,
    pub key: CancelKey,
    /// The tags and bodies of its `ParameterStatus` and `NoticeResponse` messages.
    pub messages: Vec<(u8, Vec<u8>)>,
}

impl Welcome {
    fn parameter(&self, name: &str) -> &str {
        let mut pairs =
            self.messages.iter().filter(|(tag, _)| *tag == b'S').map(|(_, body)| two_strings(body));
        pairs
            .find(|(key, _)| *key == name.as_bytes())
            .and_then(|(_, value)| str::from_utf8(value).ok())
            .unwrap_or_default()
    }
}

/// The SQLSTATE with which [`log_in`] fails if the server wants SCRAM and the client has not been asked anything.
pub(crate) const NEEDS_SCRAM: &str = "28RG0";

pub(crate) async fn log_in(
    server: &mut Wire,
    startup: Startup,
    mut proof: Proof<'_>,
) -> Result<Welcome, Failure> {
    let (attempt, first) = Attempt::start(server);
    let is_expected = matches!(proof, Proof::Scram { is_expected: true, .. });
    server
        .send(&[&Greeting::Login(startup).encode()[..], if is_expected { &first[..] } else { &[] }].concat())
        .await?;
    let mut attempt = Some(attempt);
    let mut welcome = Welcome::default();
    loop {
        let (tag, body) = match &mut proof {
            // GSSAPI decides by itself whether a message needs a response.
            Proof::Client(client) if welcome.method == Method::Relayed => tokio::select! {
                message = server.receive() => message?,
                response = scram::response(client) => {
                    server.send(&message(b'p', &[&response?])).await?;
                    continue;
                }
            },
            _ => server.receive().await?,
        };
        match (tag, body.get(3).copied(), &mut proof) {
            (b'R', Some(scram::SASL), Proof::Scram { secret, .. }) => {
                if !is_expected {
                    server.send(&first).await?;
                }
                attempt
                    .take()
                    .ok_or_else(|| io::Error::other("the server asks twice"))?
                    .finish(server, secret)
                    .await?;
                welcome.method = Method::Scram;
            }
            (b'R' | b'Z', ..) if is_expected && welcome.method != Method::Scram => {
                return Err(io::Error::other("the server did not ask for SCRAM").into());
            }
            (b'R', Some(scram::OK), _) => proof = Proof::None,
            (b'R', Some(scram::SASL), Proof::Client(_)) => {
                return Err(Notice::error(NEEDS_SCRAM, "", "").into());
            }
            (b'R', _, Proof::Client(client)) => {
                client.send(&message(b'R', &[&body])).await?;
                welcome.method = Method::Relayed;
            }
            (b'R', ..) => {
                let message = "the server asks for another authentication method than this session has used";
                let hint = "In pg_hba.conf of every instance, use scram-sha-256 for roles that have a SCRAM password.";
                return Err(Notice::error("28000", message, hint).into());
            }
            (b'E', ..) => return Err(Notice::decode(&body).into()),
            (b'K', ..) => welcome.key = body.try_into().unwrap_or_default(),
            (b'Z', ..) => return Ok(welcome),
            _ if welcome.messages.len() < MOST_MESSAGES => welcome.messages.push((tag, body)),
            _ => return Err(io::Error::other("the server does not finish the login").into()),
        }
    }
}

/// What opens a server connection for a client.
pub(crate) struct Account {
    pub startup: Startup,
    pub port: Tier,
    pub secret: Option<Secret>,
    /// Whether the last login used SCRAM.
    pub expects_scram: AtomicBool,
    /// The tier at the first login. Later ones keep it, whatever `ALTER ROLE` has set since.
    pub tier: OnceLock<&'static str>,
}

/// A server connection of a session.
pub(crate) struct Link {
    pub wire: Wire,
    /// The gate writes it into the WAL with each commit.
    pub id: u64,
    pub instance: Arc<Instance>,
    pub opened: Time,
    pub established: Time,
    pub has_reports: bool,
    /// The `ReadyForQuery` messages that the session has not seen.
    pub hidden_answers: u64,
    /// The value of `regent.settings` on this connection.
    pub settings: String,
    pub welcome: Welcome,
}

impl Link {
    pub async fn open(
        group: &Group,
        instance: Arc<Instance>,
        account: &Account,
        side: Side,
        client: Option<&mut Wire>,
    ) -> Result<Link, Failure> {
        // A client that is slow to answer must not hold up other logins.
        let permit = if client.is_none() { instance.logins.acquire().await.ok() } else { None };
        group.shared.check_room(false)?;
        let opened = now();
        let id = rand::random::<u64>().max(1);
        let has_reports = instance.has_reports.load(Relaxed);
        let mut startup = account.startup.clone();
        if has_reports {
            startup.set("regent.report", account.port.name());
            startup.set("regent.session", format!("{id:016x}"));
            startup.set("regent.read_only", if side == Side::Reader { "on" } else { "off" });
            if let Some(tier) = account.tier.get() {
                startup.set("regent.consistency", tier);
            }
        } else if side == Side::Reader {
            startup.set("default_transaction_read_only", "on");
        }
        let mut wire = match instance.reserve.take_wire().await {
            Some(wire) => wire,
            None => instance.connect(&group.shared.settings()).await?,
        };
        let proof = match (&account.secret, client) {
            (Some(secret), _) => {
                Proof::Scram { secret, is_expected: account.expects_scram.swap(false, Relaxed) }
            }
            (None, Some(client)) => Proof::Client(client),
            (None, None) => Proof::None,
        };
        let welcome = log_in(&mut wire, startup, proof).await?;
        drop(permit);
        account.expects_scram.store(welcome.method == Method::Scram, Relaxed);
        if has_reports {
            let mut words = welcome.parameter("regent.server").split(' ');
            let [system, name, remark] = std::array::from_fn(|_| words.next().unwrap_or_default());
            let identity =
                group.topology().roster().check_identity(&instance.name, system, name, remark == "restored");
            identity.map_err(io::Error::other)?;
        }
        let settings = welcome.parameter("regent.settings").to_owned();
        Ok(Link {
            wire,
            id,
            instance,
            opened,
            established: now(),
            has_reports,
            hidden_answers: 1,
            settings,
            welcome,
        })
    }

    pub async fn query(&mut self, sql: &str) -> Result<Reply, Failure> {
        self.hidden_answers += 1;
        self.wire.query(sql).await
    }

    /// Gives this connection the session's settings. The answer is awaited, so nothing runs with a wrong role.
    pub async fn apply(&mut self, settings: &str) -> Result<(), Failure> {
        if self.settings == settings {
            return Ok(());
        }
        if !self.has_reports || settings.contains(['\'', '\\']) {
            return Err(Notice::cannot_move("The next server's gate cannot restore its settings.").into());
        }
        if let Some(error) = self.query(&format!("SET regent.settings = '{settings}'")).await?.error {
            return Err(Notice::cannot_move(format!("Its settings were refused: {}.", error.message)).into());
        }
        settings.clone_into(&mut self.settings);
        Ok(())
    }

    /// Sends `Terminate` if that needs no waiting, so that the server logs no lost connection. No message may be half
    /// sent.
    pub fn close(mut self) {
        drop(self.wire.write_some(&mut Context::from_waker(Waker::noop()), &message(b'X', &[])));
    }
}
