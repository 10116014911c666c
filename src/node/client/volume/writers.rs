//! Keeps a symlink that one task has created from redirecting the mounts of any task.
//!
//! The journal records the periods in which tasks could write each host directory. A symlink from
//! such a period may not lead out of that directory. Any other symlink is the operator's. The
//! evidence is its change time, which no task can set.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use serde::{Deserialize, Serialize};
use stead_driver::{HostMount, HostSource, Plan, TaskContext};
use stead_model::{AllocId, Allocation};
use stead_sys::clock::unix_nanos;
use stead_sys::sort::Order as _;
use stead_sys::tasks::blocking;

use crate::ClientEndpoint;
use crate::context::ClientContext;
use crate::journal::Journal;

/// Kind of the journal records, whose keys are the real paths of directories.
const KIND: &str = "path-writers";
/// The file of [`note_restored`], in the state directory.
const RESTORED_FILE: &str = "restored-writable.json";
/// Beyond this number of records, the one that has been unused for longest is removed.
const MAX_RECORDS: usize = 4096;
/// Beyond this number of periods, the oldest two are joined.
const MAX_PERIODS: usize = 8;
const MAX_ACCEPTED_LINKS: usize = 256;
const SECOND_NANOS: i64 = 1_000_000_000;
/// File times lag behind the clock by up to one tick of the kernel.
const TICK_NANOS: i64 = SECOND_NANOS / 100;
/// The system changes the symlinks in these, and a task that can write one controls the host anyway.
const SYSTEM_DIRS: [&str; 5] = ["/", "/etc", "/run", "/usr", "/var"];

/// Serializes the changes to records. Never held across I/O.
static EDITS: Mutex<()> = Mutex::new(());

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    /// The start and the end in Unix nanoseconds, oldest first.
    periods: Vec<(i64, i64)>,
    /// The allocations that keep the last period open.
    allocs: BTreeSet<AllocId>,
    /// The job that was last given the directory.
    job: String,
    /// The operator's symlinks that mounts have used, with their targets. They stay valid after a
    /// `chown -R` or a restore.
    accepted: BTreeMap<PathBuf, PathBuf>,
}

impl Record {
    fn open(&mut self, alloc: AllocId, now: i64) {
        if self.allocs.is_empty() {
            self.periods.push((now - TICK_NANOS, i64::MAX));
        }
        if self.periods.len() > MAX_PERIODS {
            self.periods[0].1 = self.periods.remove(1).1;
        }
        self.allocs.insert(alloc);
    }

    fn close(&mut self, alloc: &AllocId, now: i64) {
        if self.allocs.remove(alloc)
            && self.allocs.is_empty()
            && let Some((_, end)) = self.periods.last_mut()
        {
            *end = now;
        }
    }

    /// Whether a task can have created a symlink with these times. They differ in a restored copy,
    /// whose original can be from any earlier period.
    fn covers(&self, changed: i64, modified: i64) -> bool {
        let is_copy = changed.abs_diff(modified) > SECOND_NANOS.unsigned_abs();
        self.periods.iter().any(|(start, end)| *start <= changed && (is_copy || changed <= *end))
    }

    fn suspects(&self, link: &Path, target: &Path) -> bool {
        let nanos = |secs: i64, part| secs.saturating_mul(SECOND_NANOS).saturating_add(part);
        let is_operators = |it: std::fs::Metadata| {
            it.is_symlink()
                && !self
                    .covers(nanos(it.ctime(), it.ctime_nsec()), nanos(it.mtime(), it.mtime_nsec()))
        };
        self.accepted.get(link).is_none_or(|accepted| accepted != target)
            && !link.symlink_metadata().is_ok_and(is_operators)
    }
}

/// The node's record of the directories that tasks can write, or could. Cheap to clone.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Writers(Journal);

impl Writers {
    /// Returns the directory that `path` leaves through a symlink that a task can have created.
    /// Blocks.
    pub fn escaped_by(&self, path: &Path) -> Option<PathBuf> {
        self.escape(&HostSource::resolve(path)).map(|(dir, _)| dir.to_owned())
    }

