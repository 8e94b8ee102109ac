//! The certificates that connections to and from PostgreSQL need. Unlike nodes and agents, PostgreSQL and libpq accept
//! none that has expired.
//!
//! The server is asked for its own certificate as a client would ask. Its file may have been renewed without a reload.

use std::path::Path;
use std::time::Duration;

use regent_core::postgres::service::Tls;
use regent_core::status::days;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::postgres::encoding::os_string;
use crate::postgres::files::off_thread;
use crate::postgres::{Server, lockfile};

/// The first message of a client that wants TLS: its length, and the number 80877103.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];
const PATIENCE: Duration = Duration::from_secs(5);
/// How long before its end a certificate is named, in seconds. Programs that renew short-lived certificates have failed
/// only when a quarter of the validity is left.
const NOTICE: i64 = 14 * 86_400;

/// What the server answers to a client that asks for TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Handshake {
    Refused,
    /// Without a validity if the agent has no version of TLS in common with the server.
    Accepted(Option<Validity>),
}

/// In seconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Validity {
    from: i64,
    until: i64,
}

impl Handshake {
    pub(super) fn tls(self) -> Tls {
        match self {
            Handshake::Refused => Tls::Off,
            Handshake::Accepted(Some(Validity { from, until })) if !(from..until).contains(&now()) => {
                Tls::Invalid
            }
            Handshake::Accepted(_) => Tls::On,
        }
    }
}

impl Validity {
    fn of(certificate: &CertificateDer<'_>) -> Option<Validity> {
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
        let validity = parsed.validity();
        Some(Validity { from: validity.not_before.timestamp(), until: validity.not_after.timestamp() })
    }

    /// What is wrong with it at that time, as a predicate.
    fn trouble(self, now: i64) -> Option<String> {
        match self.until - now {
            _ if now < self.from => Some("is not valid yet".to_owned()),
            ..=0 => Some("has expired".to_owned()),
            left if left <= NOTICE.min((self.until - self.from) / 4) => {
                Some(format!("expires in {}", days(left * 1_000)))
            }
            _ => None,
        }
    }
}

fn now() -> i64 {
    i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX)
}

impl Server {
    /// `None` if the server cannot be reached now.
    pub(super) async fn handshake(&self) -> Option<Handshake> {
        let data_dir = self.data_dir().to_owned();
        let host = off_thread(move || Ok(lockfile::address(&data_dir))).await.ok()??;
        tokio::time::timeout(PATIENCE, shake_hands(&host, self.settings.port)).await.ok()?
    }

    /// The certificates that are not valid or end soon, one clause each.
    pub(super) async fn expiring(&self, handshake: Option<Handshake>) -> Vec<String> {
        let settings = self.settings.clone();
        let filed = off_thread(move || settings.filed(&settings.data_dir)).await.unwrap_or_default();
        let mut found = Vec::new();
        if let Some(Handshake::Accepted(Some(validity))) = handshake {
            let remedy = "replace its ssl_cert_file, and reload PostgreSQL";
            let trouble = validity.trouble(now());
            found.extend(
                trouble.map(|trouble| format!("the certificate that PostgreSQL shows {trouble}: {remedy}")),
            );
        }
        let (upstream, link) = (&self.settings.upstream_parameters.0, &self.settings.link_parameters.0);
        let own_authority = filed.get("ssl_ca_file").filter(|_| handshake != Some(Handshake::Refused));
        for (key, file, is_chain) in [
            ("ssl_ca_file", own_authority, false),
            ("postgres.upstream_parameters.sslrootcert", upstream.get("sslrootcert"), false),
            ("postgres.upstream_parameters.sslcert", upstream.get("sslcert"), true),
            ("postgres.link_parameters.sslrootcert", link.get("sslrootcert"), false),
            ("postgres.link_parameters.sslcert", link.get("sslcert"), true),
        ] {
            let Some(path) = file.map(|file| self.data_dir().join(os_string(file))) else { continue };
            let name = path.display().to_string();
            let validity = off_thread(move || Ok(validity_of_file(&path, is_chain))).await.ok().flatten();
            let trouble = validity.and_then(|validity| validity.trouble(now()));
            found.extend(
                trouble.map(|trouble| format!("the certificate in {name} ({key}) {trouble}: replace it")),
            );
        }
        found
    }
}

/// A chain ends with its first certificate, and a list of authorities with its last one.
fn validity_of_file(path: &Path, is_chain: bool) -> Option<Validity> {
    let all = CertificateDer::pem_file_iter(path).ok()?.flatten().filter_map(|one| Validity::of(&one));
    if is_chain { all.min_by_key(|one| one.until) } else { all.max_by_key(|one| one.until) }
}

async fn shake_hands(host: &str, port: u16) -> Option<Handshake> {
    let mut stream = TcpStream::connect((host, port)).await.ok()?;
    stream.write_all(&SSL_REQUEST).await.ok()?;
    match stream.read_u8().await.ok()? {
        b'S' => {}
        b'N' => return Some(Handshake::Refused),
        _ => return None,
    }
    let connector = regent_daemon::tls::inspector().ok()?;
    let Ok(mut stream) = connector.connect(ServerName::try_from("postgres").ok()?, stream).await else {
        return Some(Handshake::Accepted(None));
    };
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let validity = chain.first().and_then(Validity::of);
    // The server logs nothing of a client that leaves in order.
    let _ = stream.shutdown().await;
    let _ = stream.read(&mut [0]).await;
    Some(Handshake::Accepted(validity))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_named_two_weeks_or_a_quarter_of_its_time_before_its_end() {
        const DAY: i64 = 86_400;
        for (lasts, now, expected) in [
            (365, -1, Some("is not valid yet")),
            (365, 0, None),
            (365, 351 * DAY - 1, None),
            (365, 351 * DAY, Some("expires in 14 days")),
            (365, 365 * DAY - 1, Some("expires in less than a day")),
            (365, 365 * DAY, Some("has expired")),
            (8, 6 * DAY - 1, None),
            (8, 6 * DAY, Some("expires in 2 days")),
        ] {
            let validity = Validity { from: 0, until: lasts * DAY };
            assert_eq!(validity.trouble(now).as_deref(), expected, "{lasts}, {now}");
        }
    }
}
