//! The files of a process: its certificate and key, the certificate authorities, and the revocation list.

use super::TlsMode;
use super::identity::Identity;
use super::revocations::{List, any_forged, newest};
use super::trust::{OptionalCertificate, Refusal, Trust, identity_of};
use rustls::client::Resumption;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, TrustAnchor, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use webpki::{KeyUsage, anchor_from_trusted_cert};

/// The protocol inside of TLS. gRPC knows no other.
const PROTOCOL: &[u8] = b"h2";

/// The longest time before its expiry from which a certificate should be renewed.
const MAX_NOTICE: Duration = Duration::from_secs(14 * 86_400);

/// The bit in the mode of a file that lets every user read it.
const READABLE_BY_ALL: u32 = 0o004;

/// Where a process has its certificate and what it needs to judge others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    pub mode: TlsMode,
    /// The certificates of the authorities, as PEM.
    pub ca: PathBuf,
    /// The certificate of this process, and those between it and the authority, as PEM.
    pub cert: PathBuf,
    pub key: PathBuf,
    /// The lists of revoked certificates, as PEM.
    pub revoked: Option<PathBuf>,
}

/// Why the files cannot be used. Each message names the key of the configuration, if the file has one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    #[error("{key}: cannot read {}: {problem}. Correct the path, or the mode of the file", .file.display())]
    Unreadable {
        key: &'static str,
        file: PathBuf,
        /// The error of the operating system.
        problem: String,
    },
    #[error("{key}: {} has no {expected}: expected PEM, as `regent pki` writes it", .file.display())]
    Empty { key: &'static str, file: PathBuf, expected: &'static str },
    #[error("tls_key: {} cannot be used with the certificate {}: {problem}", .key.display(), .cert.display())]
    Key { key: PathBuf, cert: PathBuf, problem: String },
    #[error("tls_cert: {}: {problem}", .file.display())]
    Certificate { file: PathBuf, problem: String },
    #[error("tls_cert: {} is not from the authorities in {}: name the ca.pem that belongs to it", .cert.display(), .ca.display())]
    OtherAuthority { cert: PathBuf, ca: PathBuf },
    #[error(
        "tls_revoked: {} is not signed by an authority in tls_ca: copy the revoked.pem that belongs to {}",
        .file.display(),
        .ca.display()
    )]
    OtherList { file: PathBuf, ca: PathBuf },
    #[error(
        "cannot read {}, which names the peers that have used TLS: {problem}. Let the user of this program read the \
         file. If it is damaged, remove it: it is written anew",
        .file.display()
    )]
    Peers {
        file: PathBuf,
        /// The error of the operating system.
        problem: String,
    },
}

/// The contents of the files, to see whether they have changed, and what other processes have passed on.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Contents {
    ca: Vec<u8>,
    pub cert: Vec<u8>,
    key: Vec<u8>,
    revoked: Option<Vec<u8>>,
    pub passed_on: Vec<List>,
}

/// What the files say, ready for use.
pub(super) struct Credentials {
    pub own: Identity,
    pub valid_from: UnixTime,
    /// When the own certificate expires.
    pub expires: UnixTime,
    pub own_is_revoked: bool,
    /// The number of certificates that the lists in force revoke.
    pub revoked: usize,
    /// The revocation lists in force, without those that no other process could check.
    pub lists: Vec<List>,
    pub trust: Arc<Trust>,
    pub client: Arc<ClientConfig>,
    pub server: Arc<ServerConfig>,
    /// For HTTP, where a visitor needs no certificate.
    pub http: Arc<ServerConfig>,
}

impl TlsFiles {
    /// Reads the files. Nothing is passed on yet.
    pub(super) fn read(&self) -> Result<Contents, TlsError> {
        Ok(Contents {
            passed_on: Vec::new(),
            ca: read("tls_ca", &self.ca)?,
            cert: read("tls_cert", &self.cert)?,
            key: read("tls_key", &self.key)?,
            revoked: self.revoked.as_ref().map(|file| read("tls_revoked", file)).transpose()?,
        })
    }

