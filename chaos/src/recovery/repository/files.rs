//! Finds and harms the files of a pgBackRest repository.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::Context;

use super::fault::{Form, Harm, Part};
use crate::cluster::CLUSTER;
use crate::cluster::topology::GROUP;

const SECTIONS: [&str; 2] = ["backup", "archive"];
const MANIFEST: &str = "backup.manifest";
const DAMAGED_BYTES: usize = 16;

/// The WAL segment or history file whose name begins so.
pub fn archived(contents: &Path, prefix: &str) -> anyhow::Result<PathBuf> {
    let files = below(&stanza(contents, "archive"))?;
    let found = files.into_iter().find(|file| name(file).starts_with(prefix) && is_recovery_file(name(file)));
    found.with_context(|| format!("the repository lacks {prefix}"))
}

/// The history files, and the timelines that have WAL.
pub fn timelines(contents: &Path) -> io::Result<BTreeSet<String>> {
    let mut found = BTreeSet::new();
    for archive in fs::read_dir(stanza(contents, "archive"))? {
        // Beside the directory of each database are the info files.
        for entry in fs::read_dir(archive?.path()).into_iter().flatten() {
            let path = entry?.path();
            if is_history(name(&path)) {
                found.insert(name(&path).to_owned());
            } else if path.is_dir() {
                found.extend(name(&path).get(..8).map(|timeline| format!("WAL of timeline {timeline}")));
            }
        }
    }
    Ok(found)
}

/// The files that a fault harms. pgBackRest reads the copy of a manifest or an info file if it must, so that goes too.
pub fn choose(contents: &Path, part: Part, form: Form) -> anyhow::Result<Vec<PathBuf>> {
    let found = match (part, form) {
        (Part::Backup, _) => {
            let mut files = below(&newest_backup(contents, form)?)?;
            files.retain(|file| !name(file).starts_with(MANIFEST));
            files.into_iter().max_by_key(|file| fs::metadata(file).map_or(0, |found| found.len()))
        }
        (Part::Manifest, _) => Some(newest_backup(contents, form)?.join(MANIFEST)),
        (Part::Wal, Form::Even) => recovery_files(contents, is_segment)?.pop(),
        (Part::Wal, Form::Odd) => {
            let segments = recovery_files(contents, is_segment)?;
            segments.get(segments.len() / 2).cloned()
        }
        (Part::History, _) => recovery_files(contents, is_history)?.pop(),
        (Part::Info, Form::Even) => Some(stanza(contents, "backup").join("backup.info")),
        (Part::Info, Form::Odd) => Some(stanza(contents, "archive").join("archive.info")),
    };
    let file = found.with_context(|| format!("the repository has no file of the kind {part:?}"))?;
    let copy = file.with_file_name(format!("{}.copy", name(&file)));
    Ok(if copy.exists() { vec![file, copy] } else { vec![file] })
}

/// Damage keeps the size and the time of a file, as a failing disk does.
pub fn harm(path: &Path, harm: Harm) -> io::Result<()> {
    if harm == Harm::Missing {
        return fs::remove_file(path);
    }
    let before = fs::metadata(path)?;
    // Most of a history file is comments.
    let offset = if is_history(name(path)) { 0 } else { before.len() / 2 };
    invert(path, offset)?.set_modified(before.modified()?)
}

pub fn invert(path: &Path, offset: u64) -> io::Result<File> {
    let file = File::options().read(true).write(true).open(path)?;
    let mut bytes = [0; DAMAGED_BYTES];
    let count = file.read_at(&mut bytes, offset)?;
    file.write_all_at(&bytes.map(|byte| !byte)[..count], offset)?;
    Ok(file)
}

/// The even form takes the newest full backup, on which the later ones depend.
fn newest_backup(contents: &Path, form: Form) -> anyhow::Result<PathBuf> {
    let manifests = below(&stanza(contents, "backup"))?.into_iter().filter(|file| name(file) == MANIFEST);
    let backups = manifests.filter_map(|file| file.parent().map(Path::to_owned));
    let newest = backups.filter(|dir| form == Form::Odd || name(dir).ends_with('F')).max();
    newest.context("the repository has no complete backup")
}

/// Oldest first.
fn recovery_files(contents: &Path, is_wanted: fn(&str) -> bool) -> io::Result<Vec<PathBuf>> {
    let mut files = below(&stanza(contents, "archive"))?;
    files.retain(|file| is_wanted(name(file)));
    files.sort();
    Ok(files)
}

fn is_recovery_file(name: &str) -> bool {
    is_segment(name) || is_history(name)
}

/// The name of a segment is followed by its checksum. That of an unfinished one ends with `.tmp`.
fn is_segment(name: &str) -> bool {
    name.find('-') == Some(24) && !name.ends_with(".tmp")
}

fn is_history(name: &str) -> bool {
    name.ends_with(".history")
}

pub fn has_stanza(contents: &Path) -> bool {
    SECTIONS.into_iter().all(|section| stanza(contents, section).join(format!("{section}.info")).exists())
}

pub fn remove_stanza(contents: &Path) -> io::Result<()> {
    let directories = SECTIONS.into_iter().map(|section| stanza(contents, section));
    directories.filter(|directory| directory.exists()).try_for_each(fs::remove_dir_all)
}

fn stanza(contents: &Path, section: &str) -> PathBuf {
    contents.join(CLUSTER).join(section).join(GROUP)
}

fn name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

/// All plain files, without following links.
fn below(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            files.extend(below(&entry.path())?);
        } else if entry.file_type()?.is_file() {
            files.push(entry.path());
        }
    }
    Ok(files)
}
