//! What `regent-proxy --check` tries for a union, beyond its groups.

use super::probe::{TAKE_TOKEN, explain_tokens, rows};
use crate::control::{Instance, PATIENCE, explain};
use crate::wire::Failure;
use crate::{Settings, discovery};
use regent_client::{GroupName, UnionName, UnionRoutes};
use regent_daemon::Finding;
use std::collections::BTreeSet;
use tokio::time::timeout;

/// The proxy logs in as its own role with a password, so that salt may differ.
const VERIFIERS: &str = "SELECT verifier || ' ' || quote_ident(rolname) \
    FROM pg_roles, regent_proxy.verifier(convert_to(rolname, getdatabaseencoding())) AS verifier \
    WHERE verifier <> 'expired' AND rolname <> current_user";

pub(crate) async fn check(union: &UnionName, routes: &UnionRoutes, settings: &Settings) -> Vec<Finding> {
    let mut findings = vec![Ok(format!("union {union}: database {}, home {}", routes.database, routes.home))];
    if !routes.members.iter().any(|member| member.region == settings.config.region) {
        let region = &settings.config.region;
        findings.push(Ok(format!(
            "note: union {union} has no member in the region {region}, so no write is local"
        )));
    }
    let mut regions = Vec::new();
    for member in &routes.members {
        match Box::pin(visit(&member.group, &routes.database, settings)).await {
            Ok(verifiers) => regions.push(verifiers),
            Err(problem) => findings.push(Err(format!("union {union}, group {}: {problem}", member.group))),
        }
    }
    let differing =
        regions.iter().flatten().filter(|line| !regions.iter().all(|region| region.contains(*line)));
    let roles: BTreeSet<&str> = differing.filter_map(|line| Some(line.split_once(' ')?.1)).collect();
    findings.extend(roles.into_iter().map(|role| {
        Ok(format!(
            "warning: sessions of the role {role} cannot move, because its password verifier differs between the regions \
             of union {union}. Copy pg_authid.rolpassword from one to the others with ALTER ROLE"
        ))
    }));
    findings
}

/// Returns the rows of [`VERIFIERS`].
async fn visit(group: &GroupName, database: &str, settings: &Settings) -> Result<BTreeSet<String>, String> {
    let (roster, ..) = discovery::ask_all(&settings.nodes, &settings.config, group).await?;
    let primary = roster.primary.as_ref().and_then(|(name, _)| roster.members.get_key_value(name));
    let (name, member) = primary.ok_or("it has no primary")?;
    let instance = Instance::new(name.clone(), member.address.clone());
    let verifiers =
        query(&instance, "postgres", VERIFIERS, settings).await.map_err(|failure| explain(&failure))?;
    query(&instance, database, TAKE_TOKEN, settings).await.map_err(|failure| explain_tokens(&failure))?;
    Ok(verifiers.into_iter().collect())
}

async fn query(
    instance: &Instance,
    database: &str,
    sql: &str,
    settings: &Settings,
) -> Result<Vec<String>, Failure> {
    let mut wire = timeout(PATIENCE, instance.open_database(settings, database)).await??;
    rows(&mut wire, sql).await
}