    pub(super) fn parse(&self, contents: &Contents) -> Result<Credentials, TlsError> {
        let chain = certificates("tls_cert", &self.cert, &contents.cert)?;
        let unfit = |problem: String| TlsError::Certificate { file: self.cert.clone(), problem };
        let own = identity_of(&chain).map_err(|refusal| unfit(refusal.to_string()))?;
        let authorities = self.authorities(contents)?;
        let mut trust = Trust { cluster: own.cluster.clone(), authorities, revoked: Vec::new() };
        // Other processes call a node. With a certificate only for clients, no new connection would reach it.
        let usages = [Some(KeyUsage::client_auth()), own.node().map(|_| KeyUsage::server_auth())];
        for usage in usages.into_iter().flatten() {
            match trust.judge(&chain, usage, UnixTime::now()) {
                Ok(_) | Err(Refusal::OutOfTime(_)) => {}
                Err(Refusal::Stranger) => {
                    return Err(TlsError::OtherAuthority { cert: self.cert.clone(), ca: self.ca.clone() });
                }
                Err(refusal) => return Err(unfit(refusal.to_string())),
            }
        }
        // The lists come after that: if tls_ca is wrong, both they and the certificate are from another authority.
        let lists = self.revocations(contents, &chain[1..])?;
        trust.revoked = lists.iter().filter_map(List::usable).collect();
        let own_is_revoked = match trust.judge(&chain, KeyUsage::client_auth(), UnixTime::now()) {
            Ok(_) | Err(Refusal::OutOfTime(_)) => false,
            Err(Refusal::Revoked(_)) => true,
            Err(refusal) => return Err(unfit(refusal.to_string())),
        };
        let trust = Arc::new(trust);
        let revoked: usize = lists.iter().map(List::revoked).sum();
        let lists = self.signed(contents, lists);
        let validity = trust.validity(&chain);
        let (valid_from, expires) = validity.ok_or_else(|| unfit("it has no time of expiry".to_owned()))?;
        let key = Arc::new(SingleCertAndKey::from(self.certified(chain, contents)?));
        let unusable = |error: rustls::Error| unfit(error.to_string());
        let client = client_config(&trust, key.clone()).map_err(unusable)?;
        let server = server_config(trust.clone(), key.clone(), PROTOCOL).map_err(unusable)?;
        let optional = Arc::new(OptionalCertificate::new(trust.clone()));
        let http = server_config(optional, key, b"http/1.1").map_err(unusable)?;
        Ok(Credentials {
            own,
            valid_from,
            expires,
            own_is_revoked,
            revoked,
            lists,
            trust,
            client,
            server,
            http,
        })
    }

    fn authorities(&self, contents: &Contents) -> Result<Vec<TrustAnchor<'static>>, TlsError> {
        let all = certificates("tls_ca", &self.ca, &contents.ca)?;
        let anchor = |one: &CertificateDer<'_>| anchor_from_trusted_cert(one).map(|anchor| anchor.to_owned());
        let expected = "certificate authority";
        let unfit = |_| TlsError::Empty { key: "tls_ca", file: self.ca.clone(), expected };
        all.iter().map(anchor).collect::<Result<_, _>>().map_err(unfit)
    }

    /// The newest lists of the file, and of those that other processes have passed on.
    ///
    /// The authorities `between` tls_ca and the own certificate have lists of their own.
    fn revocations(
        &self,
        contents: &Contents,
        between: &[CertificateDer<'static>],
    ) -> Result<Vec<List>, TlsError> {
        let mut own = Vec::new();
        if let (Some(file), Some(bytes)) = (&self.revoked, &contents.revoked) {
            let (file, expected) = (file.clone(), "revocation list");
            own = List::in_pem(bytes).unwrap_or_default();
            if own.is_empty() {
                return Err(TlsError::Empty { key: "tls_revoked", file, expected });
            }
            let mut authorities = certificates("tls_ca", &self.ca, &contents.ca)?;
            authorities.extend_from_slice(between);
            if any_forged(&own, &authorities) {
                return Err(TlsError::OtherList { file, ca: self.ca.clone() });
            }
        }
        let passed_on = self.signed(contents, contents.passed_on.clone());
        Ok(newest(own.into_iter().chain(passed_on)))
    }

    /// Those of the lists that the authorities have signed.
    pub(super) fn signed(&self, contents: &Contents, mut lists: Vec<List>) -> Vec<List> {
        let authorities = certificates("tls_ca", &self.ca, &contents.ca).unwrap_or_default();
        lists.retain(|list| list.is_signed_by(&authorities));
        lists
    }

    fn certified(
        &self,
        chain: Vec<CertificateDer<'static>>,
        contents: &Contents,
    ) -> Result<CertifiedKey, TlsError> {
        let empty = TlsError::Empty { key: "tls_key", file: self.key.clone(), expected: "private key" };
        let key = PrivateKeyDer::from_pem_slice(&contents.key).map_err(|_| empty)?;
        CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider()).map_err(|error| {
            let problem = match error {
                rustls::Error::InconsistentKeys(_) => "it belongs to another one. Copy both files again",
                _ => "it is of an unknown kind. `regent pki issue` makes one that can be used",
            };
            let (key, cert) = (self.key.clone(), self.cert.clone());
            TlsError::Key { key, cert, problem: problem.to_owned() }
        })
    }

    /// What is wrong with the mode of the key, if anything.
    pub(super) fn advice(&self) -> Option<String> {
        let mode = std::fs::metadata(&self.key).ok()?.permissions().mode();
        let is_open = mode & READABLE_BY_ALL != 0;
        is_open.then(|| {
            format!(
                "every user of this machine can read the key {}: give the file to the user of this program, with \
                 mode 0600",
                self.key.display()
            )
        })
    }
}

