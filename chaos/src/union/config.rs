//! The configuration files and certificates of a union's processes.

use super::stage::{Layout, Machine, Part, group};
use crate::cluster::CLUSTER;
use crate::cluster::run_dir::RunDir;
use crate::cluster::topology::REGIONS;
use regent_pki::{Authority, Names};
use regent_proto::transport::Identity;
use std::fmt::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

pub struct Files<'a> {
    pub run: &'a RunDir,
    pub postgres_bin: &'a Path,
    pub layout: &'a Layout,
    pub machines: &'a [Machine],
    pub authority: &'a Authority,
}

/// Makes a certificate. Returns its file, and that of its key.
pub fn issue(
    run: &RunDir,
    authority: &Authority,
    holder: &str,
    names: &Names,
) -> anyhow::Result<(PathBuf, PathBuf)> {
    let identity: Identity = format!("spiffe://{CLUSTER}/{holder}").parse()?;
    let (certificate, key) =
        authority.files(&authority.issue(identity.holder, names, time::Duration::days(365))?.name);
    if let Some(user) = run.user() {
        for path in
            [&certificate, &key, &authority.ca()].into_iter().map(PathBuf::as_path).chain(key.parent())
        {
            std::os::unix::fs::chown(path, Some(user.uid), Some(user.gid))?;
        }
    }
    Ok((certificate, key))
}

impl Files<'_> {
    /// `seen` has the address of each machine, as this one reaches it.
    pub fn text(&self, machine: &Machine, seen: &[SocketAddr]) -> anyhow::Result<String> {
        let (region, dir) = (REGIONS[machine.region], machine.dir.display());
        let holder = match machine.part {
            Part::Node(id) => format!("node/{region}/{id}"),
            Part::Instance => format!("agent/{region}/{}/{}", group(machine.region), machine.name),
        };
        let names =
            Names { hosts: vec![machine.address.ip().to_string()], common_name: Some(machine.name.clone()) };
        let (certificate, key) = issue(self.run, self.authority, &holder, &names)?;
        let ca = self.authority.ca();
        let mut text = format!(
            "cluster = \"{CLUSTER}\"\nregion = \"{region}\"\nhttp_listen = \"off\"\ntls_ca = {ca:?}\ntls_cert = {certificate:?}\ntls_key = {key:?}\n"
        );
        let others = self.machines.iter().zip(seen);
        if let Part::Node(id) = machine.part {
            // With less, Raft elects a new leader whenever the load takes both processors.
            let round_trip = self.layout.round_trips.longest_ms().max(140);
            write!(
                text,
                "node = {id}\nlisten = \"{}\"\ndata_dir = \"{dir}/data\"\nmax_round_trip_ms = {round_trip}\n",
                machine.address
            )?;
            for (other, address) in others {
                if let Part::Node(id) = other.part {
                    let (region, own) = (REGIONS[other.region], other.address);
                    write!(
                        text,
                        "[[peers]]\nid = {id}\nregion = \"{region}\"\naddress = \"{address}\"\nadvertise = \"{own}\"\n"
                    )?;
                }
            }
            return Ok(text);
        }
        write!(
            text,
            "group = \"{}\"\ninstance = \"{}\"\nstate_dir = \"{dir}/agent\"\n",
            group(machine.region),
            machine.name
        )?;
        let mut routes = String::from("[routes]\n");
        for (other, address) in others {
            match other.part {
                Part::Node(id) => write!(text, "[[nodes]]\nid = {id}\naddress = \"{address}\"\n")?,
                Part::Instance => {
                    writeln!(routes, "\"{}/{}\" = \"{address}\"", group(other.region), other.name)?
                }
            }
        }
        Ok(text + &routes + &self.postgres(machine, &certificate, &key))
    }

    fn postgres(&self, machine: &Machine, certificate: &Path, key: &Path) -> String {
        let (dir, ca) = (machine.dir.display(), self.authority.ca());
        let (login, tls) = match self.layout.has_link_certificates {
            true => (
                format!(
                    "link_certificates = [\"/^shop-\"]\n\
                     link_parameters = {{ sslmode = \"verify-ca\", sslrootcert = {ca:?}, sslcert = {certificate:?}, sslkey = {key:?} }}"
                ),
                format!(
                    "ssl = \"on\"\nssl_ca_file = {ca:?}\nssl_cert_file = {certificate:?}\nssl_key_file = {key:?}\n"
                ),
            ),
            false => ("link_password = \"demo\"".to_owned(), String::new()),
        };
        // A rewind copies all WAL, so the servers keep only about as much as it needs.
        format!(
            "[postgres]\nbin_dir = {:?}\ndata_dir = \"{dir}/postgres\"\nlisten_address = \"{}\"\nport = {}\nsocket_dir = \"{dir}\"\n\
             gate_library = {:?}\nrun_dir = {:?}\nlog_file = \"{dir}/postgres.log\"\nnetworks = [\"127.0.0.0/8\"]\n\
             replication_password = \"demo\"\n{login}\n[postgres.parameters]\nwal_level = \"logical\"\n\
             dynamic_shared_memory_type = \"mmap\"\nwal_keep_size = \"256MB\"\nmin_wal_size = \"32MB\"\n{tls}",
            self.postgres_bin,
            machine.address.ip(),
            machine.address.port(),
            self.run.gate(),
            self.run.lease_dir(machine.region),
        )
    }
}
