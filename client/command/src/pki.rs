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
    /// Makes the authority of a new cluster.
    Init {
        /// The name of the cluster, as in the configuration of its nodes.
        cluster: String,
        #[command(flatten)]
        place: Place,
    },
    /// Makes a certificate and its key.
    #[command(subcommand)]
    Issue(IssueCommand),
    /// Makes new certificates with the same names and the same keys.
    Renew {
        /// The names, as `show` prints them: node.1, admin.alice.
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// Make new keys as well.
        #[arg(long)]
        new_key: bool,
        #[command(flatten)]
        lasts: Lasts,
        #[command(flatten)]
        place: Place,
    },
    /// Revokes all certificates of a name, and writes the revocation list.
    Revoke {
        /// The name, as `show` prints it.
        name: String,
        /// Revoke only those that newer ones have replaced.
        #[arg(long)]
        replaced: bool,
        #[command(flatten)]
        place: Place,
    },
    /// Lists the certificates. Those that expire first come first.
    Show {
        #[command(flatten)]
        place: Place,
    },
}

#[derive(Debug, Subcommand)]
pub enum IssueCommand {
    /// For a node, which runs regentd.
    Node {
        region: RegionName,
        /// The id of the node.
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        id: u64,
        #[command(flatten)]
        options: IssueOptions,
    },
    /// For an instance: its agent, and its PostgreSQL if you want.
    Agent {
        region: RegionName,
        group: GroupName,
        instance: InstanceName,
        #[command(flatten)]
        options: IssueOptions,
    },
    /// For an application or a person that asks which instance is primary.
    Reader {
        name: PersonName,
        #[command(flatten)]
        options: IssueOptions,
    },
    /// For a person that may also move, restart, stop and pause.
    Operator {
        name: PersonName,
        #[command(flatten)]
        options: IssueOptions,
    },
    /// For a person that may do everything.
    Admin {
        name: PersonName,
        #[command(flatten)]
        options: IssueOptions,
    },
}

// A doc comment would become the description of the commands with these options.
#[derive(Debug, Args)]
pub struct Place {
    /// The directory of the authority.
    #[arg(long, env = "REGENT_PKI_DIR", default_value = "pki", value_name = "DIR")]
    dir: PathBuf,
}

#[derive(Debug, Args)]
pub struct Lasts {
    /// How long the certificate is valid, in days.
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u16).range(1..=3650))]
    days: u16,
}

#[derive(Debug, Args)]
pub struct IssueOptions {
    /// A host name or address of the machine, for PostgreSQL and its clients. It can be repeated.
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
        PkiCommand::Renew { names, new_key, lasts, place } => {
            let authority = open(&place.dir, session)?;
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
