//! The definitions of a crash, a crash loop and a full disk. The CLI, the web UI and alerts all use
//! them.
//!
//! Pure: no I/O, clock or randomness.

use crate::{Nanos, TaskEvent};

/// Time for which a failure counts, in seconds.
pub const CRASH_WINDOW_SECS: i64 = 600;
/// Number of failures of one task within the window that make a crash loop.
const CRASHES: usize = 3;
/// Time for which new code must run without a restart to count as working.
pub const STEADY_TIME: Nanos = Nanos::from_secs(5);
/// Time for which new code may keep crashing while another service starts, such as its database.
const PEER_TIME: Nanos = Nanos::from_secs(30);
/// Use in percent from which a disk is nearly full.
pub const FULL_PERCENT: u64 = 90;
/// A large disk with this much free space for each missing percent is not nearly full.
const AMPLE_BYTES_PER_PERCENT: u64 = 5 << 30;

/// A task event, as it is stored or as the API returns it.
pub trait Event {
    fn kind(&self) -> &str;
    fn detail(&self, key: &str) -> Option<&str>;
}

impl Event for TaskEvent {
    fn kind(&self) -> &str {
        &self.kind
    }

    fn detail(&self, key: &str) -> Option<&str> {
        self.details.get(key).map(String::as_str)
    }
}

/// Returns whether the event at `position` is an exit that was not requested, and that either has
/// an error code or ends a task that must keep running.
pub fn is_crash<E: Event>(events: &[E], position: usize, exit_code: i64) -> bool {
    let Some((earlier, [exit, later @ ..])) = events.split_at_checked(position) else {
        return false;
    };
    let mut run = earlier.iter().rev().map(E::kind).take_while(|kind| *kind != "Started");
    let is_request =
        |kind: &str| matches!(kind, "Restart Signaled" | "Killing" | "Waiting for shutdown delay");
    if exit.kind() != "Terminated" || run.any(is_request) {
        return false;
    }
    // Only the last events are kept, so the request may be gone. Its consequence still shows it.
    match later.first().map(|next| (next.kind(), next.detail("restart_reason"))) {
        Some(("Killed", _) | ("Restarting", Some(""))) => false,
        Some(("Restarting" | "Not Restarting", _)) => true,
        _ => exit_code != 0,
    }
}

/// Returns whether a task with this many recent `failures`, and `restarts` in all, is in a crash
/// loop. The retained events can hold as few as two failures.
pub fn is_crash_loop(failures: usize, restarts: u64) -> bool {
    failures >= CRASHES || (failures > 1 && restarts >= CRASHES as u64)
}

/// Returns whether new code has failed, although its restart policy would retry for ever.
/// `failing` is the time since the first of its `restarts`.
pub fn keeps_crashing(restarts: u64, failing: Nanos, may_await_peer: bool) -> bool {
    restarts >= CRASHES as u64 && failing >= if may_await_peer { PEER_TIME } else { STEADY_TIME }
}

/// Returns the used share in whole percent.
pub fn percent_used(used: u64, free: u64) -> u64 {
    used.saturating_mul(100).checked_div(used.saturating_add(free)).unwrap_or_default()
}

/// Returns whether a disk with these bytes has reached `percent`, which is usually [`FULL_PERCENT`].
pub fn is_disk_full(used: u64, free: u64, percent: u64) -> bool {
    percent_used(used, free) >= percent
        && free < 100_u64.saturating_sub(percent) * AMPLE_BYTES_PER_PERCENT
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A type, optionally followed by `=` and the reason of a restart.
    impl Event for &str {
        fn kind(&self) -> &str {
            self.split('=').next().unwrap()
        }

        fn detail(&self, _: &str) -> Option<&str> {
            self.split('=').nth(1)
        }
    }

    fn crashes(events: &[&str], code: i64) -> usize {
        (0..=events.len()).filter(|position| is_crash(events, *position, code)).count()
    }

    #[test]
    fn no_part_of_a_history_of_requests_has_a_crash() {
        let delay = "Waiting for shutdown delay";
        let restart =
            ["Restart Signaled", delay, "Template", "Terminated", "Restarting=", "Started"];
        let stop = ["Killing", "Task hook failed", "Terminated", "Killed", "Started"];
        let history = [&restart[..], &stop[..], &restart[..], &restart[..], &stop[..]].concat();
        for end in 0..=history.len() {
            let kept = &history[end.saturating_sub(10)..end];
            assert_eq!(crashes(kept, 143), 0, "{kept:?}");
        }
    }

    #[test]
    fn a_request_does_not_hide_the_crash_of_the_next_run() {
        let events = ["Restart Signaled", "Terminated", "Restarting=", "Started", "Terminated"];
        assert_eq!((crashes(&events, 1), crashes(&events, 0)), (1, 0));
        assert_eq!(crashes(&["Terminated", "Restarting=Restart within policy"], 0), 1);
    }
}