    /// Returns the real path of a mount's source, or fails as the mount would. Blocks.
    #[doc(hidden)]
    pub fn resolve(&self, path: &Path) -> std::io::Result<PathBuf> {
        let source = HostSource::resolve(path);
        let error = self.escape(&source).map(|(_, error)| std::io::Error::other(error));
        error.map_or(Ok(source.real), Err)
    }

    /// Returns the real path of each directory that tasks have had, with the job that had it last.
    #[doc(hidden)]
    pub fn directories(&self) -> Vec<(PathBuf, String)> {
        self.0
            .records::<Record>(KIND)
            .into_iter()
            .filter(|it| !it.1.periods.is_empty())
            .map(|(dir, it)| (dir.into(), it.job))
            .collect()
    }

    /// Like [`Self::escaped_by`], with the error for a mount.
    fn escape<'a>(&self, source: &'a HostSource) -> Option<(&'a Path, String)> {
        source.exits().find_map(|(dir, link, target)| {
            let Record { job, .. } = self.read(dir).filter(|it| it.suspects(link, target))?;
            let writer = if job.is_empty() { "a job".to_owned() } else { format!("job {job:?}") };
            let error = format!(
                "the symlink {} leads out of {}, and may have been created by {writer}; hint: if \
                 it is yours, mount {} instead; otherwise delete it",
                link.display(),
                dir.display(),
                source.real.display()
            );
            Some((dir, error))
        })
    }

    /// Records that the `real` directory receives data that tasks have written on another host.
    pub fn import(&self, real: &Path) {
        self.edit(real, |record| {
            let end = if record.allocs.is_empty() { unix_nanos() } else { i64::MAX };
            record.periods = vec![(0, end)];
        });
    }

    /// Returns the real path of a mount's source. Blocks.
    fn accept(&self, path: &Path) -> Result<PathBuf, String> {
        let source = HostSource::resolve(path);
        if let Some((_, error)) = self.escape(&source) {
            return Err(error);
        }
        for (dir, link, target) in source.exits().filter(|(dir, ..)| !is_system(dir)) {
            self.edit(dir, |record| {
                if record.accepted.len() < MAX_ACCEPTED_LINKS {
                    record.accepted.insert(link.to_owned(), target.to_owned());
                }
            });
        }
        Ok(source.real)
    }

    fn read(&self, dir: &Path) -> Option<Record> {
        self.0.record(KIND, &dir.to_string_lossy())
    }

    fn edit(&self, dir: &Path, change: impl FnOnce(&mut Record)) {
        let _turn = EDITS.lock().unwrap_or_else(PoisonError::into_inner);
        let before = self.read(dir).unwrap_or_default();
        let mut record = before.clone();
        change(&mut record);
        if record != before {
            // The task's start commits it, and the journal retries a failed write by itself.
            drop(self.0.note_record(KIND, &dir.to_string_lossy(), &record));
        }
    }
}

impl ClientEndpoint {
    /// Returns the record of the directories that tasks can write.
    pub fn writers(&self) -> Writers {
        Writers(self.client.journal.clone())
    }
}

/// Leaves the restored `paths` that tasks have written for the first agent of a rebuilt node. Blocks.
pub fn note_restored(state_dir: &Path, paths: &[PathBuf]) -> std::io::Result<()> {
    let real: Vec<_> = paths.iter().map(|path| HostSource::resolve(path).real).collect();
    stead_sys::fs::write_atomic(&state_dir.join(RESTORED_FILE), &serde_json::to_vec(&real)?, 0o600)
}

/// Records the paths of [`note_restored`].
pub(super) fn record_restored(client: &ClientContext) {
    let file = client.settings.state_dir.join(RESTORED_FILE);
    let Ok(json) = std::fs::read(&file) else { return };
    for path in stead_sys::json::from_slice::<Vec<PathBuf>>(&json).unwrap_or_default() {
        Writers(client.journal.clone()).import(&path);
    }
    // Otherwise the next agent records them again.
    drop(std::fs::remove_file(file));
}

