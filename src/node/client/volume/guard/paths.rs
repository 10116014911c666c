//! The host paths with which each task last started.
//!
//! The driver creates a missing source of a bind mount, as Docker does. That is wrong for a path
//! that has held the task's data, and was renamed or deleted. A purge of the job ends the record, so
//! `compose down`, `rm -r data` and `compose up` still reset an app.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use serde::{Deserialize, Serialize};
use stead_model::Index;
use stead_model::bind_mount::bind_mounts;

use super::inspect;
use crate::journal::Journal;
use crate::task::prepare::TaskRef;

/// Kind of the journal records.
const KIND: &str = "task-paths";
/// Beyond this number of records, that of the oldest allocation is removed.
const MAX_RECORDS: usize = 4096;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    job_created: Index,
    alloc_created: Index,
    /// Each path, with the boot ID if a reboot may remove the path.
    paths: BTreeMap<PathBuf, Option<String>>,
}

/// Returns the key of the task's record. The runs of a periodic or parameterized job have none.
fn key(task_ref: TaskRef<'_>) -> Option<String> {
    let TaskRef { alloc, job, task, .. } = task_ref;
    let is_guarded =
        bind_mounts(task.config.as_ref()?).iter().any(|it| it.creates_source || !it.read_only);
    (is_guarded && job.parent_id.is_empty())
        .then(|| format!("{}/{}/{}", alloc.namespace, alloc.name, task.name))
}

/// Whether the task can create or write sources, and has not yet started in its allocation.
pub(super) fn is_first_start(journal: &Journal, task_ref: TaskRef<'_>) -> bool {
    let Some(key) = key(task_ref) else { return false };
    let record: Option<Record> = journal.record(KIND, &key);
    record.is_none_or(|it| it.alloc_created != task_ref.alloc.create_index)
}

/// Returns the paths of all tasks.
pub(super) fn all(journal: &Journal) -> impl Iterator<Item = PathBuf> {
    journal.records::<Record>(KIND).into_values().flat_map(|record| record.paths.into_keys())
}

fn boot_id() -> std::io::Result<String> {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id")
}

fn is_temporary(path: &Path) -> bool {
    ["/tmp", "/var/tmp"].iter().any(|dir| path.starts_with(dir))
        || statfs(path).is_ok_and(|it| it.filesystem_type() == TMPFS_MAGIC)
}

/// Returns the cause and its fix if one of `sources` has disappeared since the task's last start.
pub(super) async fn check(
    journal: &Journal,
    task_ref: TaskRef<'_>,
    sources: &[PathBuf],
) -> Option<String> {
    let record: Option<Record> = journal.record(KIND, &key(task_ref)?);
    let mut paths = record.filter(|it| it.job_created == task_ref.job.create_index)?.paths;
    paths.retain(|path, _| sources.contains(path));
    let is_lost = |(path, boot): &(PathBuf, Option<String>)| {
        matches!(path.try_exists(), Ok(false)) && (boot.is_none() || *boot == boot_id().ok())
    };
    inspect(move || Ok(paths.into_iter().find(is_lost).map(|(path, _)| describe_loss(&path)))).await
}

fn describe_loss(path: &Path) -> String {
    let mut absent = path.ancestors().take_while(|it| !it.exists());
    if let Some((link, target)) = absent.find_map(|it| Some((it, it.read_link().ok()?))) {
        return format!(
            "{} is a symlink to {}, which does not exist; hint: mount its disk, or correct the \
             symlink",
            link.display(),
            target.display()
        );
    }
    format!(
        "{} no longer exists; hint: move it back, run the job or `stead compose up` with the new \
         path, or create the directory to start without the data",
        path.display()
    )
}

/// Records the `sources` of a task that has started.
pub(super) async fn record(journal: &Journal, task_ref: TaskRef<'_>, sources: Vec<PathBuf>) {
    let Some(key) = key(task_ref) else { return };
    let describe = move || {
        let boot = boot_id()?;
        let entry = |path: &PathBuf| (path.clone(), is_temporary(path).then(|| boot.clone()));
        Ok(sources.iter().map(entry).collect::<BTreeMap<_, _>>())
    };
    let record = Record {
        job_created: task_ref.job.create_index,
        alloc_created: task_ref.alloc.create_index,
        paths: inspect(describe).await,
    };
    let before: Option<Record> = journal.record(KIND, &key);
    if before.as_ref() != Some(&record) {
        // The journal retries a failed write by itself.
        drop(journal.note_record(KIND, &key, &record));
    }
    if before.is_none() {
        let all = journal.records::<Record>(KIND);
        let oldest = all.iter().min_by_key(|(_, record)| record.alloc_created);
        if let Some((key, _)) = oldest.filter(|_| all.len() > MAX_RECORDS) {
            drop(journal.remove_record(KIND, key).await);
        }
    }
}
