//! TLS as PostgreSQL has it, toward clients and toward servers.

use crate::config::{SslMode, UpstreamParameters};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, ServerConfig, SignatureScheme};
use sha2::{Digest, Sha256, Sha384, Sha512};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use x509_parser::oid_registry as oid;

pub(crate) const ALPN: &[u8] = b"postgresql";

/// Toward clients.
#[derive(Clone)]
pub(crate) struct Acceptor {
    pub tls: TlsAcceptor,
    pub binding: Option<Vec<u8>>,
    pub expiry: SystemTime,
}

impl Acceptor {
    pub fn load(cert: &Path, key: &Path) -> Result<Acceptor, String> {
        let chain = certificates(cert)?;
        let (_, own) = x509_parser::parse_x509_certificate(&chain[0])
            .map_err(|_| format!("{} has an invalid certificate", cert.display()))?;
        let expiry =
            SystemTime::UNIX_EPOCH + Duration::from_secs(own.validity().not_after.timestamp().max(0) as u64);
        let binding = channel_binding(&chain[0]);
        let private_key = PrivateKeyDer::from_pem_slice(&read(key)?)
            .map_err(|_| format!("{} has no unencrypted private key in PEM format", key.display()))?;
        let mut config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain.clone(), private_key))
            .map_err(|_| {
                format!(
                    "{} is not the key of {}, or is of an unsupported kind",
                    key.display(),
                    cert.display()
                )
            })?;
        config.alpn_protocols = vec![ALPN.to_vec()];
        // A resumed session would bind SCRAM to a certificate that may have been replaced.
        config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Acceptor { tls: Arc::new(config).into(), binding, expiry })
    }
}

/// Toward servers.
#[derive(Clone)]
pub(crate) struct Connector {
    pub tls: TlsConnector,
    pub mode: SslMode,
}

impl Connector {
    pub fn load(parameters: &UpstreamParameters) -> Result<Connector, String> {
        let mut roots = RootCertStore::empty();
        if let Some(file) = &parameters.sslrootcert
            && roots.add_parsable_certificates(certificates(file)?).0 == 0
        {
            return Err(format!("{} has no valid certificate", file.display()));
        }
        let provider = aws_lc_rs::default_provider();
        let mode = parameters.sslmode;
        let verifier = Verifier { roots, mode, algorithms: provider.signature_verification_algorithms };
        let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        config.resumption = Resumption::disabled();
        Ok(Connector { tls: Arc::new(config).into(), mode })
    }
}

/// `tls-server-end-point` of RFC 5929. `None` if the signature algorithm names no single hash function.
pub(crate) fn channel_binding(certificate: &[u8]) -> Option<Vec<u8>> {
    let algorithm = x509_parser::parse_x509_certificate(certificate).ok()?.1.signature_algorithm.algorithm;
    if [oid::OID_PKCS1_SHA1WITHRSA, oid::OID_PKCS1_SHA256WITHRSA, oid::OID_SIG_ECDSA_WITH_SHA256]
        .contains(&algorithm)
    {
        Some(Sha256::digest(certificate).to_vec())
    } else if [oid::OID_PKCS1_SHA384WITHRSA, oid::OID_SIG_ECDSA_WITH_SHA384].contains(&algorithm) {
        Some(Sha384::digest(certificate).to_vec())
    } else if [oid::OID_PKCS1_SHA512WITHRSA, oid::OID_SIG_ECDSA_WITH_SHA512].contains(&algorithm) {
        Some(Sha512::digest(certificate).to_vec())
    } else {
        None
    }
}

fn read(file: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(file)
        .map_err(|error| format!("cannot read {}: {error}. Check its path and permissions", file.display()))
}

/// At least one.
fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(file)?).collect();
    all.ok()
        .filter(|all| !all.is_empty())
        .ok_or_else(|| format!("{} has no certificate in PEM format", file.display()))
}

/// Checks as libpq does: the chain if there are roots, and the name with `verify-full`. The handshake's signature is
/// always checked, because channel binding relies on it.
#[derive(Debug)]
struct Verifier {
    roots: RootCertStore,
    mode: SslMode,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        if !self.roots.is_empty() || self.mode >= SslMode::VerifyCa {
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
        }
        if self.mode == SslMode::VerifyFull {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