fn is_system(dir: &Path) -> bool {
    SYSTEM_DIRS.iter().any(|it| dir == Path::new(it))
        || dir.starts_with("/sys")
        || (dir.starts_with("/dev") && !dir.starts_with("/dev/shm"))
}

/// Checks the host paths that a task is about to mount. Its start reports a refused one.
pub(crate) async fn confine(
    client: &ClientContext,
    alloc: &Allocation,
    plan: &mut Plan,
    context: &TaskContext,
) {
    for (source, real) in record(client, alloc, plan.host_mounts(context), false).await {
        plan.set_real_source(source, real);
    }
}

/// Records that `alloc` has these mounts, unless one of them keeps its task from starting.
/// Returns the real path or the error of each source.
pub(crate) async fn record(
    client: &ClientContext,
    alloc: &Allocation,
    mounts: Vec<HostMount>,
    is_running: bool,
) -> Vec<(PathBuf, Result<PathBuf, String>)> {
    let (writers, mut results, mut written) =
        (Writers(client.journal.clone()), Vec::new(), Vec::new());
    for HostMount { source, read_only, .. } in mounts {
        let (own, path) = (writers.clone(), source.clone());
        let inspect = move || {
            let real = own.accept(&path).map_err(std::io::Error::other)?;
            Ok::<_, std::io::Error>((real.is_dir() || !real.exists(), real))
        };
        let found = blocking(inspect).await;
        if let Ok((true, real)) = &found
            && !(read_only || is_system(real) || source.starts_with(&client.settings.state_dir))
        {
            written.push(real.clone());
        }
        if let Ok((_, real)) = &found
            && !(read_only || is_system(real) || source.starts_with(&client.settings.state_dir))
        {
            crate::exposure::note_share(client, &source, real.clone()).await;
        }
        results.push((source, found.map(|(_, real)| real).map_err(|error| error.to_string())));
    }
    if is_running || results.iter().all(|(_, real)| real.is_ok()) {
        for dir in written {
            writers.edit(&dir, |record| {
                record.open(alloc.id.clone(), unix_nanos());
                alloc.job_id.as_str().clone_into(&mut record.job);
            });
        }
    }
    results
}

/// Returns the directories outside the state directory that allocations can write now.
pub(crate) fn in_use(
    client: &ClientContext,
) -> impl Iterator<Item = (PathBuf, BTreeSet<AllocId>)> + use<> {
    client.journal.records::<Record>(KIND).into_iter().map(|(dir, it)| (dir.into(), it.allocs))
}

/// Ends the periods of an allocation without processes. Idempotent.
pub(crate) async fn release(client: &ClientContext, alloc: &AllocId) {
    let (writers, all) = (Writers(client.journal.clone()), client.journal.records::<Record>(KIND));
    for (dir, _) in all.iter().filter(|(_, record)| record.allocs.contains(alloc)) {
        writers.edit(Path::new(dir), |record| record.close(alloc, unix_nanos()));
    }
    let mut unused: Vec<_> = all.iter().filter(|(_, record)| record.allocs.is_empty()).collect();
    unused.order_by_key(|(_, record)| record.periods.last().map(|period| period.1));
    unused.truncate(all.len().saturating_sub(MAX_RECORDS));
    for (dir, _) in unused {
        // The journal retries a failed write by itself.
        drop(client.journal.remove_record(KIND, dir).await);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn every_time_with_a_writer_stays_covered(
            steps in prop::collection::vec(("[ab]", any::<bool>()), 1..120),
        ) {
            let (mut record, mut written, mut now) = (Record::default(), Vec::new(), 0);
            for (alloc, starts) in steps {
                now += 10 * SECOND_NANOS;
                let alloc = AllocId::from(alloc.as_str());
                if starts { record.open(alloc, now) } else { record.close(&alloc, now) }
                prop_assert_eq!(record.covers(now + 1, now + 1), !record.allocs.is_empty());
                written.extend((!record.allocs.is_empty()).then_some(now + 1));
            }
            prop_assert!(!record.covers(0, 0) && record.periods.len() <= MAX_PERIODS);
            for time in written {
                prop_assert!(record.covers(time, time) && record.covers(2 * now, time));
            }
        }
    }
}
