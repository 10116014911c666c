//! Converts the stored start of a delay to the current clock.
//!
//! A clock that was set back shows some times twice, and a [`Timeline`] then assumes the later one.
//! Such a start is unambiguous while it lies in the future, so its conversion from then is kept.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use stead_model::Timestamp;
use stead_scheduler::reschedule;
use stead_state::State;
use stead_sys::cluster_clock;
use stead_sys::tasks::CancellationToken;
use stead_sys::timeline::{MAX_UNSEEN_ERROR, Timeline};

use crate::{Server, consul};

const SECOND: i64 = 1_000_000_000;
const MAX_STARTS: usize = 65_536;

/// Maps stored times to the cluster's time without its jumps.
struct Starts(BTreeMap<i64, i64>);

static STARTS: Mutex<Starts> = Mutex::new(Starts(BTreeMap::new()));

fn starts() -> MutexGuard<'static, Starts> {
    STARTS.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Starts {
    fn keep(&mut self, timeline: &Timeline, stored: i64, converted: i64) {
        if self.0.len() >= MAX_STARTS {
            self.0.pop_first();
        }
        self.0.insert(stored, converted.saturating_sub(timeline.total_jump()));
    }

    fn corrected(&mut self, timeline: &Timeline, stored: i64) -> i64 {
        if let Some(kept) = self.0.get(&stored) {
            return kept.saturating_add(timeline.total_jump());
        }
        let converted = timeline.corrected(stored);
        // A later event can have the same whole second, and its delay would end early.
        if stored <= timeline.now() || converted == stored || stored % SECOND == 0 {
            return converted;
        }
        // All future times of an unobserved clock convert alike. The event may be a moment old.
        let is_unobserved = converted == timeline.corrected(i64::MAX);
        let converted = if is_unobserved { timeline.now() } else { converted };
        self.keep(timeline, stored, converted);
        converted
    }
}

/// Converts the stored time of a past event. `timeline` must be that of [`cluster_clock`].
pub fn corrected(timeline: &Timeline, time: Timestamp) -> Timestamp {
    Timestamp(starts().corrected(timeline, time.0))
}

/// Converts the end of a delay that began at `start`.
pub(crate) fn deadline(timeline: &Timeline, start: i64, end: i64) -> i64 {
    starts().corrected(timeline, start).saturating_add(end.saturating_sub(start))
}

/// Returns the last renewal and the expiry of each lock.
fn locks(state: &State) -> impl Iterator<Item = (i64, i64)> {
    let locks = state.variables().filter_map(|variable| variable.metadata.lock.as_ref());
    locks.map(|lock| (lock.until.0.saturating_sub(lock.ttl.0), lock.until.0))
}

/// Converts the starts of the delays in `state`, before the clock reaches them again.
fn convert_all(state: &State, timeline: &Timeline) {
    let mut times: Vec<i64> = locks(state).map(|(renewed, _)| renewed).collect();
    let drains = state.nodes().filter_map(|node| node.drain_strategy.as_ref());
    times.extend(drains.map(|it| it.force_deadline.0.saturating_sub(it.deadline.0)));
    times.extend(state.evals().filter(|it| !it.wait_until.is_never()).map(|it| it.create_time.0));
    for alloc in state.allocs() {
        times.extend(alloc.alloc_states.iter().map(|change| change.time.0));
        times.extend([reschedule::ended_at(alloc).0, alloc.modify_time.0]);
    }
    for time in times {
        starts().corrected(timeline, time);
    }
    // Reading the external checks converts the times of their reports.
    drop(consul::external_nodes(state, Timestamp(timeline.now())));
}

/// Starts a term as the leader. The TTLs of locks start again: the previous leader's clock may have
/// been behind without notice, and then a lock that is held appears expired.
pub(crate) fn take_over(state: &State) {
    cluster_clock::take_over();
    let timeline = cluster_clock::lead();
    convert_all(state, &timeline);
    for (renewed, until) in locks(state) {
        if timeline.now().saturating_sub(deadline(&timeline, renewed, until)) < MAX_UNSEEN_ERROR {
            starts().keep(&timeline, renewed, timeline.now());
        }
    }
}

/// Runs on every server, because a follower can lead before a delay ends.
pub(crate) async fn follow_jumps(server: Server, stop: CancellationToken) {
    let mut jumped = std::pin::pin!(cluster_clock::jumped());
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = &mut jumped => jumped.set(cluster_clock::jumped()),
        }
        convert_all(&server.state(), &cluster_clock::timeline());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: i64 = 1_800_000_000 * SECOND;
    const MINUTE: i64 = 60 * SECOND;

    #[test]
    fn a_delay_that_outlasts_a_backward_jump_keeps_its_length() {
        let (mut starts, mut timeline) = (Starts(BTreeMap::new()), Timeline::new(0, START));
        let second = START + 90 * MINUTE;
        timeline.observe(100 * MINUTE, START + 100 * MINUTE);
        assert_eq!(starts.corrected(&timeline, second + 1), second + 1);
        assert!(starts.0.is_empty());
        for minute in 101..300 {
            timeline.observe(minute * MINUTE, START + (minute - 60) * MINUTE);
            starts.corrected(&timeline, second);
            let age = timeline.now() - starts.corrected(&timeline, second + 1);
            assert_eq!(age, (minute - 90) * MINUTE - 1);
        }
        for later in [second, second + 2] {
            assert_eq!(starts.corrected(&timeline, later), later, "an event after the jump");
        }
    }

    #[test]
    fn a_future_time_of_an_unobserved_clock_counts_from_its_first_use() {
        let (mut starts, mut timeline) = (Starts(BTreeMap::new()), Timeline::new(0, START));
        for minute in 5..120 {
            timeline.observe(minute * MINUTE, START + minute * MINUTE);
            assert_eq!(starts.corrected(&timeline, START + 60 * MINUTE + 1), START + 5 * MINUTE);
        }
    }
}
