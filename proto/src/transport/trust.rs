//! Decides which certificates are accepted.
//!
//! The wall clock never separates nodes and agents: certificates that were issued together expire together,
//! and a clock may be wrong. Their certificates are judged at a time at which they were valid. A person's
//! certificate has to be valid now.

use super::identity::{Identity, NoIdentity};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, OtherError, SignatureScheme};
use std::sync::Arc;
use std::time::Duration;
use webpki::{
    CertRevocationList, EndEntityCert, ExpirationPolicy, KeyUsage, RevocationOptionsBuilder,
    UnknownStatusPolicy, VerifiedPath,
};

/// A chain has a few certificates, and each can move the time at which all are judged.
const MOST_ATTEMPTS: usize = 8;

/// The certificate authorities of a cluster, and the certificates that they have revoked.
pub(super) struct Trust {
    pub cluster: String,
    pub authorities: Vec<TrustAnchor<'static>>,
    pub revoked: Vec<CertRevocationList<'static>>,
}

pub(super) struct Accepted {
    pub identity: Identity,
    /// Whether the certificate is valid now.
    pub in_time: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("{0} has expired, or is not valid yet: renew it, or correct the clock")]
    OutOfTime(Identity),
    #[error("{0} is revoked")]
    Revoked(Identity),
    #[error("{identity} belongs to another cluster than {expected}")]
    Cluster { identity: Identity, expected: String },
    #[error(transparent)]
    Name(#[from] NoIdentity),
    #[error("the certificate has {0} identities: expected one URI that begins with spiffe://")]
    Names(usize),
    #[error("the certificate is not from a certificate authority of this cluster")]
    Stranger,
    #[error("the certificate cannot be used: {}", explain(.0))]
    Unfit(webpki::Error),
}

fn explain(error: &webpki::Error) -> &'static str {
    match error {
        webpki::Error::BadDer | webpki::Error::TrailingData(_) => "it is damaged. Copy it again",
        webpki::Error::CaUsedAsEndEntity => "it is that of an authority",
        webpki::Error::InvalidCrlSignatureForPublicKey => {
            "a revocation list has the name of its authority, but is signed by another one"
        }
        webpki::Error::IssuerNotCrlSigner => {
            "its authority has a revocation list, but lacks the key usage for signing one"
        }
        webpki::Error::RequiredEkuNotFoundContext(_) => {
            "it lacks an extended key usage. A node needs those for servers and clients, any other holder that for \
             clients"
        }
        webpki::Error::UnsupportedCertVersion => "it is not of version 3",
        _ => "it breaks a rule of RFC 5280. `openssl x509 -text` shows what it has",
    }
}

