//! Rescheduling of failed allocations: delay and remaining attempts.
//! Pure: no I/O, clock or randomness.

use stead_model::allocation::{ClientStatus, DesiredStatus, RescheduleEvent, RescheduleTracker};
use stead_model::policy::ReschedulePolicy;
use stead_model::{Allocation, Nanos, Timestamp};

/// Reschedule events to retain when attempts are unlimited.
const MAX_TRACKED_EVENTS: usize = 5;

/// Returns the time at which `alloc` should be rescheduled, or `None` if it is not eligible.
pub fn due(alloc: &Allocation) -> Option<Timestamp> {
    let failed_at = ended_at(alloc);
    let is_stopped = alloc.desired_status == DesiredStatus::Stop;
    if is_stopped || alloc.client_status != ClientStatus::Failed || failed_at.is_never() {
        return None;
    }
    due_after(alloc, failed_at)
}

/// Like [`due`], for an allocation that counts as failed at `failed_at`, whatever its status.
pub(crate) fn due_after(alloc: &Allocation, failed_at: Timestamp) -> Option<Timestamp> {
    is_eligible(alloc, policy_of(alloc)?, failed_at).then(|| failed_at.plus(next_delay(alloc)))
}

/// Returns the reschedule policy from the allocation's job version, or `None` if rescheduling is
/// disabled.
pub fn policy_of(alloc: &Allocation) -> Option<&ReschedulePolicy> {
    let policy = alloc.group()?.reschedule_policy.as_ref()?;
    (policy.unlimited || policy.attempts > 0).then_some(policy)
}

/// Returns the time the last task finished, or the allocation's modify time if that is unknown.
pub fn ended_at(alloc: &Allocation) -> Timestamp {
    let last = alloc.task_states.values().map(|state| state.finished_at).max();
    last.filter(|time| !time.is_never()).unwrap_or(alloc.modify_time)
}

fn is_eligible(alloc: &Allocation, policy: &ReschedulePolicy, failed_at: Timestamp) -> bool {
    if policy.unlimited {
        return true;
    }
    let Some(tracker) = &alloc.reschedule_tracker else { return policy.attempts > 0 };
    let within =
        |event: &&RescheduleEvent| failed_at.since(event.reschedule_time) < policy.interval;
    let used = tracker.events.iter().filter(within).count();
    i64::try_from(used).unwrap_or(i64::MAX) < policy.attempts && next_delay(alloc) < policy.interval
}

/// Returns the delay before `alloc` is rescheduled.
pub fn next_delay(alloc: &Allocation) -> Nanos {
    let Some(policy) = alloc.group().and_then(|group| group.reschedule_policy.as_ref()) else {
        return Nanos::ZERO;
    };
    let events = alloc.reschedule_tracker.as_ref().map(|t| t.events.as_slice()).unwrap_or_default();
    delay(policy, events, ended_at(alloc))
}

/// Returns the delay that follows `events`. As in Nomad, a delay that has reached `max_delay`
/// resets if the allocation ran for longer than that.
pub fn delay(policy: &ReschedulePolicy, events: &[RescheduleEvent], failed_at: Timestamp) -> Nanos {
    let Some(last) = events.last() else { return policy.delay };
    let before = events.len().checked_sub(2).and_then(|at| events.get(at));
    let next = match policy.delay_function.as_str() {
        "exponential" => Nanos(last.delay.0.saturating_mul(2)),
        "fibonacci" => match before {
            Some(before) if before.delay == policy.max_delay && last.delay == policy.delay => {
                last.delay
            }
            Some(before) => Nanos(last.delay.0.saturating_add(before.delay.0)),
            None => policy.delay,
        },
        _ => return policy.delay,
    };
    if policy.max_delay.0 <= 0 || next <= policy.max_delay {
        return next;
    }
    let uptime = failed_at.since(last.reschedule_time);
    if uptime > policy.max_delay { policy.delay } else { policy.max_delay }
}

/// Builds the reschedule tracker for the replacement of `alloc`.
pub fn tracker(alloc: &Allocation, now: Timestamp) -> RescheduleTracker {
    let mut events: Vec<RescheduleEvent> =
        alloc.reschedule_tracker.as_ref().map(|t| t.events.clone()).unwrap_or_default();
    match policy_of(alloc) {
        Some(policy) if !policy.unlimited => {
            events.retain(|event| now.since(event.reschedule_time) <= policy.interval);
        }
        Some(_) | None => {
            let surplus = events.len().saturating_sub(MAX_TRACKED_EVENTS - 1);
            events.drain(..surplus);
        }
    }
    events.push(RescheduleEvent {
        reschedule_time: now,
        prev_alloc_id: alloc.id.clone(),
        prev_node_id: alloc.node_id.clone(),
        delay: next_delay(alloc),
    });
    RescheduleTracker { events, last_reschedule: String::new() }
}
