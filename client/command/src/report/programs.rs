//! Finds the nodes and agents of this machine, their configuration and their logs.

use super::output::first_lines;
use regent_config::Document;
use serde_json::Value;
use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Where the documents put the configuration.
const USUAL_DIR: &str = "/etc/regent";
/// How much of the end of a log is read.
const LOG_BYTES: u64 = 256 << 10;
const JOURNAL_LINES: &str = "--lines=2000";

pub struct Program {
    pub config: PathBuf,
    /// `None` if no process runs with this configuration.
    pub pid: Option<u32>,
    /// The user of the process, unless that is root.
    user: Option<u32>,
    /// The environment of the process.
    pub variables: Vec<(String, String)>,
}

/// The programs with these files. Without files, all that run, and those with a file in the usual directory.
pub fn find(files: &[PathBuf]) -> Vec<Program> {
    let pids = fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut programs: Vec<Program> =
        pids.filter_map(|entry| running(entry.file_name().to_str()?.parse().ok()?)).collect();
    let mut configs: Vec<PathBuf> = files.iter().map(|file| whole_path(file)).collect();
    if files.is_empty() {
        let usual =
            fs::read_dir(USUAL_DIR).into_iter().flatten().flatten().map(|entry| whole_path(&entry.path()));
        configs.extend(usual.filter(|file| file.extension().is_some_and(|ending| ending == "toml")));
    } else {
        programs.retain(|program| configs.contains(&program.config));
    }
    for config in configs {
        if programs.iter().all(|program| program.config != config) {
            programs.push(Program { config, pid: None, user: None, variables: Vec::new() });
        }
    }
    programs.sort_by(|one, other| one.config.cmp(&other.config));
    programs
}

fn whole_path(file: &Path) -> PathBuf {
    file.canonicalize().unwrap_or_else(|_| file.to_owned())
}

fn running(pid: u32) -> Option<Program> {
    let arguments = texts(pid, "cmdline");
    let variable = match Path::new(arguments.first()?).file_name()?.to_str()? {
        "regentd" => "REGENT_CONFIG",
        // The relay and the stand-in have a subcommand.
        "regent-agent" if arguments.get(1).is_none_or(|first| first.starts_with('-')) => {
            "REGENT_AGENT_CONFIG"
        }
        _ => return None,
    };
    let environment = texts(pid, "environ");
    let variables = environment.iter().filter_map(|line| line.split_once('='));
    let variables: Vec<(String, String)> =
        variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let after_flag = arguments.windows(2).find(|pair| pair[0] == "--config").map(|pair| pair[1].as_str());
    let in_flag = arguments.iter().find_map(|argument| argument.strip_prefix("--config="));
    let in_variable = variables.iter().find(|(name, _)| name == variable).map(|(_, value)| value.as_str());
    let config =
        whole_path(&Path::new(&format!("/proc/{pid}/cwd")).join(after_flag.or(in_flag).or(in_variable)?));
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let user: u32 =
        status.lines().find_map(|line| line.strip_prefix("Uid:")?.split_whitespace().next()?.parse().ok())?;
    Some(Program { config, pid: Some(pid), user: (user != 0).then_some(user), variables })
}

/// A file of a process with texts that end with a zero.
fn texts(pid: u32, file: &str) -> Vec<String> {
    let bytes = fs::read(format!("/proc/{pid}/{file}")).unwrap_or_default();
    String::from_utf8_lossy(&bytes).split_terminator('\0').map(str::to_owned).collect()
}

impl Program {
    /// A path of the configuration, as the process sees it.
    pub fn path_of(&self, path: &Path) -> PathBuf {
        self.pid.map_or_else(|| path.to_owned(), |pid| Path::new(&format!("/proc/{pid}/cwd")).join(path))
    }

    /// The last whole lines of a file. Any user can give a process the name of a node, so only the files of that user
    /// are read.
    pub fn end_of(&self, file: &Path) -> Result<String, String> {
        if !file.is_file() {
            return Err("There is no such file, or this user may not look at it.".to_owned());
        }
        let mut bytes = Vec::new();
        let start = File::open(file).and_then(|mut file| {
            let metadata = file.metadata()?;
            if self.user.is_some_and(|user| user != metadata.uid()) {
                return Err(std::io::Error::other("it does not belong to the user of the process"));
            }
            let start = metadata.len().saturating_sub(LOG_BYTES);
            file.seek(SeekFrom::Start(start))?;
            file.take(LOG_BYTES).read_to_end(&mut bytes).map(|_| start)
        });
        let start = start.map_err(|error| format!("It is left out: {error}"))?;
        let text = String::from_utf8_lossy(&bytes);
        Ok(if start == 0 { &text } else { text.split_once('\n').map_or("", |(_, rest)| rest) }.to_owned())
    }

    /// The end of the file that the process logs into, or else of the journal.
    pub fn log(&self) -> String {
        if let Some(file) =
            self.pid.map(|pid| PathBuf::from(format!("/proc/{pid}/fd/2"))).filter(|file| file.is_file())
        {
            return self.end_of(&file).map_or_else(|why| why, |log| first_lines(&log));
        }
        let is_agent = read_config(&self.config).is_ok_and(|config| config["postgres"].is_object());
        let program = if is_agent { "_COMM=regent-agent" } else { "_COMM=regentd" };
        let mut journal = Command::new("journalctl");
        journal.args(["--no-pager", "--quiet", "--output=cat", JOURNAL_LINES, program]).stdin(Stdio::null());
        match journal.output() {
            Ok(output) if !output.stdout.is_empty() => first_lines(&String::from_utf8_lossy(&output.stdout)),
            _ => {
                "The log is in no file, and journalctl shows none to this user: run `regent report` as root."
                    .to_owned()
            }
        }
    }
}

/// The error does not quote the file.
pub fn read_config(file: &Path) -> Result<Value, String> {
    File::open(file).map_err(|error| format!("It cannot be read: {error}"))?;
    let config = Document::load(file, &[]).and_then(|document| document.read());
    config.map_err(|_| "It is no valid TOML: `--check` of its program says where".to_owned())
}
