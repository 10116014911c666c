//! The transitions that only the container of a project has.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::Nanos;

use super::{Action, Lifecycle, State, StepClock, StopReason};
use crate::task::restart::RestartTracker;

impl Lifecycle {
    pub(crate) fn is_preparing(&self) -> bool {
        self.state == State::Preparing
    }

    fn has_no_process(&self) -> bool {
        matches!(
            self.state,
            State::Waiting | State::Preparing | State::Backoff { .. } | State::Dead { .. }
        )
    }

    /// Makes a task without a process dead, without a failure.
    pub(crate) fn park(&mut self) -> Vec<Action> {
        self.reset(State::Dead { failed: false })
    }

    /// Makes a task without a process wait for its release. Any task regains its restart attempts.
    pub(crate) fn revive(&mut self) -> Vec<Action> {
        self.tracker = RestartTracker::default();
        self.reset(State::Waiting)
    }

    fn reset(&mut self, state: State) -> Vec<Action> {
        if !self.has_no_process() {
            return Vec::new();
        }
        (self.state, self.stop_reason, self.signaled_at) = (state, StopReason::None, None);
        vec![Action::Abandon]
    }

    /// Keeps the restart policy from applying to the next exit.
    pub(crate) fn expect_exit(&mut self) {
        self.stop_reason = StopReason::ForGood;
    }

    /// Limits the rest of a stop in progress to `timeout`.
    pub(crate) fn hasten(&mut self, timeout: Nanos, now: StepClock) -> Vec<Action> {
        let State::Stopping { force_at } = &mut self.state else { return Vec::new() };
        *force_at = now.time.plus(timeout).min(*force_at);
        vec![Action::WakeAt(*force_at)]
    }
}
