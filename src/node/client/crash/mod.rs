//! Sets aside jobs that crash the client, so that they do not crash it again.
//!
//! | Crash | Evidence | Set aside |
//! |---|---|---|
//! | Panic | Caught in the process | Immediately |
//! | Stack overflow, failed allocation | `crashes`, written by a signal handler | At the next start |
//! | OOM kill during a render | `rendering`, and the kernel's count of OOM kills | After two in a row |
//!
//! SIGKILL and a power loss leave none of this evidence, so they never blame a job.
//!
//! A crash during a render disables the templates of that task in that job version: a running task
//! keeps its files, and a starting task fails. Any other crash of a runner fails the allocation
//! (see [`set_aside`]), and later allocations of that job version fail without running. The
//! verdicts are stored in `set-aside.json`. All three files are in the state directory.

mod in_flight;
mod record;
pub(crate) mod set_aside;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use stead_image::Digest;
use stead_model::{AllocId, Allocation, TaskGroup};
use stead_sys::crash::{CrashLog, Scope};
use stead_sys::fs::write_atomic;
use tokio::sync::Notify;

use self::in_flight::InFlight;
use self::record::{Evidence, Record};

const HINT: &str = "hint: run a new version of the job to try again, and report this as a bug";

/// The crash history of this node.
#[derive(Debug)]
pub(crate) struct Crashes {
    path: PathBuf,
    log: Option<CrashLog>,
    in_flight: InFlight,
    record: Mutex<Record>,
    /// Held while a suspect renders, so that the next crash has only one possible cause.
    probation: Mutex<()>,
}

impl Crashes {
    /// Loads the history and adds the previous agent's crash, if any. An error disables only the
    /// part that failed, because the agent must also start on a full disk.
    pub(crate) fn open(state_dir: &Path) -> Self {
        let [path, log_path, in_flight_path] =
            ["set-aside.json", "crashes", "rendering"].map(|name| state_dir.join(name));
        let stored = std::fs::read(&path).unwrap_or_default();
        let stored: Record = stead_sys::json::from_slice(&stored).unwrap_or_default();
        let stored = stored.for_version(env!("CARGO_PKG_VERSION"));
        let aborted = std::fs::read_to_string(&log_path).unwrap_or_default();
        let aborted = aborted.lines().map(str::to_owned).collect();
        let (rendering, was_oom_killed) = in_flight::left_behind(&in_flight_path);
        let record = stored.clone().after(&Evidence { aborted, rendering, was_oom_killed });
        let log = CrashLog::open(&log_path)
            .inspect_err(|error| tracing::warn!(%error, "failed to open the crash log"))
            .ok();
        // Keep the evidence for the next agent unless the verdict is stored.
        if (record == stored || save(&path, &record))
            && let Some(Err(error)) = log.as_ref().map(CrashLog::clear)
        {
            tracing::warn!(%error, "failed to clear the crash log");
        }
        let in_flight = InFlight::open(&in_flight_path);
        Self { path, log, in_flight, record: Mutex::new(record), probation: Mutex::default() }
    }

    /// Creates the scope for the runners of an allocation. `owner` is notified if one panics.
    pub(crate) fn scope(&self, alloc: &AllocId, owner: &Arc<Notify>) -> Scope {
        Scope::new(self.log.clone(), &alloc_label(alloc), Arc::clone(owner))
    }

    /// Records that a runner of `alloc` panicked. The job is blamed only for a second panic, so
    /// that a replacement can recover from a transient one. Returns `false` if the allocation was
    /// already set aside, so that another attempt would not help.
    pub(crate) fn note_panic(&self, alloc: &Allocation, message: &str) -> bool {
        if set_aside::is_stripped(alloc) {
            tracing::error!(alloc = %alloc.id, panic = message, "failed to set the allocation aside");
            return false;
        }
        let cause = format!("panic: {message}");
        let first = format!("panic:{}", version_digest(alloc));
        self.update(|record| {
            if record.cause(&first).is_some() {
                record.set_aside(&job_label(alloc), &cause);
            }
            record.set_aside(&first, &cause);
            record.set_aside(&alloc_label(&alloc.id), &cause);
        });
        true
    }

    /// Returns the error to fail `alloc` with, if it is set aside. An allocation that is already on
    /// the node is not blamed for the crash of another.
    pub(crate) fn verdict(&self, alloc: &Allocation, is_new: bool) -> Option<String> {
        if self.lock().is_empty() || set_aside::is_stripped(alloc) {
            return None;
        }
        let (own, job) = (alloc_label(&alloc.id), job_label(alloc));
        let cause = self.update(|record| match record.cause(&own).map(str::to_owned) {
            Some(cause) if cause == record::ABORTED => {
                record.set_aside(&job, &cause);
                Some(cause)
            }
            Some(cause) => Some(cause),
            None => record.cause(&job).filter(|_| is_new).map(str::to_owned),
        })?;
        Some(format!(
            "Set aside: this job version crashed its runner on this node ({cause}); {HINT}"
        ))
    }

