//! Further processes of a region, such as a proxy or the agent of another group. A service is lost with its
//! region and starts again with it.

use std::fs;
use std::path::PathBuf;
use std::process::Child;

use anyhow::{Context, bail};

use super::topology::REGIONS;
use super::{Cluster, processes};

pub struct Service {
    pub region: usize,
    /// Unique in its region. The log is `NAME.log` in the region's directory. It works there, or in the
    /// subdirectory `NAME` if that exists.
    pub name: String,
    pub program: PathBuf,
    pub args: Vec<String>,
    pub variables: Vec<(&'static str, String)>,
}

#[derive(Clone, Copy, Debug)]
pub struct ServiceId(usize);

pub(super) struct Supervised {
    service: Service,
    process: Option<Child>,
    is_removed: bool,
}

impl Cluster {
    /// Returns as soon as the process runs, before it is ready.
    pub fn add_service(&mut self, service: Service) -> anyhow::Result<ServiceId> {
        let process = Some(self.spawn_service(&service)?);
        self.services.push(Supervised { service, process, is_removed: false });
        Ok(ServiceId(self.services.len() - 1))
    }

    /// Kills a service for good.
    pub fn remove_service(&mut self, id: ServiceId) {
        self.services[id.0].is_removed = true;
        self.kill_service(id);
    }

    /// [`Cluster::start_services`] starts it again.
    pub fn kill_service(&mut self, id: ServiceId) {
        processes::end(&mut self.services[id.0].process);
    }

    pub fn service_pid(&self, id: ServiceId) -> anyhow::Result<u32> {
        let Supervised { service, process, .. } = &self.services[id.0];
        process.as_ref().map(Child::id).with_context(|| format!("{} is not running", service.name))
    }

    pub fn service_log(&self, id: ServiceId) -> anyhow::Result<String> {
        Ok(fs::read_to_string(self.log_path(&self.services[id.0].service))?)
    }

    pub fn start_services(&mut self, region: usize) -> anyhow::Result<()> {
        for index in 0..self.services.len() {
            let Supervised { service, process, is_removed } = &self.services[index];
            if service.region == region && process.is_none() && !is_removed {
                self.services[index].process = Some(self.spawn_service(service)?);
            }
        }
        Ok(())
    }

    /// Kills a region's node, agent and services, and collects their exit statuses.
    pub(super) fn end_processes(&mut self, region: usize) {
        self.regions[region].processes.iter_mut().for_each(processes::end);
        for supervised in self.services.iter_mut().filter(|one| one.service.region == region) {
            processes::end(&mut supervised.process);
        }
    }

    /// Fails if a service has exited that the harness did not kill.
    pub(super) fn check_services(&mut self) -> anyhow::Result<()> {
        for index in 0..self.services.len() {
            let Some(process) = &mut self.services[index].process else { continue };
            let Some(status) = process.try_wait()? else { continue };
            let service = &self.services[index].service;
            bail!(
                "{} in {} exited ({status}); {} ends: {}",
                service.name,
                REGIONS[service.region],
                self.log_path(service).display(),
                self.service_log(ServiceId(index))?.lines().last().unwrap_or("(nothing)")
            );
        }
        Ok(())
    }

    fn spawn_service(&self, service: &Service) -> anyhow::Result<Child> {
        let mut command = self.region_command(service.region, &service.program)?;
        command.args(&service.args).envs(service.variables.iter().cloned());
        let log = processes::append(&self.log_path(service))?;
        let region = self.run.region(service.region);
        let own = region.join(&service.name);
        processes::spawn_command(command, if own.is_dir() { &own } else { &region }, log, self.run.user())
    }

    fn log_path(&self, service: &Service) -> PathBuf {
        self.run.region(service.region).join(format!("{}.log", service.name))
    }
}
