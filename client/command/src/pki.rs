//! `regent pki`: the certificate authority of a cluster. It works on files, and needs no node.

use super::print::{Failure, Outcome, Session};
use clap::{Args, Subcommand};
use regent_core::ids::{GroupName, InstanceName, NodeId, RegionName};
use regent_pki::{Authority, Certificate, Names, PkiError, State};
use regent_proto::transport::{Holder, PersonName};
use regent_status::words::clean;
use serde::Serialize;
use std::path::{Path, PathBuf};
use time::{Duration, OffsetDateTime};

#[derive(Debug, Subcommand)]
pub enum PkiCommand {
    /// Create a certificate authority (CA) for a new cluster.
    Init {
        /// Cluster name, as in the nodes' configuration.
        cluster: String,
        #[command(flatten)]
        place: Place,
    },
    /// Issue a certificate and its private key.
    #[command(subcommand)]
    Issue(IssueCommand),
    /// Renew certificates, keeping their names and keys.
    Renew {
        /// The names, as `show` prints them: node.1, admin.alice.
        #[arg(required_unless_present = "all", value_name = "NAME")]
        names: Vec<String>,
        /// Renew all certificates that are neither revoked nor expired.
        #[arg(long)]
        all: bool,
        /// Generate new keys too.
        #[arg(long)]
        new_key: bool,
        #[command(flatten)]
        lasts: Lasts,
        #[command(flatten)]
        place: Place,
    },
    /// Revoke all certificates with this name, and update the revocation list.
    Revoke {
        /// The name, as `show` prints it.
        name: String,
        /// Revoke only certificates that have been superseded.
        #[arg(long)]
        replaced: bool,
        #[command(flatten)]
        place: Place,
    },
    /// List certificates by expiry date.
    Show {
        #[command(flatten)]
        place: Place,
    },
}

#[derive(Debug, Subcommand)]
pub enum IssueCommand {
    /// Issue a certificate for regentd.
    Node {
        region: RegionName,
        /// The id of the node.
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        id: u64,
        #[command(flatten)]
        options: IssueOptions,
    },
    /// Issue a certificate for an agent. PostgreSQL can use it too.
    Agent {
        region: RegionName,
        group: GroupName,
        instance: InstanceName,
        #[command(flatten)]
        options: IssueOptions,
    },
    /// Issue a certificate with read-only access.
    Reader {
        name: PersonName,
        #[command(flatten)]
        options: IssueOptions,
    },
    /// Issue a certificate that may also switch over, restart, drain, stop and pause.
    Operator {
        name: PersonName,
        #[command(flatten)]
        options: IssueOptions,
    },
    /// Issue a certificate with full access.
    Admin {
        name: PersonName,
        #[command(flatten)]
        options: IssueOptions,
    },
}

// A doc comment would become the description of the commands with these options.
#[derive(Debug, Args)]
pub struct Place {
    /// Directory of the CA.
    #[arg(long, env = "REGENT_PKI_DIR", default_value = "pki", value_name = "DIR")]
    dir: PathBuf,
}

#[derive(Debug, Args)]
pub struct Lasts {
    /// Validity in days.
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u16).range(1..=3650))]
    days: u16,
}

#[derive(Debug, Args)]
pub struct IssueOptions {
    /// Host name or IP address that clients verify. Can be repeated.
    #[arg(long = "host", value_name = "HOST")]
    hosts: Vec<String>,
    /// The common name. Default: the first host, or the name of the certificate.
    #[arg(long, value_name = "NAME")]
    common_name: Option<String>,
    #[command(flatten)]
    lasts: Lasts,
    #[command(flatten)]
    place: Place,
}

/// A certificate as JSON and YAML.
#[derive(Debug, Serialize)]
struct CertificateView {
    name: String,
    identity: String,
    hosts: Vec<String>,
    serial: String,
    state: &'static str,
    expires_unix_ms: i64,
    certificate: PathBuf,
    key: PathBuf,
}

#[derive(Debug, Serialize)]
struct AuthorityView {
    cluster: String,
    ca: PathBuf,
    revoked: PathBuf,
}

#[derive(Debug, Serialize)]
struct RevokedView {
    name: String,
    certificates: usize,
    revoked: PathBuf,
}

impl Lasts {
    fn span(&self) -> Duration {
        Duration::days(self.days.into())
    }
}

impl IssueCommand {
    fn holder(self) -> (Holder, IssueOptions) {
        match self {
            IssueCommand::Node { region, id, options } => (Holder::Node { region, id: NodeId(id) }, options),
            IssueCommand::Agent { region, group, instance, options } => {
                (Holder::Agent { region, group, instance }, options)
            }
            IssueCommand::Reader { name, options } => (Holder::Reader(name), options),
            IssueCommand::Operator { name, options } => (Holder::Operator(name), options),
            IssueCommand::Admin { name, options } => (Holder::Admin(name), options),
        }
    }
}

