//! Messages for a task's events that do not change its state, such as the OOM kill of a child
//! process.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::cgroup::Cgroup;
use crate::cgroup::oom::OomWatch;
use crate::container::userns::hints;
use crate::process::Process;
use crate::shim::state_files::{ExitNotes, ExitResult, StateDir};

/// Holds the number of OOM kills already reported, so that the next agent does not repeat them.
const REPORTED_FILE: &str = "oom-reported.json";
/// Exists once the warning about the task's start is reported.
const START_REPORTED_FILE: &str = "start-reported.json";
/// Delay between a memory event and the check. The kernel counts a kill after it sends the event,
/// and a task that dies of the kill reports it in its exit status instead.
const SETTLE_DELAY: Duration = Duration::from_secs(1);
/// Minimum time between two messages, because a task keeps only its latest events.
const REPORT_INTERVAL: Duration = Duration::from_mins(1);

/// Sends the messages of one run of a task to `emit`.
pub(crate) struct Notices<'a, F> {
    state_dir: &'a StateDir,
    emit: F,
    reported_oom_kills: AtomicU64,
}

impl<'a, F: Fn(String)> Notices<'a, F> {
    pub(crate) fn new(state_dir: &'a StateDir, emit: F) -> Self {
        let reported = state_dir.read(REPORTED_FILE).unwrap_or(0);
        Self { state_dir, emit, reported_oom_kills: AtomicU64::new(reported) }
    }

    /// Reports a setting that cannot work, once for each run.
    pub(crate) fn start(&self) {
        if let Some(warning) = hints::at_start(self.state_dir)
            && self.state_dir.read::<bool>(START_REPORTED_FILE).is_err()
        {
            (self.emit)(warning);
            // After a failure, the next agent repeats the message.
            drop(self.state_dir.replace(START_REPORTED_FILE, &true));
        }
    }

    /// Reports the OOM kills that `main` survives. Returns when the cgroup cannot be watched.
    pub(crate) async fn watch(&self, cgroup: &Cgroup, main: &Process) {
        while let Ok(watch) = OomWatch::new(cgroup) {
            let is_current = cgroup.oom_kills() <= self.reported_oom_kills.load(Ordering::Relaxed);
            if is_current && watch.changed().await.is_err() {
                return;
            }
            tokio::time::sleep(SETTLE_DELAY).await;
            if main.is_alive() && self.report_oom_kills(cgroup.oom_kills()) {
                tokio::time::sleep(REPORT_INTERVAL).await;
            }
        }
    }

    /// Reports what the shim recorded when the task exited.
    pub(crate) fn finish(&self, exit: &ExitResult) {
        let Ok(ExitNotes { oom_kills, hint }) = self.state_dir.exit_notes() else { return };
        if !exit.oom_killed {
            self.report_oom_kills(oom_kills);
        }
        if let Some(hint) = hint {
            (self.emit)(hint);
        }
    }

    /// Returns whether `total` includes kills that were not reported yet.
    fn report_oom_kills(&self, total: u64) -> bool {
        let before = self.reported_oom_kills.fetch_max(total, Ordering::Relaxed);
        let subject = match total.saturating_sub(before) {
            0 => return false,
            1 => "A process of the task was".to_owned(),
            count => format!("{count} processes of the task were"),
        };
        (self.emit)(format!(
            "{subject} OOM-killed; hint: raise `memory` in the task's `resources`"
        ));
        // After a failure, the next agent repeats the message.
        drop(self.state_dir.replace(REPORTED_FILE, &total));
        true
    }
}
