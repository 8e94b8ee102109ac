//! Further processes of a region, such as a proxy or the agent of another group. A service is lost with its
//! region and starts again with it.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::topology::REGIONS;
use super::{Cluster, processes};
use crate::wait::Wait;

/// A proxy drains for up to 30 s.
const STOPPING: Wait = Wait::up_to(Duration::from_secs(60)).every_ms(5);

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

    /// Sends a signal, and waits until the service exits with 0. [`Cluster::start_services`] starts it again.
    pub async fn stop_service(&mut self, id: ServiceId, signal: Signal) -> anyhow::Result<()> {
        let Supervised { service, process, .. } = &mut self.services[id.0];
        let child = process.as_mut().with_context(|| format!("{} is not running", service.name))?;
        kill(Pid::from_raw(child.id() as i32), signal)?;
        let what = format!("{} exits after {signal}", service.name);
        STOPPING.until_true(&what, async || Ok(child.try_wait()?.is_some())).await?;
        let status = child.wait()?;
        *process = None;
        ensure!(status.success(), "{what}: {status}");
        Ok(())
    }

    /// Runs a service's command line with a further flag, such as `--check`. Returns the output if it exits with 0.
    pub fn run_service(&self, id: ServiceId, flag: &str) -> anyhow::Result<String> {
        let service = &self.services[id.0].service;
        let mut command = self.service_command(service)?;
        let output = command.arg(flag).current_dir(self.run.region(service.region)).output()?;
        ensure!(output.status.success(), "{} {flag}: {}", service.name, processes::printed(&output));
        Ok(String::from_utf8(output.stdout)?)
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

    fn service_command(&self, service: &Service) -> anyhow::Result<Command> {
        let mut command = self.region_command(service.region, &service.program)?;
        command.args(&service.args).envs(service.variables.iter().cloned());
        Ok(command)
    }

    fn spawn_service(&self, service: &Service) -> anyhow::Result<Child> {
        let command = self.service_command(service)?;
        let log = processes::append(&self.log_path(service))?;
        let region = self.run.region(service.region);
        let own = region.join(&service.name);
        processes::spawn_command(command, if own.is_dir() { &own } else { &region }, log, self.run.user())
    }

    fn log_path(&self, service: &Service) -> PathBuf {
        self.run.region(service.region).join(format!("{}.log", service.name))
    }
}
