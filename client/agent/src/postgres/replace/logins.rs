//! The roles through which Regent's own programs log in. A backup may be older than a role or its password.

use std::collections::BTreeMap;

use crate::postgres::{Settings, role};

const PROXY_SETUP: &str = include_str!("../../../../proxy/src/setup.sql");

/// One statement on each line, for a single-user backend. Those for a role that exists, or does not, fail harmlessly.
pub(super) fn statements(settings: &Settings, verifiers: &BTreeMap<String, String>) -> String {
    let mut statements = role::statements(settings);
    statements.extend(statements.first().map(|create| create.replacen("CREATE", "ALTER", 1)));
    for name in ["regent_proxy", "regent_purge"] {
        let Some(verifier) = verifiers.get(name).filter(|verifier| is_verifier(verifier)) else { continue };
        if name == "regent_proxy" {
            statements.push(proxy_setup());
        }
        statements.push(format!("ALTER ROLE {name} PASSWORD '{verifier}'"));
    }
    statements.join("\n") + "\n"
}

fn is_verifier(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=$:-".contains(&byte))
}

fn proxy_setup() -> String {
    let lines = PROXY_SETUP.lines().map(str::trim);
    let lines: Vec<&str> =
        lines.filter(|line| !line.starts_with("--") && !["BEGIN;", "COMMIT;"].contains(line)).collect();
    format!(
        "DO $restore$ BEGIN IF pg_catalog.to_regrole('regent_proxy') IS NULL THEN EXECUTE $setup${}$setup$; END IF; \
         END $restore$",
        lines.join(" ")
    )
}