impl Trust {
    /// Judges a chain that begins with the certificate of the peer.
    pub fn judge(
        &self,
        chain: &[CertificateDer<'_>],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<Accepted, Refusal> {
        let Some((first, others)) = chain.split_first() else { return Err(Refusal::Names(0)) };
        let certificate = EndEntityCert::try_from(first).map_err(Refusal::Unfit)?;
        let in_time = match self.verify(&certificate, others, usage, now) {
            Ok(in_time) => in_time,
            Err(webpki::Error::CertRevoked) => return Err(Refusal::Revoked(identity_in(&certificate)?)),
            Err(webpki::Error::UnknownIssuer | webpki::Error::InvalidSignatureForPublicKey) => {
                return Err(Refusal::Stranger);
            }
            Err(other) => return Err(Refusal::Unfit(other)),
        };
        let identity = identity_in(&certificate)?;
        if identity.cluster != self.cluster {
            return Err(Refusal::Cluster { identity, expected: self.cluster.clone() });
        }
        if !in_time && !identity.is_process() {
            return Err(Refusal::OutOfTime(identity));
        }
        Ok(Accepted { identity, in_time })
    }

    fn accept(
        &self,
        first: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let chain: Vec<CertificateDer<'_>> = std::iter::once(first).chain(others).cloned().collect();
        match self.judge(&chain, usage, now) {
            Ok(Accepted { in_time: true, .. }) => Ok(()),
            Ok(Accepted { identity, in_time: false }) => {
                let what = "its certificate has expired, or is not valid yet. Renew it, or correct the clock";
                super::log::rarely(format!("{identity} is accepted, although {what}"));
                Ok(())
            }
            Err(refusal) => {
                super::log::rarely(format!("a connection is refused: {refusal}"));
                Err(refusal.into())
            }
        }
    }

    /// The first and the last moment at which the first certificate of a chain is valid.
    pub fn validity(&self, chain: &[CertificateDer<'_>]) -> Option<(UnixTime, UnixTime)> {
        let certificate = EndEntityCert::try_from(chain.first()?).ok()?;
        let at = |secs| UnixTime::since_unix_epoch(Duration::from_secs(secs));
        // webpki names these moments only when it refuses a certificate because of them.
        let refused_at = |time| {
            let (usage, all) = (KeyUsage::client_auth(), algorithms().all);
            certificate.verify_for_usage(all, &self.authorities, &[], time, usage, None, None).err()
        };
        let valid_from = match refused_at(at(0)) {
            Some(webpki::Error::CertNotValidYet { not_before, .. }) => not_before,
            _ => at(0),
        };
        match refused_at(at(u64::MAX)) {
            Some(webpki::Error::CertExpired { not_after, .. }) => Some((valid_from, not_after)),
            _ => None,
        }
    }

    /// Returns whether the chain is valid now, and not only at another time.
    fn verify(
        &self,
        certificate: &EndEntityCert<'_>,
        others: &[CertificateDer<'_>],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<bool, webpki::Error> {
        if self.verify_at(now, certificate, others, usage, &self.revoked).is_ok() {
            return Ok(true);
        }
        let mut time = now;
        for _ in 0..MOST_ATTEMPTS {
            match self.verify_at(time, certificate, others, usage, &[]) {
                Ok(path) => {
                    // A peer can send certificates that its chain does not need. If one of them has expired, webpki
                    // would report that, and not that the peer is revoked.
                    let chain: Vec<_> = path.intermediate_certificates().map(|one| one.der()).collect();
                    let verified = self.verify_at(time, certificate, &chain, usage, &self.revoked);
                    return verified.map(|_| time == now);
                }
                Err(webpki::Error::CertExpired { not_after, .. }) => time = not_after,
                Err(webpki::Error::CertNotValidYet { not_before, .. }) => time = not_before,
                Err(error) => return Err(error),
            }
        }
        Err(webpki::Error::InvalidCertValidity)
    }

    fn verify_at<'a>(
        &'a self,
        time: UnixTime,
        certificate: &'a EndEntityCert<'a>,
        others: &'a [CertificateDer<'a>],
        usage: KeyUsage,
        revoked: &[CertRevocationList<'static>],
    ) -> Result<VerifiedPath<'a>, webpki::Error> {
        let lists: Vec<&CertRevocationList<'_>> = revoked.iter().collect();
        // Only a list that names the certificate stops anything. An old list still does.
        let revocation = RevocationOptionsBuilder::new(&lists).ok().map(|options| {
            options
                .with_status_policy(UnknownStatusPolicy::Allow)
                .with_expiration_policy(ExpirationPolicy::Ignore)
                .build()
        });
        let (algorithms, authorities) = (algorithms().all, &self.authorities);
        certificate.verify_for_usage(algorithms, authorities, others, time, usage, revocation, None)
    }
}

/// The identity in the certificate of a peer that has been accepted.
pub(super) fn identity_of(chain: &[CertificateDer<'_>]) -> Result<Identity, Refusal> {
    let first = chain.first().ok_or(Refusal::Names(0))?;
    identity_in(&EndEntityCert::try_from(first).map_err(Refusal::Unfit)?)
}

/// A second identity would make it a matter of chance which rights count.
fn identity_in(certificate: &EndEntityCert<'_>) -> Result<Identity, Refusal> {
    let names: Vec<&str> =
        certificate.valid_uri_names().filter(|name| name.starts_with("spiffe://")).collect();
    match names.as_slice() {
        [name] => Ok(name.parse()?),
        names => Err(Refusal::Names(names.len())),
    }
}

fn algorithms() -> WebPkiSupportedAlgorithms {
    aws_lc_rs::default_provider().signature_verification_algorithms
}

impl From<Refusal> for rustls::Error {
    /// The kind decides what the peer is told.
    fn from(refusal: Refusal) -> rustls::Error {
        let kind = match refusal {
            Refusal::OutOfTime(_) => CertificateError::Expired,
            Refusal::Revoked(_) => CertificateError::Revoked,
            Refusal::Stranger => CertificateError::UnknownIssuer,
            other => CertificateError::Other(OtherError(Arc::new(other))),
        };
        rustls::Error::InvalidCertificate(kind)
    }
}

impl std::fmt::Debug for Trust {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Trust({})", self.cluster)
    }
}

/// The methods that all verifiers share. The traits of rustls for servers and for clients each ask for them.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            Err(rustls::Error::General("expected TLS 1.3".to_owned()))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            verify_tls13_signature(message, certificate, signature, &algorithms())
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            algorithms().supported_schemes()
        }
    };
}

impl ServerCertVerifier for Trust {
    /// The name is the identity. The address of a node says nothing about it.
    fn verify_server_cert(
        &self,
        first: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.accept(first, others, KeyUsage::server_auth(), now)?;
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!();
}

impl ClientCertVerifier for Trust {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        first: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.accept(first, others, KeyUsage::client_auth(), now)?;
        Ok(ClientCertVerified::assertion())
    }

    verify_signatures!();
}

/// Accepts a visitor without a certificate. One that shows a certificate is judged like any caller.
#[derive(Debug)]
pub(super) struct OptionalCertificate {
    trust: Arc<Trust>,
    /// Without these, a browser would offer its user every certificate that it has.
    authorities: Vec<DistinguishedName>,
}

impl OptionalCertificate {
    pub fn new(trust: Arc<Trust>) -> OptionalCertificate {
        let subjects = trust.authorities.iter().map(|anchor| DistinguishedName::in_sequence(&anchor.subject));
        OptionalCertificate { authorities: subjects.collect(), trust }
    }
}

impl ClientCertVerifier for OptionalCertificate {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.authorities
    }

    fn verify_client_cert(
        &self,
        first: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.trust.verify_client_cert(first, others, now)
    }

    verify_signatures!();
}
