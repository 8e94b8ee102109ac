//! `regent report`: one text with what another person needs to find a fault. It has the status, and the configuration
//! and the logs of the nodes and agents on this machine. [`secrets`] decides what is left out.

mod output;
mod programs;
mod secrets;

use super::commands::now_unix_ms;
use super::exit::Exit;
use super::print::{Outcome, Session};
use super::{changes, explain};
use programs::Program;
use regent_client::{Client, Error};
use regent_core::ids::GroupName;
use regent_core::status::Degree;
use regent_status::explanation::{ExplanationView, most_recent};
use regent_status::words::{clean, time};
use regent_status::{Terminal, page};
use secrets::Secrets;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

const PLAIN: Terminal = Terminal { width: None, colour: false, interactive: false };
/// The most groups with their history.
const GROUPS: usize = 10;
/// The last changes of each.
const CHANGES: usize = 20;

#[derive(Default)]
struct Report {
    text: String,
    secrets: Secrets,
    /// Those of the agents on this machine.
    groups: BTreeSet<GroupName>,
}

/// `cluster` has a client of all endpoints, and one of each. A cluster that does not answer is a part of the report.
pub async fn report(
    cluster: Result<(Client, Vec<Client>), Error>,
    session: &mut Session<'_>,
    files: &[PathBuf],
) -> Outcome {
    let mut report = Report::default();
    let programs = programs::find(files);
    programs.iter().for_each(|program| report.add_program(program));
    if programs.is_empty() {
        report.add("This machine", "No node or agent was found. Name its configuration with --config FILE.");
    }
    let of_machine = std::mem::take(&mut report.text);
    report.add("Report", &format!("regent {}, at {}", regent_runtime::version::FULL, time(now_unix_ms())));
    let of_cluster = match cluster {
        Ok((client, nodes)) => report.add_cluster(&client, &nodes).await,
        Err(error) => Err(error),
    };
    if let Err(error) = of_cluster {
        report.add("The cluster cannot be asked", &error.to_string());
    }
    session.write(&report.secrets.remove_from(&(report.text + &of_machine)))?;
    session.remark("regent: passwords, values of parameters, statements and the output of hooks are left out. Read the report before you pass it on")?;
    Ok(Exit::Ok)
}

impl Report {
    fn add(&mut self, heading: &str, text: &str) {
        self.text += &format!("===== {}\n", clean(heading));
        text.lines().for_each(|line| self.text += &format!("{}\n", output::hide(&clean(line))));
        self.text.push('\n');
    }

    async fn add_cluster(&mut self, client: &Client, nodes: &[Client]) -> Result<(), Error> {
        let overview = client.overview(&[]).await?;
        let status = &overview.status;
        for (name, value) in status.groups.iter().flat_map(|group| &group.group.parameters) {
            self.secrets.note_parameter(name, value);
        }
        self.add("Status", &page::page(&overview, PLAIN));
        let mut groups: Vec<_> = status.groups.iter().collect();
        groups.sort_by_key(|group| {
            let is_well = group.problems.iter().all(|problem| problem.degree == Degree::Note);
            (!self.groups.contains(&group.group.name), is_well)
        });
        let names: Vec<&GroupName> = groups.iter().take(GROUPS).map(|group| &group.group.name).collect();
        let answers =
            futures::future::join_all(names.iter().map(|group| explain::ask_all(nodes, group))).await;
        for (group, histories) in names.into_iter().zip(answers) {
            let histories = histories?;
            let epoch = histories.iter().filter_map(most_recent).max().unwrap_or_default();
            let history = explain::best(&histories, epoch);
            let all = &history.history.changes;
            let last = &all[all.len().saturating_sub(CHANGES)..];
            let explanation =
                ExplanationView::of(group, &history, epoch).map(|view| view.text()).unwrap_or_default();
            self.add(
                &format!("History of {group}"),
                &format!("{}\n{explanation}", changes::history(last, &history, PLAIN)),
            );
        }
        Ok(())
    }

    fn add_program(&mut self, program: &Program) {
        let file = program.config.display();
        let state = program.pid.map_or("which no process uses".to_owned(), |pid| format!("of process {pid}"));
        let variables = self.secrets.show_variables(&program.variables);
        match programs::read_config(&program.config) {
            Ok(config) => {
                let text = self.secrets.show_config(&config);
                self.add(&format!("Configuration {file}, {state}"), &(text + &variables));
                self.groups.extend(config["group"].as_str().and_then(|name| GroupName::new(name).ok()));
                self.add_files(program, &config);
            }
            Err(why) => {
                // Its secrets are not known, so they could not be removed from a log.
                return self.add(
                    &format!("Configuration {file}, {state}"),
                    &format!("{why}. Its logs are left out."),
                );
            }
        }
        self.add(&format!("Log of the program with {file}"), &program.log());
    }

    fn add_files(&mut self, program: &Program, config: &Value) {
        // Logs may quote the parameters of the group, and no node may be there to tell them.
        if let Some(dir) = config["state_dir"].as_str()
            && let Ok(text) = program.end_of(&program.path_of(&Path::new(dir).join("parameters.json")))
            && let Ok(stored) = serde_json::from_str::<Value>(&text)
        {
            for (name, value) in stored["values"].as_object().into_iter().flatten() {
                self.secrets.note_parameter(name, value.as_str().unwrap_or_default());
            }
        }
        if let Some(audit) = config["audit"].as_str() {
            let text = program.end_of(&program.path_of(Path::new(audit)));
            self.add(&format!("Audit file {audit}"), &text.unwrap_or_else(|why| why));
        }
        let postgres = &config["postgres"];
        let usual = postgres["data_dir"].as_str().map(|dir| format!("{}.log", dir.trim_end_matches('/')));
        if let Some(log) = postgres["log_file"].as_str().map(str::to_owned).or(usual) {
            let text = program.end_of(&program.path_of(Path::new(&log)));
            let text = text.map_or_else(|why| why, |text| secrets::show_postgres_log(&text));
            self.add(&format!("PostgreSQL's log {log}, without statements and quoted values"), &text);
        }
    }
}
