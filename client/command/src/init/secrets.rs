//! The passwords and tokens in `pki/`. Each is created once, and never replaced.

use super::cluster::{Cluster, Program};
use super::databases::Role;
use super::{PRIVATE, failed, write};
use crate::print::Failure;
use regent_config::read_secret;
use regent_proto::scram;
use std::path::Path;

pub const TOKEN: &str = "token";
pub const REPLICATION_PASSWORD: &str = "replication.password";
pub const LINK_PASSWORD: &str = "link.password";
pub const PROXY_PASSWORD: &str = "proxy.password";
pub const PURGE_PASSWORD: &str = "purge.password";
/// The token for Varnish.
pub const PURGE_SECRET: &str = "purge.secret";
/// For each connection that sets a password.
pub const UNRECORDED: &str = include_str!("../../../proxy/src/unrecorded.sql");

pub fn names(cluster: &Cluster) -> Vec<String> {
    let mut names = vec![TOKEN, REPLICATION_PASSWORD, LINK_PASSWORD, PROXY_PASSWORD];
    if cluster.has(Program::Purge) {
        names.extend([PURGE_PASSWORD, PURGE_SECRET]);
    }
    names.into_iter().map(String::from).chain(cluster.logins().map(Role::password_file)).collect()
}

pub fn create(cluster: &Cluster, pki: &Path) -> Result<(), Failure> {
    for path in names(cluster).iter().map(|name| pki.join(name)) {
        if !path.exists() {
            let digits = rand::random::<[u8; 24]>().map(|byte| format!("{byte:02x}"));
            write(&path, &(digits.concat() + "\n"), PRIVATE)?;
        }
    }
    Ok(())
}

/// The SCRAM verifier of a password. It is stored, because a new salt would look like a new password.
pub fn verifier(password_file: &Path) -> Result<String, Failure> {
    let password = read_secret(password_file).map_err(failed("read", password_file))?;
    let path = password_file.with_extension("verifier");
    let stored = read_secret(&path).ok().filter(|stored| scram::verifies(stored, &password));
    let verifier = stored.unwrap_or_else(|| scram::verifier(&password));
    write(&path, &verifier, PRIVATE)?;
    Ok(verifier)
}
