//! The authority: it makes, renews and revokes certificates.

use crate::issued::{Certificate, Damaged, Issued, State, digits};
use crate::revocation::Revocations;
use crate::{Names, PkiError, files};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SerialNumber,
    SubjectPublicKeyInfo,
};
use regent_core::ids::{BadName, GroupName};
use regent_proto::transport::{Holder, Identity};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use time::{Duration, OffsetDateTime};

pub(crate) const CA: &str = "ca.pem";
const CA_KEY: &str = "ca.key";
/// The name of the file with the revocation list. It is in the directory of the authority.
pub const REVOKED: &str = "revoked.pem";
const ISSUED: &str = "issued";
/// How long an authority lasts. PostgreSQL refuses an expired one.
const CA_VALIDITY: Duration = Duration::days(3_650);
/// Clocks may be slow, so everything is valid from a day before it was made.
pub(crate) const HEAD_START: Duration = Duration::days(1);

pub struct Authority {
    dir: PathBuf,
    cluster: String,
    expires: OffsetDateTime,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Makes an authority for a cluster, with an empty revocation list. After an interruption, call it again.
    pub fn init(dir: &Path, cluster: &str) -> Result<Authority, PkiError> {
        GroupName::new(cluster).map_err(|bad| PkiError::Cluster(BadName { kind: "cluster", ..bad }))?;
        let (ca, ca_key, issued) = (dir.join(CA), dir.join(CA_KEY), dir.join(ISSUED));
        if files::exists(&ca)? {
            return Err(PkiError::Exists { path: ca });
        }
        if has_files(&issued)? {
            return Err(PkiError::Exists { path: issued });
        }
        files::make_directory(&issued)?;
        // Usually left by an interrupted call. It may also be the only copy of a key in use.
        let key = if files::exists(&ca_key)? {
            read_key(&ca_key)?
        } else {
            let key = make_key()?;
            files::write_key(&ca_key, &key.serialize_pem())?;
            key
        };
        let now = OffsetDateTime::now_utc();
        let mut params = CertificateParams::default();
        (params.not_before, params.not_after) = (now - HEAD_START, now + CA_VALIDITY);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.subject_alt_names = vec![SanType::URI(format!("spiffe://{cluster}").try_into()?)];
        params.serial_number = Some(serial());
        // Two authorities with one name could not be told apart while one replaces the other.
        let number: u32 = rand::random();
        params.distinguished_name = named(&format!("Regent {cluster} {number:08x}"));
        let certificate = params.self_signed(&key)?;
        let authority = Authority {
            dir: dir.to_owned(),
            cluster: cluster.to_owned(),
            expires: now + CA_VALIDITY,
            issuer: Issuer::new(params, key),
        };
        Revocations::none(&authority.revoked()).write(&authority.issuer)?;
        // The last file: an authority that has it is complete.
        files::write(&ca, &certificate.pem())?;
        Ok(authority)
    }

    pub fn open(dir: &Path) -> Result<Authority, PkiError> {
        let (ca, ca_key, dir) = (dir.join(CA), dir.join(CA_KEY), dir.to_owned());
        if !files::exists(&ca)? && !has_files(&dir.join(ISSUED))? {
            let begun = files::exists(&ca_key)?;
            return Err(if begun { PkiError::Interrupted { dir } } else { PkiError::NoAuthority { dir } });
        }
        let text = files::read(&ca)?;
        let damaged = || PkiError::damaged(&ca, "it has no certificate of an authority");
        let (cluster, public_key, expires) = read_authority(&text).ok_or_else(damaged)?;
        let key = read_key(&ca_key)?;
        if key.public_key_raw() != public_key {
            return Err(PkiError::OtherKey { key: ca_key, ca });
        }
        let issuer = Issuer::from_ca_cert_pem(&text, key).map_err(|_| damaged())?;
        Ok(Authority { dir, cluster, expires, issuer })
    }

    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    pub fn expires(&self) -> OffsetDateTime {
        self.expires
    }

    /// The file with the certificate of the authority.
    pub fn ca(&self) -> PathBuf {
        self.dir.join(CA)
    }

    /// The file with the revocation list.
    pub fn revoked(&self) -> PathBuf {
        self.dir.join(REVOKED)
    }

    /// The files with the newest certificate of this name and with its key.
    pub fn files(&self, name: &str) -> (PathBuf, PathBuf) {
        (self.dir.join(format!("{name}.pem")), self.dir.join(format!("{name}.key")))
    }

    pub fn issue(&self, holder: Holder, names: &Names, lasts: Duration) -> Result<Certificate, PkiError> {
        let (name, path) = (name_of(&holder), holder.to_string());
        names.check()?;
        // Programs that read a URI may drop these parts of it.
        if path.ends_with("/.") || path.ends_with("/..") {
            return Err(PkiError::Dots { holder: path });
        }
        // Only these files are read: a large cluster has thousands.
        match self.select(|one| one == name)?.newest(&name) {
            Ok(_) => return Err(PkiError::Issued { name }),
            Err(PkiError::Unknown { .. } | PkiError::Revoked { .. }) => {}
            Err(damaged) => return Err(damaged),
        }
        let key = make_key()?;
        files::write_key(&self.files(&name).1, &key.serialize_pem())?;
        self.certify(&name, holder, names, lasts, &key)
    }

