//! The table `[backup]`, which is the same in the cluster file and in an agent's configuration.

use serde::Deserialize;
use std::collections::BTreeMap;
use std::fmt;

pub const DAY_S: u64 = 86_400;

#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Backup {
    pub directory: Option<String>,
    pub s3_url: Option<String>,
    pub s3_region: Option<String>,
    pub s3_key: Option<String>,
    pub s3_secret_file: Option<String>,
    pub s3_ca_file: Option<String>,
    pub every: String,
    pub full_every: String,
    pub keep: String,
    /// By default, the same as `every`.
    pub verify_every: Option<String>,
    /// The group restores from the repository, and never writes to it.
    pub read_only: bool,
    /// A time of day in UTC, from which `every` is counted.
    pub at: String,
    /// Options of pgBackRest, which override the agent's.
    #[serde(deserialize_with = "crate::parameters")]
    pub options: BTreeMap<String, String>,
}

/// All in seconds.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Schedule {
    pub every: u64,
    pub full_every: u64,
    pub keep: u64,
    pub verify_every: u64,
    pub at: u64,
}

/// The parts of `s3_url`.
#[non_exhaustive]
pub struct Bucket<'a> {
    pub endpoint: &'a str,
    pub name: &'a str,
    pub prefix: &'a str,
}

impl Default for Backup {
    fn default() -> Backup {
        Backup {
            directory: None,
            s3_url: None,
            s3_region: None,
            s3_key: None,
            s3_secret_file: None,
            s3_ca_file: None,
            every: "1d".to_owned(),
            full_every: "7d".to_owned(),
            keep: "14d".to_owned(),
            verify_every: None,
            read_only: false,
            at: "02:00".to_owned(),
            options: BTreeMap::new(),
        }
    }
}

/// An option may be a secret.
impl fmt::Debug for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Backup(..)")
    }
}

impl Backup {
    /// The keys with a text that are set, other than `options`, each with the name of the table.
    pub fn texts(&self) -> Vec<(&'static str, &str)> {
        let all = [
            ("backup.directory", self.directory.as_ref()),
            ("backup.s3_url", self.s3_url.as_ref()),
            ("backup.s3_region", self.s3_region.as_ref()),
            ("backup.s3_key", self.s3_key.as_ref()),
            ("backup.s3_secret_file", self.s3_secret_file.as_ref()),
            ("backup.s3_ca_file", self.s3_ca_file.as_ref()),
            ("backup.every", Some(&self.every)),
            ("backup.full_every", Some(&self.full_every)),
            ("backup.keep", Some(&self.keep)),
            ("backup.verify_every", self.verify_every.as_ref()),
            ("backup.at", Some(&self.at)),
        ];
        all.into_iter().filter_map(|(key, text)| Some((key, text?.as_str()))).collect()
    }

    pub fn bucket(&self) -> Option<Bucket<'_>> {
        let url = self.s3_url.as_deref()?.strip_prefix("https://")?.trim_end_matches('/');
        let (endpoint, path) = url.split_once('/')?;
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        let is_plain = !url.contains(['@', '?', '#', ' ']) && !url.split('/').any(str::is_empty);
        is_plain.then_some(Bucket { endpoint, name, prefix })
    }

    /// Only for a table without problems.
    pub fn schedule(&self) -> Schedule {
        let [every, full_every, keep] =
            [&self.every, &self.full_every, &self.keep].map(|text| seconds(text).unwrap_or(DAY_S));
        let verify_every = self.verify_every.as_deref().and_then(seconds).unwrap_or(every);
        Schedule { every, full_every, keep, verify_every, at: time_of_day(&self.at).unwrap_or(0) }
    }

    /// Each with its key. None repeats a value, which may be a secret in the wrong place.
    pub fn problems(&self) -> Vec<(&'static str, &'static str)> {
        let is_s3 = self.s3_url.is_some();
        let needs_key = is_s3 && !self.options.contains_key("repo1-s3-key-type");
        let rules = [
            (is_s3 == self.directory.is_some(), "backup", "expected either directory or s3_url"),
            (
                self.directory.as_ref().is_some_and(|path| !path.starts_with('/')),
                "backup.directory",
                "expected an absolute path",
            ),
            (
                is_s3 && self.bucket().is_none(),
                "backup.s3_url",
                "expected https://HOST[:PORT]/BUCKET[/PREFIX]",
            ),
            (is_s3 && self.s3_region.is_none(), "backup.s3_url", "needs s3_region, like \"us-east-1\""),
            (
                needs_key && (self.s3_key.is_none() || self.s3_secret_file.is_none()),
                "backup.s3_url",
                "needs s3_key and s3_secret_file",
            ),
            (seconds(&self.every).is_none(), "backup.every", "expected a time span, like \"6h\""),
            (seconds(&self.full_every).is_none(), "backup.full_every", "expected a time span, like \"7d\""),
            (
                seconds(&self.keep).is_none_or(|keep| keep < DAY_S),
                "backup.keep",
                "expected at least a day, like \"14d\"",
            ),
            (
                self.verify_every.as_ref().is_some_and(|text| seconds(text).is_none()),
                "backup.verify_every",
                "expected a time span, like \"7d\"",
            ),
            (time_of_day(&self.at).is_none(), "backup.at", "expected a time of day in UTC, like \"02:00\""),
            (
                !self.options.iter().all(|(name, value)| is_option(name) && is_line(value)),
                "backup.options",
                "expected options of pgBackRest with one line each, like process-max = 4",
            ),
        ];
        let mut problems: Vec<_> =
            rules.into_iter().filter_map(|(is_broken, key, what)| is_broken.then_some((key, what))).collect();
        for (key, text) in self.texts() {
            if !is_line(text) {
                problems.push((key, "expected one line of text"));
            } else if !is_s3 && key.starts_with("backup.s3_") {
                problems.push((key, "has no effect without s3_url: remove it"));
            }
        }
        problems
    }
}

fn is_line(text: &str) -> bool {
    !text.trim().is_empty() && !text.contains(char::is_control)
}

fn is_option(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

fn seconds(text: &str) -> Option<u64> {
    let seconds = humantime::parse_duration(text).ok()?.as_secs();
    (1..=36_600 * DAY_S).contains(&seconds).then_some(seconds)
}

fn time_of_day(text: &str) -> Option<u64> {
    let (hours, minutes) = text.split_once(':')?;
    let hours: u64 = hours.parse().ok()?;
    let minutes: u64 = minutes.parse().ok()?;
    (hours < 24 && minutes < 60).then(|| hours * 3_600 + minutes * 60)
}
