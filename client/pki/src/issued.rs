//! The certificates that the authority has issued, as their files say it.

use crate::authority::HEAD_START;
use crate::{PkiError, files};
use regent_proto::transport::Identity;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use time::{Duration, OffsetDateTime};
use x509_parser::extensions::GeneralName;
use x509_parser::pem::parse_x509_pem;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    /// The name of its files, like `node.1`.
    pub name: String,
    pub identity: Identity,
    /// The host names and addresses.
    pub hosts: Vec<String>,
    pub common_name: String,
    /// In hexadecimal digits.
    pub serial: String,
    pub valid_from: OffsetDateTime,
    pub expires: OffsetDateTime,
    pub state: State,
    /// The public key, as DER.
    pub(crate) public_key: Vec<u8>,
}

/// What a certificate is still good for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// The newest certificate of its holder.
    Valid,
    /// As `Valid`, but it has expired.
    Expired,
    /// There is a newer one. It is accepted all the same.
    Replaced,
    Revoked,
}

/// The files in `issued/`.
pub(crate) struct Issued {
    pub certificates: Vec<Certificate>,
    pub damaged: Vec<Damaged>,
}

/// A file without a readable certificate. Its name still says which one it had.
pub(crate) struct Damaged {
    pub path: PathBuf,
    pub name: String,
    /// Without it, the certificate cannot be revoked.
    pub serial: Option<String>,
    /// `Valid` if the certificate may be in use.
    pub state: State,
    /// What to do without a backup of the file.
    pub otherwise: String,
}

impl Certificate {
    /// Whether it is in the last third of its life, or has expired.
    pub fn is_due(&self, now: OffsetDateTime) -> bool {
        self.expires - now <= self.lifetime() / 3_i32
    }

    /// Counted from its issue.
    pub(crate) fn lifetime(&self) -> Duration {
        self.expires - self.valid_from - HEAD_START
    }

    /// Reads the file `NAME.SERIAL.pem` or `NAME.pem`. The caller sets the state.
    pub(crate) fn read(path: &Path, name: &str) -> Result<Certificate, PkiError> {
        let certificate = Certificate::parse(&files::read(path)?, name);
        certificate.ok_or_else(|| PkiError::damaged(path, "it has no certificate of Regent"))
    }

    fn parse(text: &str, name: &str) -> Option<Certificate> {
        let (_, pem) = parse_x509_pem(text.as_bytes()).ok()?;
        let certificate = pem.parse_x509().ok()?;
        let names = certificate.subject_alternative_name().ok()??;
        let (mut hosts, mut identity) = (Vec::new(), None);
        for one in &names.value.general_names {
            match one {
                GeneralName::DNSName(host) => hosts.push((*host).to_owned()),
                GeneralName::IPAddress(bytes) => hosts.extend(address(bytes).map(|at| at.to_string())),
                GeneralName::URI(uri) => identity = uri.parse().ok(),
                _ => {}
            }
        }
        let common_name = certificate.subject().iter_common_name().next();
        let common_name = common_name.and_then(|name| name.as_str().ok()).unwrap_or_default().to_owned();
        Some(Certificate {
            name: name.to_owned(),
            identity: identity?,
            hosts,
            common_name,
            serial: digits(certificate.raw_serial()),
            valid_from: certificate.validity().not_before.to_datetime(),
            expires: certificate.validity().not_after.to_datetime(),
            state: State::Valid,
            public_key: certificate.public_key().raw.to_vec(),
        })
    }

    fn is_newest(&self) -> bool {
        matches!(self.state, State::Valid | State::Expired)
    }
}

impl Damaged {
    pub fn problem(&self) -> PkiError {
        PkiError::Unreadable { path: self.path.clone(), otherwise: self.otherwise.clone() }
    }
}

impl Issued {
    pub fn newest(&self, name: &str) -> Result<&Certificate, PkiError> {
        let newest = self.certificates.iter().find(|one| one.name == name && one.is_newest());
        newest.ok_or_else(|| {
            let mut damaged = self.damaged.iter().filter(|one| one.name == name);
            if let Some(damaged) = damaged.find(|one| one.state == State::Valid) {
                damaged.problem()
            } else if self.serials(name).is_empty() {
                self.unknown(name)
            } else {
                PkiError::Revoked { name: name.to_owned() }
            }
        })
    }

    /// The serial numbers of all certificates of a name that can be revoked, or are.
    pub fn serials(&self, name: &str) -> Vec<(&str, State)> {
        let readable = self.certificates.iter().filter(|one| one.name == name);
        let damaged = self.damaged.iter().filter(|one| one.name == name);
        let damaged = damaged.filter_map(|one| Some((one.serial.as_deref()?, one.state)));
        readable.map(|one| (one.serial.as_str(), one.state)).chain(damaged).collect()
    }

    pub fn unknown(&self, name: &str) -> PkiError {
        let mut known: Vec<String> = self.certificates.iter().map(|one| one.name.clone()).collect();
        known.dedup();
        PkiError::Unknown { name: name.to_owned(), known }
    }
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    match bytes.len() {
        4 => <[u8; 4]>::try_from(bytes).ok().map(IpAddr::from),
        _ => <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from),
    }
}

/// A serial number in hexadecimal digits.
pub(crate) fn digits(serial: &[u8]) -> String {
    let significant = serial.iter().skip_while(|byte| **byte == 0);
    significant.map(|byte| format!("{byte:02x}")).collect()
}