    /// Makes a new certificate with the same names. It has the same key, unless `new_key` asks for another one.
    pub fn renew(&self, name: &str, lasts: Duration, new_key: bool) -> Result<Certificate, PkiError> {
        self.replace(self.select(|_| true)?.newest(name)?, lasts, new_key)
    }

    /// Makes a certificate for `hosts` with the key and the lifetime of `old`, which must be its holder's newest.
    pub fn renew_for(&self, old: &Certificate, hosts: Vec<String>) -> Result<Certificate, PkiError> {
        self.replace(&Certificate { hosts, ..old.clone() }, old.lifetime(), false)
    }

    /// Renews several certificates, each once. If one of the names is wrong, nothing changes.
    pub fn renew_all(
        &self,
        names: &[String],
        lasts: Duration,
        new_key: bool,
    ) -> Result<Vec<Certificate>, PkiError> {
        let issued = self.select(|_| true)?;
        let mut all: Vec<&Certificate> = Vec::new();
        for name in names {
            let present = issued.newest(name)?;
            if !all.contains(&present) {
                all.push(present);
            }
        }
        all.into_iter().map(|present| self.replace(present, lasts, new_key)).collect()
    }

    fn replace(&self, old: &Certificate, lasts: Duration, new_key: bool) -> Result<Certificate, PkiError> {
        let (name, holder) = (&old.name, old.identity.holder.clone());
        let names = Names { hosts: old.hosts.clone(), common_name: Some(old.common_name.clone()) };
        if !new_key {
            let key = SubjectPublicKeyInfo::from_der(&old.public_key)?;
            return self.certify(name, holder, &names, lasts, &key);
        }
        let key = make_key()?;
        files::write_key(&self.files(name).1, &key.serialize_pem())?;
        self.certify(name, holder, &names, lasts, &key)
    }

    /// Revokes every certificate of this name, or only the replaced ones. Returns how many.
    pub fn revoke(&self, name: &str, only_replaced: bool) -> Result<usize, PkiError> {
        let issued = self.select(|_| true)?;
        let mut serials = issued.serials(name);
        if serials.is_empty() {
            return Err(issued.unknown(name));
        }
        serials.retain(|(_, state)| match state {
            State::Valid | State::Expired => !only_replaced,
            State::Replaced => true,
            State::Revoked => false,
        });
        // A new list would have to be copied for nothing.
        if !serials.is_empty() {
            let mut revocations = Revocations::read(&self.revoked())?;
            serials.iter().for_each(|(serial, _)| revocations.add(serial));
            revocations.write(&self.issuer)?;
        }
        Ok(serials.len())
    }

    /// Every certificate that was ever issued, by name, the oldest first.
    pub fn list(&self) -> Result<Vec<Certificate>, PkiError> {
        Ok(self.select(|_| true)?.certificates)
    }

    /// What to do about each damaged file in `issued/`, unless its certificate is revoked. All other methods
    /// leave these files out.
    pub fn damaged(&self) -> Result<Vec<PkiError>, PkiError> {
        let damaged = self.select(|_| true)?.damaged;
        Ok(damaged.iter().filter(|one| one.state != State::Revoked).map(Damaged::problem).collect())
    }

