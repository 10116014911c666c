//! The cluster's time, which is the leader's wall clock, in Unix nanoseconds.
//!
//! Other agents receive it with heartbeats and health probes, so a wrong clock of their own has no
//! effect. Every reading extends a [`Timeline`]. An election of a server with another time is then
//! one more jump. Jumps are detected at the next reading, at the latest at a heartbeat.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;

use crate::clock;
use crate::timeline::Timeline;

/// Difference up to which the host's clock is more exact than a time from the network.
const TOLERANCE_NANOS: u64 = 5_000_000_000;

struct Readings {
    /// The leader's time minus the time since boot, while another agent leads.
    leader_offset: Option<i64>,
    timeline: Option<Timeline>,
}

static READINGS: Mutex<Readings> = Mutex::new(Readings { leader_offset: None, timeline: None });
static JUMPED: Notify = Notify::const_new();

#[derive(Clone, Copy)]
enum Source {
    Unchanged,
    Host,
    Leader(i64),
}

/// Reads the clocks, and passes the timeline and the host's time to `read`.
fn observe<T>(source: Source, read: impl FnOnce(&mut Timeline, i64) -> T) -> T {
    let mut readings = READINGS.lock().unwrap_or_else(PoisonError::into_inner);
    let reference = i64::try_from(clock::boot_time().as_nanos()).unwrap_or_default();
    let host = clock::unix_nanos();
    match source {
        Source::Unchanged => {}
        Source::Host => readings.leader_offset = None,
        Source::Leader(time) => readings.leader_offset = Some(time.max(0) - reference),
    }
    let leader = readings.leader_offset.map(|offset| offset.saturating_add(reference));
    let now = leader.filter(|time| time.abs_diff(host) > TOLERANCE_NANOS).unwrap_or(host);
    let timeline = readings.timeline.get_or_insert_with(|| Timeline::new(reference, now));
    if timeline.observe(reference, now) {
        JUMPED.notify_waiters();
    }
    read(timeline, host)
}

/// Returns the cluster's time. Until the first contact with a leader, that is the host's.
pub fn now() -> i64 {
    observe(Source::Unchanged, |timeline, _| timeline.now())
}

/// Returns the cluster's time minus the host's, or zero if they agree.
pub fn host_offset() -> i64 {
    observe(Source::Unchanged, |timeline, host| timeline.now() - host)
}

/// Adopts a time that the leader has just sent.
pub fn follow(leader_time: i64) {
    observe(Source::Leader(leader_time), |_, _| ());
}

/// Makes the host's clock the cluster's, and returns its history. Only for the leader.
pub fn lead() -> Timeline {
    observe(Source::Host, |timeline, _| timeline.clone())
}

/// Starts a term as the leader. The previous leader may not have shared its last time.
pub fn take_over() {
    observe(Source::Host, |timeline, _| timeline.take_over());
}

/// Returns the history of the cluster's time, on any agent.
pub fn timeline() -> Timeline {
    observe(Source::Unchanged, |timeline, _| timeline.clone())
}

/// Completes at the first jump that is detected after this call.
pub fn jumped() -> impl Future<Output = ()> {
    JUMPED.notified()
}

/// Sleeps towards a time of the calendar. Returns early at a jump, which changes the distance.
pub async fn sleep(duration: Duration) {
    tokio::time::timeout(duration, jumped()).await.unwrap_or_default();
}