impl Contents {
    /// Says for the log which files are new in `new`, and what is in force with them.
    pub fn news(&self, new: &Contents, credentials: &Credentials) -> Vec<String> {
        let days = credentials.left().as_secs() / 86_400;
        let (authorities, revoked) = (credentials.trust.authorities.len(), credentials.revoked);
        let files = [
            (self.cert != new.cert, "tls_cert", format!("days until it expires: {days}")),
            (self.ca != new.ca, "tls_ca", format!("authorities: {authorities}")),
            (self.revoked != new.revoked, "tls_revoked", format!("revoked certificates: {revoked}")),
        ];
        let news = files.into_iter().filter(|(is_new, ..)| *is_new);
        news.map(|(_, key, what)| format!("the new {key} is in force ({what})")).collect()
    }
}

impl Credentials {
    /// The time until the own certificate expires.
    pub fn left(&self) -> Duration {
        between(UnixTime::now(), self.expires)
    }

    pub fn needs_renewal(&self) -> bool {
        needs_renewal(self.valid_from, self.expires)
    }

    /// When the certificate of a peer expires, if it should be renewed. In milliseconds since 1970.
    pub fn ending_unix_ms(&self, chain: &[CertificateDer<'_>]) -> Option<u64> {
        let (valid_from, expires) = self.trust.validity(chain)?;
        needs_renewal(valid_from, expires).then(|| expires.as_secs().saturating_mul(1_000))
    }
}

fn needs_renewal(valid_from: UnixTime, expires: UnixTime) -> bool {
    between(UnixTime::now(), expires) <= notice(between(valid_from, expires))
}

fn between(from: UnixTime, to: UnixTime) -> Duration {
    Duration::from_secs(to.as_secs().saturating_sub(from.as_secs()))
}

/// How long before its expiry a certificate should be renewed. Programs that renew certificates by themselves usually
/// do so when a third of the validity is left. With a quarter left, they have failed.
fn notice(validity: Duration) -> Duration {
    MAX_NOTICE.min(validity / 4)
}

fn read(key: &'static str, file: &Path) -> Result<Vec<u8>, TlsError> {
    let unreadable = |error: std::io::Error| TlsError::Unreadable {
        key,
        file: file.to_owned(),
        problem: error.to_string(),
    };
    std::fs::read(file).map_err(unreadable)
}

fn certificates(
    key: &'static str,
    file: &Path,
    bytes: &[u8],
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(bytes).collect();
    let empty = || TlsError::Empty { key, file: file.to_owned(), expected: "certificate" };
    found.ok().filter(|found| !found.is_empty()).ok_or_else(empty)
}

/// A session is never resumed: that would skip the look at the peer's certificate.
fn client_config(trust: &Arc<Trust>, key: Arc<SingleCertAndKey>) -> Result<Arc<ClientConfig>, rustls::Error> {
    let mut client = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(trust.clone())
        .with_client_cert_resolver(key);
    client.alpn_protocols = vec![PROTOCOL.to_vec()];
    client.resumption = Resumption::disabled();
    Ok(Arc::new(client))
}

/// The same holds for a server.
fn server_config(
    verifier: Arc<dyn ClientCertVerifier>,
    key: Arc<SingleCertAndKey>,
    protocol: &[u8],
) -> Result<Arc<ServerConfig>, rustls::Error> {
    let mut server = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(key);
    server.alpn_protocols = vec![protocol.to_vec()];
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    Ok(Arc::new(server))
}