    /// Runs a render of the templates of `task`, unless they are set aside. May block.
    pub(crate) fn render<T>(
        &self,
        alloc: &Allocation,
        task: &str,
        render: impl FnOnce() -> T,
    ) -> Result<T, String> {
        let digest = Digest::of(format!("{}/{task}", version_digest(alloc)).as_bytes());
        let label = format!("render:{}", digest.hex());
        let error =
            |cause: &str| format!("set aside: rendering crashed on this node ({cause}); {HINT}");
        let record = self.lock();
        if let Some(cause) = record.cause(&label) {
            return Err(error(cause));
        }
        let is_suspect = record.is_suspect(&label);
        drop(record);
        let _alone =
            is_suspect.then(|| self.probation.lock().unwrap_or_else(PoisonError::into_inner));
        let scope = Scope::new(self.log.clone(), &label, Arc::default());
        self.in_flight.during(&label, || scope.catch(render)).map_err(|message| {
            let cause = format!("panic: {message}");
            self.update(|record| record.set_aside(&label, &cause));
            error(&cause)
        })
    }

    fn lock(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies `change`, and stores the record if it differs.
    fn update<T>(&self, change: impl FnOnce(&mut Record) -> T) -> T {
        let mut record = self.lock();
        let before = record.clone();
        let result = change(&mut record);
        if *record != before {
            save(&self.path, &record);
        }
        result
    }
}

/// Stores the record. Returns whether that succeeded.
fn save(path: &Path, record: &Record) -> bool {
    let json = serde_json::to_vec(record).map_err(std::io::Error::other);
    json.and_then(|json| write_atomic(path, &json, 0o600))
        .inspect_err(|error| tracing::warn!(%error, "failed to store the jobs that are set aside"))
        .is_ok()
}

fn alloc_label(id: &AllocId) -> String {
    format!("alloc:{id}")
}

fn job_label(alloc: &Allocation) -> String {
    format!("job:{}", version_digest(alloc))
}

/// Identifies the allocation's group in its job version. Each launch of a periodic job is a new
/// job, so launches are identified by their parent and the content of the group.
fn version_digest(alloc: &Allocation) -> String {
    let Some(job) = &alloc.job else { return String::new() };
    let identity = if job.parent_id.is_empty() || job.dispatched {
        serde_json::to_vec(&(
            &job.namespace,
            &job.id,
            job.create_index,
            job.version,
            &alloc.task_group,
        ))
    } else {
        let group: Option<&TaskGroup> = alloc.group();
        serde_json::to_vec(&(&job.namespace, &job.parent_id, group))
    };
    Digest::of(&identity.unwrap_or_default()).hex()
}

#[cfg(test)]
mod tests {
    use stead_model::Job;

    use super::*;

    fn alloc(id: &str, version: u64) -> Allocation {
        let job = Job { id: "web".to_owned(), name: "web".to_owned(), version, ..Job::default() };
        Allocation { id: id.into(), job: Some(Arc::new(job)), ..Allocation::default() }
    }

    #[test]
    fn render_that_panics_is_not_repeated_until_the_job_changes() {
        let dir = tempfile::tempdir().unwrap();
        let panicked =
            Crashes::open(dir.path()).render::<()>(&alloc("a", 0), "t", || panic!("bug"));
        assert!(panicked.unwrap_err().contains("panic: bug"));
        let restarted = Crashes::open(dir.path());
        assert!(restarted.render(&alloc("b", 0), "t", || ()).unwrap_err().contains("panic: bug"));
        assert_eq!(restarted.render(&alloc("b", 0), "other", || 1), Ok(1));
        assert_eq!(restarted.render(&alloc("b", 1), "t", || 1), Ok(1));
    }

    #[test]
    fn abort_sets_aside_the_allocation_and_its_replacements() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("crashes"), "alloc:a\n").unwrap();
        assert!(Crashes::open(dir.path()).verdict(&alloc("a", 0), false).is_some());
        let restarted = Crashes::open(dir.path());
        assert!(restarted.verdict(&alloc("replacement", 0), true).is_some());
        assert_eq!(restarted.verdict(&alloc("running", 0), false), None);
        assert_eq!(restarted.verdict(&alloc("updated", 1), true), None);
    }

    #[test]
    fn job_is_blamed_for_the_second_panic() {
        let dir = tempfile::tempdir().unwrap();
        let crashes = Crashes::open(dir.path());
        crashes.note_panic(&alloc("a", 0), "bug");
        assert!(crashes.verdict(&alloc("a", 0), false).is_some());
        assert_eq!(crashes.verdict(&alloc("b", 0), true), None);
        crashes.note_panic(&alloc("b", 0), "bug");
        assert!(crashes.verdict(&alloc("c", 0), true).is_some());
    }
}
