//! Files that were replaced while PostgreSQL runs. It notices none of them by itself.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};

use crate::postgres::Server;
use crate::postgres::encoding::os_string;
use crate::postgres::files::off_thread;

/// Each parameter with its default.
const TLS_FILES: [(&str, &str); 4] = [
    ("ssl_cert_file", "server.crt"),
    ("ssl_key_file", "server.key"),
    ("ssl_ca_file", ""),
    ("ssl_crl_file", ""),
];

impl Server {
    /// Changes with the contents of the server's certificate, key, CA and revocation list. `None` if it has none.
    pub(crate) async fn digest_of_tls_files(&self) -> Option<u64> {
        let settings = self.settings.clone();
        let contents = off_thread(move || {
            let parameters = settings.filed(&settings.data_dir)?;
            Ok(TLS_FILES.map(|(name, default)| {
                let file = parameters.get(name).map_or(default, String::as_str);
                fs::read(settings.data_dir.join(os_string(file))).ok()
            }))
        });
        let contents = contents.await.ok()?;
        let mut hasher = DefaultHasher::new();
        contents.hash(&mut hasher);
        contents.iter().any(Option::is_some).then(|| hasher.finish())
    }

    /// Whether the postmaster has loaded a gate whose file has been replaced since.
    pub(crate) async fn runs_replaced_gate(&self) -> bool {
        let Some(pid) = self.postmaster_pid() else { return false };
        let maps = tokio::fs::read(format!("/proc/{pid}/maps")).await.unwrap_or_default();
        String::from_utf8_lossy(&maps).contains("/regent_gate.so (deleted)")
    }

    /// Whether the loaded gate is of release 1.0.0 or later, which has added this parameter.
    pub(crate) async fn has_gate_since_1_0(&self) -> bool {
        const STATEMENT: &str = "select where current_setting('regent.consistency', true) is not null";
        let rows = self.query(|session| async move { session.client.execute(STATEMENT, &[]).await });
        matches!(rows.await, Ok(1))
    }
}