pub fn run(command: PkiCommand, session: &mut Session<'_>) -> Outcome {
    match command {
        PkiCommand::Init { cluster, place } => {
            let authority = Authority::init(&place.dir, &cluster)?;
            let (ca, revoked) = (authority.ca(), authority.revoked());
            let words = format!(
                "the authority of cluster {cluster} is in {}\nKeep ca.key there, and away from all other \
                 machines. Copy {} to all of them, and {} to the nodes.\n",
                place.dir.display(),
                ca.display(),
                revoked.display()
            );
            session.answer(&AuthorityView { cluster, ca, revoked }, || words)
        }
        PkiCommand::Issue(command) => {
            let (holder, options) = command.holder();
            let authority = Authority::open(&options.place.dir)?;
            let names = Names { hosts: options.hosts, common_name: options.common_name };
            let made = authority.issue(holder, &names, options.lasts.span())?;
            let (certificate, key) = authority.files(&made.name);
            let words = format!(
                "{}\nCopy {} and {} to their machine: they are its tls_cert and tls_key.\n",
                line(&made),
                certificate.display(),
                key.display()
            );
            session.answer(&view(&authority, &made), || words)
        }
        PkiCommand::Renew { mut names, all, new_key, lasts, place } => {
            let authority = open(&place.dir, session)?;
            if all {
                // An expiry may have been meant to end someone's access.
                names.extend(
                    authority.list()?.into_iter().filter(|one| one.state == State::Valid).map(|one| one.name),
                );
            }
            let made = authority.renew_all(&names, lasts.span(), new_key)?;
            let views: Vec<CertificateView> = made.iter().map(|one| view(&authority, one)).collect();
            let lines: String = made.iter().map(|one| line(one) + "\n").collect();
            let files = if new_key { "certificates and keys" } else { "certificates" };
            let then = format!(
                "Copy the new {files} over the former ones. They are used within seconds, without a restart.\n"
            );
            session.answer(&views, || lines + &then)
        }
        PkiCommand::Revoke { name, replaced, place } => {
            let authority = open(&place.dir, session)?;
            let certificates = authority.revoke(&name, replaced)?;
            let revoked = authority.revoked();
            let list = revoked.display();
            // The process needs this time to replace its connections.
            let when = if replaced { "a minute after you have copied the new ones" } else { "now" };
            let copy = format!(
                "Copy {list} to one node {when}, as its tls_revoked. The other nodes and all agents get it from \
                 there within seconds, and close connections with revoked certificates. Also copy it to the \
                 machines that call `regent`, beside their ca.pem."
            );
            let words = match certificates {
                0 if replaced => {
                    format!("{name} has no replaced certificates to revoke: {list} is unchanged\n")
                }
                0 => format!("all certificates of {name} are revoked already: {list} is unchanged\n"),
                1 => format!("1 certificate of {name} is in the revocation list\n{copy}\n"),
                _ => format!("{certificates} certificates of {name} are in the revocation list\n{copy}\n"),
            };
            session.answer(&RevokedView { name, certificates, revoked }, || words)
        }
        PkiCommand::Show { place } => {
            let authority = open(&place.dir, session)?;
            let mut all = authority.list()?;
            all.sort_by_key(|one| (one.state, one.expires));
            let views: Vec<CertificateView> = all.iter().map(|one| view(&authority, one)).collect();
            let lines = || all.iter().map(|one| line(one) + "\n").collect();
            session.answer(&views, lines)
        }
    }
}

/// Opens the authority, and warns of damaged files in it.
fn open(dir: &Path, session: &mut Session<'_>) -> Result<Authority, Failure> {
    let authority = Authority::open(dir)?;
    for problem in authority.damaged()? {
        session.remark(&clean(&format!("regent: warning: {problem}")))?;
    }
    Ok(authority)
}

fn state(certificate: &Certificate) -> &'static str {
    match certificate.state {
        State::Valid => "valid",
        State::Expired => "expired",
        State::Replaced => "replaced",
        State::Revoked => "revoked",
    }
}

fn line(one: &Certificate) -> String {
    let left = (one.expires - OffsetDateTime::now_utc()).whole_days();
    let time = match one.state {
        State::Valid => format!("valid until {}, {left} days", one.expires.date()),
        _ => format!("{}, was valid until {}", state(one), one.expires.date()),
    };
    format!("{}: {} ({time})", one.name, one.identity)
}

fn view(authority: &Authority, one: &Certificate) -> CertificateView {
    let (certificate, key) = authority.files(&one.name);
    CertificateView {
        name: one.name.clone(),
        identity: one.identity.to_string(),
        hosts: one.hosts.clone(),
        serial: one.serial.clone(),
        state: state(one),
        expires_unix_ms: one.expires.unix_timestamp() * 1_000,
        certificate,
        key,
    }
}

impl From<PkiError> for Failure {
    fn from(error: PkiError) -> Failure {
        let text = error.to_string();
        match error {
            PkiError::Exists { .. } | PkiError::Issued { .. } | PkiError::Revoked { .. } => {
                Failure::Refused(text)
            }
            _ => Failure::Usage(text),
        }
    }
}
