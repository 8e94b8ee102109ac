//! A PostgreSQL connection that can also stream a slot, which `tokio-postgres` cannot.

use crate::config::Config;
use anyhow::{Context, Result, anyhow, ensure};
use bytes::{Buf, Bytes, BytesMut};
use postgres_protocol::message::backend::Header;
use postgres_protocol::message::frontend;
use regent_daemon::Stream;
use regent_daemon::tls::Connector;
use regent_pgwire::login::{Proof, log_in};
use regent_pgwire::scram::Secret;
use regent_pgwire::wire::{self, Failure};
use regent_proxy_core::notice::Notice;
use regent_proxy_core::startup::Startup;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_secs(5);
const SILENT: &str = "no answer in time";
/// `pgoutput` sends whole rows, of up to 1 GB, although only the key is needed.
const LONGEST_MESSAGE: usize = 8 << 20;
const PARAMETERS: [(&str, &str); 11] = [
    // The agent knows the purger's stream by this name.
    ("user", "regent_purge"),
    ("application_name", "regent-purge"),
    ("search_path", "pg_catalog"),
    ("jit", "off"),
    // Keys have the same text, whatever the database's defaults are.
    ("client_encoding", "UTF8"),
    ("DateStyle", "ISO"),
    ("TimeZone", "UTC"),
    ("bytea_output", "hex"),
    // Creating a slot waits for open transactions.
    ("statement_timeout", "0"),
    ("lock_timeout", "0"),
    // Drops the slot of a purger that is frozen or cut off.
    ("wal_sender_timeout", "5s"),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Queries,
    Replication,
}

pub(crate) struct Wire {
    stream: Box<dyn Stream>,
    input: BytesMut,
    output: BytesMut,
    /// How many bytes of the last message are still to be skipped.
    surplus: usize,
}

impl Wire {
    pub async fn connect(address: &str, config: &Config, purpose: Purpose) -> Result<Wire> {
        let connector = Connector::load(&config.upstream_parameters).map_err(anyhow::Error::msg)?;
        let connection = match Box::pin(open(address, &connector, config, purpose)).await {
            Ok(connection) => connection,
            Err(Failure::Io(error)) => return Err(error.into()),
            Err(Failure::Refused(error)) => return Err(server_error(error)),
        };
        Ok(Wire {
            input: BytesMut::from(&connection.input[..]),
            stream: Box::new(connection.socket),
            output: BytesMut::new(),
            surplus: 0,
        })
    }

    /// The rows of a quick query. A null is empty.
    pub async fn rows<const N: usize>(&mut self, sql: &str) -> Result<Vec<[String; N]>> {
        timeout(PATIENCE, self.run(sql)).await.ok().context(SILENT)?
    }

    pub async fn row<const N: usize>(&mut self, sql: &str) -> Result<[String; N]> {
        self.rows(sql).await?.pop().context("a query returned no row")
    }

    /// Waits without a limit until the command has ended, or has begun to stream.
    pub async fn run<const N: usize>(&mut self, sql: &str) -> Result<Vec<[String; N]>> {
        frontend::query(sql, &mut self.output)?;
        self.flush().await?;
        let mut rows = Vec::new();
        loop {
            match self.receive().await? {
                (b'Z' | b'W', _) => return Ok(rows),
                (b'D', body) => rows.push(columns(&body).context("a query returned a malformed row")?),
                _ => {}
            }
        }
    }

    /// A standby status update: written, flushed and applied up to `lsn`, with no time and no request for a reply.
    pub async fn acknowledge(&mut self, lsn: u64) -> Result<()> {
        let update = [&b"r"[..], &lsn.to_be_bytes().repeat(3), &[0; 9]].concat();
        frontend::CopyData::new(&update[..])?.write(&mut self.output);
        self.flush().await
    }

    /// The type and body of the next message, cut off after [`LONGEST_MESSAGE`]. Cancel safe.
    pub async fn receive(&mut self) -> Result<(u8, Bytes)> {
        loop {
            let skipped = self.surplus.min(self.input.len());
            self.input.advance(skipped);
            self.surplus -= skipped;
            if let Some(header) = Header::parse(&self.input)?
                && let length = LONGEST_MESSAGE.min(header.len() as usize)
                && self.input.len() > length
            {
                self.surplus = header.len() as usize - length;
                let body = self.input.split_to(1 + length).freeze().slice(5..);
                return if header.tag() == b'E' {
                    Err(server_error(Notice::decode(&body)))
                } else {
                    Ok((header.tag(), body))
                };
            }
            self.input.reserve(16 << 10);
            ensure!(self.stream.read_buf(&mut self.input).await? > 0, "the server closed the connection");
        }
    }

    async fn flush(&mut self) -> Result<()> {
        self.stream.write_all_buf(&mut self.output).await?;
        Ok(self.stream.flush().await?)
    }
}

async fn open(
    address: &str,
    connector: &Connector,
    config: &Config,
    purpose: Purpose,
) -> Result<wire::Wire, Failure> {
    let plain = wire::Wire::connect(address).await?;
    let mut connection = timeout(PATIENCE, plain.secure(address, connector)).await??;
    // With channel binding, a login fails wherever TLS ends before PostgreSQL, and 1.0.0 works there.
    connection.binding = None;
    let mut startup = Startup::default();
    PARAMETERS.iter().for_each(|(name, value)| startup.set(name, value));
    startup.set("database", config.database.as_str());
    startup.set("replication", if purpose == Purpose::Replication { "database" } else { "off" });
    let secret = Secret::Password(config.password.clone());
    timeout(PATIENCE, log_in(&mut connection, startup, Proof::Scram { secret: &secret, is_expected: false }))
        .await??;
    Ok(connection)
}

/// The first `N` columns.
fn columns<const N: usize>(row: &[u8]) -> Option<[String; N]> {
    let mut input = row.get(2..)?;
    let mut values = [const { String::new() }; N];
    for value in &mut values {
        let length = input.try_get_i32().ok()?.max(0) as usize;
        *value = String::from_utf8_lossy(input.split_off(..length)?).into_owned();
    }
    Some(values)
}

fn server_error(Notice { code, message, hint, .. }: Notice) -> anyhow::Error {
    match (code.as_str(), hint.as_str()) {
        ("28P01", _) => {
            anyhow!("{message}. Check REGENT_PASSWORD; `regent-purge --print-sql` creates the role")
        }
        (_, "") => anyhow!("{message}"),
        _ => anyhow!("{message}. {}", hint.trim_end_matches('.')),
    }
}
