//! Runs `regent init` in a temporary directory.

use crate::check::FILE_KEYS;
use crate::config::Config;
use crate::regent::{command, output, run};
use crate::spec::{Cluster, Program, hex};
use crate::state::Files;
use anyhow::{Context, anyhow};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::path::Path;

/// The files of the Secret that all sites share.
pub const AUTHORITY: [&str; 3] = ["ca.pem", "ca.key", "revoked.pem"];
const FILE: &str = "cluster.toml";
const SCRIPTS: [&str; 3] = ["proxy-role.sql", "database.sql", "purge.sql"];

/// What is wrong with a resource, as opposed to a failure of the operator. Each line begins with a key.
#[derive(Debug)]
pub struct Invalid(pub Vec<String>);

impl fmt::Display for Invalid {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0.iter().map(|line| format!("spec.{line}")).collect::<Vec<_>>().join("\n"))
    }
}

impl std::error::Error for Invalid {}

pub struct Inputs {
    pub authority: Files,
    /// The entries of `backup_secret`.
    pub backup: Files,
}

pub struct Rendered {
    /// For the next run.
    pub kept: Files,
    /// By unit.
    pub configs: BTreeMap<String, Config>,
    /// By role.
    pub passwords: Files,
    pub create_groups: String,
    /// For psql.
    pub scripts: Vec<String>,
    pub warnings: Vec<String>,
}

pub async fn create_authority(cluster: &str) -> anyhow::Result<Files> {
    let dir = tempfile::tempdir()?;
    let made = run(command("regent").args(["pki", "init", "--dir=.", "--", cluster]).current_dir(&dir)).await;
    made.map_err(|error| Invalid(vec![format!("cluster: {error}")]))?;
    read_tree(dir.path())
}

/// `kept` is from the last run. With `checks_programs`, each program validates its table too.
pub async fn render(
    cluster: &Cluster,
    inputs: &Inputs,
    kept: &Files,
    checks_programs: bool,
) -> anyhow::Result<Rendered> {
    let dir = tempfile::tempdir()?;
    let out = dir.path().join("out");
    fs::create_dir_all(out.join("pki/issued"))?;
    write_tree(&out, kept)?;
    write_tree(&out.join("pki"), &inputs.authority)?;
    let mut file = cluster.file();
    for key in FILE_KEYS {
        let Some(entry) = cluster.spec.text(key) else { continue };
        let missing = || {
            Invalid(vec![format!("{key}: expected an entry of the Secret in backup_secret, got {entry:?}")])
        };
        fs::write(dir.path().join(key), inputs.backup.get(entry).ok_or_else(missing)?)?;
        file["backup"][key.trim_start_matches("backup.")] = key.into();
    }
    let text = toml::to_string(&file)
        .map_err(|error| Invalid(vec![format!("hosts: TOML cannot express this: {error}")]))?;
    fs::write(dir.path().join(FILE), text)?;

    let warnings = init(dir.path()).await?;
    let mut files = read_tree(&out)?;
    let shared = shared_secrets(&files, &inputs.authority)?;
    if shared.iter().any(|(name, text)| files.get(name) != Some(text)) {
        write_tree(&out, &shared)?;
        init(dir.path()).await?;
        files = read_tree(&out)?;
    }
    let mut configs = BTreeMap::new();
    for (host, program) in cluster.units() {
        let config = Config::new(program, &below(&files, &format!("hosts/{}/etc/", host.name())))?;
        if checks_programs {
            check_program(cluster, program, &config).await?;
        }
        configs.insert(cluster.unit_of(host, program), config);
    }
    let roles = cluster.spec.key("roles").and_then(|roles| roles.as_array()).into_iter().flatten();
    let logins = roles.filter(|role| role["login"] != false).filter_map(|role| role["name"].as_str());
    let passwords = logins.filter_map(|role| {
        Some((role.to_owned(), files.get(&format!("pki/role.{role}.password"))?.trim().to_owned()))
    });
    let passwords = passwords.collect();
    let create_groups = files.remove("create-groups").unwrap_or_default();
    let scripts = SCRIPTS.iter().filter_map(|name| files.remove(*name)).collect();
    files.retain(|name, _| {
        (name.starts_with("pki/") && name != "pki/ca.key")
            || ["applied.toml", "departures.json"].contains(&name.as_str())
    });
    Ok(Rendered { kept: files, configs, passwords, create_groups, scripts, warnings })
}