    fn select(&self, is_wanted: impl Fn(&str) -> bool) -> Result<Issued, PkiError> {
        let (dir, revocations) = (self.dir.join(ISSUED), Revocations::read(&self.revoked())?);
        let (mut all, mut damaged) = (Vec::new(), Vec::new());
        for entry in std::fs::read_dir(&dir).map_err(PkiError::file(&dir))? {
            let path = entry.map_err(PkiError::file(&dir))?.path();
            let stem = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".pem"));
            let parts = stem.and_then(|stem| stem.rsplit_once('.'));
            let Some((name, serial)) = parts.filter(|(name, _)| is_wanted(name)) else { continue };
            match Certificate::read(&path, name) {
                Ok(one) => all.push(one),
                Err(_) => damaged.push(self.judge_damaged(&path, name, serial, &revocations)),
            }
        }
        let good: Vec<&Certificate> = all.iter().filter(|one| !revocations.contains(&one.serial)).collect();
        let newest: Vec<Option<String>> = all.iter().map(|one| self.newest(&one.name, &good)).collect();
        for (one, newest) in all.iter_mut().zip(newest) {
            one.state = if revocations.contains(&one.serial) {
                State::Revoked
            } else if Some(&one.serial) != newest.as_ref() {
                State::Replaced
            } else if one.expires < OffsetDateTime::now_utc() {
                State::Expired
            } else {
                State::Valid
            };
        }
        all.sort_by(|a, b| (&a.name, a.valid_from, a.expires).cmp(&(&b.name, b.valid_from, b.expires)));
        Ok(Issued { certificates: all, damaged })
    }

    /// Judges a certificate by the name of its damaged file.
    fn judge_damaged(&self, path: &Path, name: &str, serial: &str, revocations: &Revocations) -> Damaged {
        let is_serial = serial.len() == 32 && serial.bytes().all(|byte| byte.is_ascii_hexdigit());
        let present = self.files(name).0;
        let (state, otherwise) = match Certificate::read(&present, name) {
            _ if !is_serial => (State::Valid, "remove it".to_owned()),
            _ if revocations.contains(serial) => (State::Revoked, String::new()),
            Ok(newest) if newest.serial == serial => {
                (State::Valid, format!("copy {} over it", present.display()))
            }
            Ok(_) => (State::Replaced, format!("run `regent pki revoke {name} --replaced`")),
            Err(_) => (State::Valid, format!("run `regent pki revoke {name}`")),
        };
        let serial = is_serial.then(|| serial.to_owned());
        Damaged { path: path.to_owned(), name: name.to_owned(), serial, state, otherwise }
    }

    /// The serial number of the newest certificate of this name. If its file was moved to the machine that uses it,
    /// the dates of the issued ones decide.
    fn newest(&self, name: &str, issued: &[&Certificate]) -> Option<String> {
        if let Ok(present) = Certificate::read(&self.files(name).0, name) {
            return Some(present.serial);
        }
        let same = issued.iter().filter(|one| one.name == name);
        same.max_by_key(|one| (one.valid_from, one.expires)).map(|one| one.serial.clone())
    }

    fn certify(
        &self,
        name: &str,
        holder: Holder,
        names: &Names,
        lasts: Duration,
        key: &impl PublicKeyData,
    ) -> Result<Certificate, PkiError> {
        let identity = Identity { cluster: self.cluster.clone(), holder };
        let now = OffsetDateTime::now_utc();
        let mut params = CertificateParams::default();
        (params.not_before, params.not_after) = (now - HEAD_START, now + lasts);
        let serial = serial();
        // Listed first: a certificate that is not in the list could not be revoked.
        let listed = self.dir.join(ISSUED).join(format!("{name}.{}.pem", digits(serial.as_ref())));
        params.serial_number = Some(serial);
        params.subject_alt_names = vec![SanType::URI(identity.to_string().try_into()?)];
        for host in &names.hosts {
            params.subject_alt_names.push(match host.parse::<IpAddr>() {
                Ok(address) => SanType::IpAddress(address),
                Err(_) => SanType::DnsName(host.as_str().try_into()?),
            });
        }
        params.distinguished_name = named(&names.common_name(name));
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        let text = params.signed_by(key, &self.issuer)?.pem();
        files::write(&listed, &text)?;
        files::write(&self.files(name).0, &text)?;
        Certificate::read(&listed, name)
    }
}

/// The name of the files, like `node.1` or `agent.orders.orders-us-east`. A node keeps it in another region.
pub fn name_of(holder: &Holder) -> String {
    match holder {
        Holder::Node { id, .. } => format!("node.{id}"),
        Holder::Agent { group, instance, .. } => format!("agent.{group}.{instance}"),
        person => person.to_string().replace('/', "."),
    }
}

fn named(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    name
}

/// Handshakes with a curve of 384 bits take several times as long, and thousands of callers may come back at once.
fn make_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

fn read_key(path: &Path) -> Result<KeyPair, PkiError> {
    KeyPair::from_pem(&files::read(path)?).map_err(|_| PkiError::damaged(path, "it has no private key"))
}

fn has_files(dir: &Path) -> Result<bool, PkiError> {
    Ok(files::exists(dir)? && std::fs::read_dir(dir).map_err(PkiError::file(dir))?.next().is_some())
}

/// A random number of 16 bytes. The first bits keep its length and its sign.
fn serial() -> SerialNumber {
    let mut bytes: [u8; 16] = rand::random();
    bytes[0] = bytes[0] & 0x3f | 0x40;
    SerialNumber::from_slice(&bytes)
}

/// The cluster, the public key and the expiry in the certificate of an authority.
fn read_authority(text: &str) -> Option<(String, Vec<u8>, OffsetDateTime)> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(text.as_bytes()).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let names = certificate.subject_alternative_name().ok()??;
    let cluster = names.value.general_names.iter().find_map(|name| match name {
        x509_parser::extensions::GeneralName::URI(uri) => uri.strip_prefix("spiffe://").map(str::to_owned),
        _ => None,
    })?;
    Some((
        cluster,
        certificate.public_key().subject_public_key.data.to_vec(),
        certificate.validity().not_after.to_datetime(),
    ))
}
