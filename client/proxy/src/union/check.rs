//! What `regent-proxy --check` tries for a union, beyond its groups.

use super::probe::{TAKE_TOKEN, connect, explain_tokens, rows};
use crate::control::{Instance, explain};
use crate::{Settings, discovery};
use regent_client::{GroupName, UnionName, UnionRoutes};
use regent_daemon::Finding;
use regent_proxy_core::union::Step;
use std::collections::BTreeSet;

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
    let mut wire = connect(&instance, "postgres", settings).await.map_err(|failure| explain(&failure))?;
    let verifiers = rows(&mut wire, VERIFIERS).await.map_err(|failure| explain(&failure))?;
    wire = connect(&instance, database, settings)
        .await
        .map_err(|failure| explain_tokens(Step::Login, &failure))?;
    rows(&mut wire, TAKE_TOKEN).await.map_err(|failure| explain_tokens(Step::Query, &failure))?;
    Ok(verifiers.into_iter().collect())
}
