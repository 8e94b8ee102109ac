//! TLS as PostgreSQL has it, toward clients and toward servers.

pub(crate) use regent_daemon::tls::Connector;
use regent_daemon::tls::{certificates, read};
use regent_pgwire::wire::channel_binding;
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio_rustls::TlsAcceptor;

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