/// Returns its warnings.
async fn init(dir: &Path) -> anyhow::Result<Vec<String>> {
    let done = output(command("regent").args(["init", FILE, "--dir=out"]).current_dir(dir)).await?;
    let said = String::from_utf8_lossy(&done.stderr);
    let (warnings, problems): (Vec<_>, Vec<_>) =
        said.lines().partition(|line| line.starts_with("regent: warning: "));
    let problems: Vec<_> = problems.into_iter().filter_map(|line| keyed(line, FILE)).collect();
    match (done.status.success(), problems.is_empty()) {
        (true, _) => Ok(warnings
            .into_iter()
            .map(|line| keyed(line, FILE).unwrap_or_else(|| line.to_owned()))
            .collect()),
        (false, true) => Err(anyhow!("`regent init` has failed: {}", said.trim())),
        (false, false) => Err(Invalid(problems).into()),
    }
}

/// The key and the text of a line like `FILE:LINE: KEY: TEXT`. The user has never seen that file.
fn keyed(line: &str, file: &str) -> Option<String> {
    Some(line.split_once(file)?.1.split_once(": ")?.1.to_owned())
}

/// All sites derive the same passwords from the CA's key, also for a role that is added later.
fn shared_secrets(files: &Files, authority: &Files) -> anyhow::Result<Files> {
    let key: String = authority.get("ca.key").context("ca.key is missing")?.split_whitespace().collect();
    let is_secret =
        |name: &&String| *name == "pki/token" || name.ends_with(".password") || name.ends_with(".secret");
    let mut secrets = Files::new();
    for name in files.keys().filter(|name| name.starts_with("pki/")).filter(is_secret) {
        let code = Hmac::<Sha256>::new_from_slice(key.as_bytes())?.chain_update(name).finalize().into_bytes();
        secrets.insert(name.clone(), hex(&code[..24]) + "\n");
    }
    Ok(secrets)
}

/// Only complaints about the resource's own keys count. This pod lacks the volumes, and may lack the extensions.
async fn check_program(cluster: &Cluster, program: Program, config: &Config) -> anyhow::Result<()> {
    let table = program.table();
    if cluster.spec.key(table).is_none() {
        return Ok(());
    }
    let (dir, file) = (tempfile::tempdir()?, format!("{table}.toml"));
    let mut files = config.files();
    files.entry(file.clone()).and_modify(|text| *text = text.replace("/etc/regent/", ""));
    write_tree(dir.path(), &files)?;
    let done =
        output(command(&program.command()).args(["--config", &file, "--check"]).current_dir(&dir)).await?;
    let said = String::from_utf8_lossy(&done.stderr);
    let mut problems: Vec<_> =
        said.lines().filter_map(|line| keyed(line, &file)).map(|line| format!("{table}.{line}")).collect();
    problems.retain(|line| {
        let key = line.split([':', '[']).next().unwrap_or_default();
        let is_of_image = ["_dir", "_file", "_library", "_libraries"].iter().any(|end| key.ends_with(end));
        cluster.spec.key(key).is_some() && (!is_of_image || line.contains("unknown key"))
    });
    if done.status.success() || problems.is_empty() { Ok(()) } else { Err(Invalid(problems).into()) }
}

fn below(files: &Files, prefix: &str) -> Files {
    files
        .iter()
        .filter_map(|(name, text)| Some((name.strip_prefix(prefix)?.to_owned(), text.clone())))
        .collect()
}

fn write_tree(dir: &Path, files: &Files) -> anyhow::Result<()> {
    for (name, text) in files {
        regent_runtime::file::replace_as(&dir.join(name), text.as_bytes(), 0o600, None)
            .with_context(|| format!("cannot write {name} into {}", dir.display()))?;
    }
    Ok(())
}

fn read_tree(dir: &Path) -> anyhow::Result<Files> {
    let mut files = Files::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let (name, path) = (entry.file_name().to_string_lossy().into_owned(), entry.path());
        if path.is_dir() {
            files
                .extend(read_tree(&path)?.into_iter().map(|(inner, text)| (format!("{name}/{inner}"), text)));
        } else {
            files.insert(name, fs::read_to_string(path)?);
        }
    }
    Ok(files)
}
