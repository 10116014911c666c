//! Schedules the orders, renewals and deletions of certificates.
//!
//! ```text
//!            a route needs it          checks pass            issued
//! (nothing) ─────────────────▶ Due ─────────────────▶ Ordering ─────▶ Current ──┐
//!     ▲                        ▲ ▲ backoff ends, or      │ failed       │       │ no route
//!     │                        │ └─ DNS changes ── Waiting ◀┘           │       ▼
//!     │                        └──────── ARI, lifetime or a request ────┘     Unused
//!     └──────────────────────────────── after 30 days ──────────────────────────┘
//! ```
//!
//! At most one action runs per name, so a name's records have one writer. Everything that limits
//! orders is stored. The planner itself only remembers when to repeat a check.
//!
//! Pure: no I/O, clock or randomness.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use stead_routes::acme_settings::{AcmeSettings, ChallengeKind};
use stead_sys::sort::Order as _;

use crate::challenges::{self, Findings};
use crate::explain::OrderError;
use crate::needs::{Inputs, Need, needs};
use crate::stored::{Certificate, Failure, Pending, Progress, Source, Stored};
use crate::{DAY, HOUR, MINUTE, budget};

/// Delays after the first, second, third and later failures.
const BACKOFF: [i64; 4] = [MINUTE, 10 * MINUTE, 100 * MINUTE, DAY];
/// Longest delay after a failure that the CA does not count.
const MAX_HARMLESS_BACKOFF: i64 = 15 * MINUTE;
/// Changed conditions end the backoff only while a name has had fewer orders in the last hour.
const MAX_EARLY_ORDERS: usize = 6;
/// After this many attempts, changed conditions end the backoff only once in three hours. The
/// addresses of a parked domain rotate, and Let's Encrypt pauses a name that keeps failing.
const MAX_EAGER_ATTEMPTS: u32 = 12;
const UNUSED_RETENTION: i64 = 30 * DAY;
const MIN_UNUSED_RETENTION: i64 = HOUR;
const MAX_ACTIONS: usize = 32;
const MAX_CONCURRENT_ORDERS: usize = 8;
/// Delay after a record could not be written.
const WRITE_RETRY: i64 = 5;
/// Bounds of the interval between the checks for a waiting name, which grows with the wait.
const PROBE_INTERVAL: (i64, i64) = (2, 5 * MINUTE);

/// Work on one name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    Save(Progress),
    /// Saves the record, if any, and deletes the operator's request.
    Accept(Option<Progress>),
    /// Deletes the certificate and the progress.
    Remove,
    /// Withdraws a challenge that an earlier leader left behind.
    CleanUp(Pending),
    IssueLocal(Progress),
    /// Fetches the CA's renewal window.
    FetchRenewal(Box<Certificate>, Progress),
    /// Runs the checks before an order.
    Probe,
    Order(Box<Attempt>),
}

/// The result of an action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done,
    Probed(Findings),
    /// The renewal window is to be fetched again at this time.
    FetchAgain(i64),
    WriteFailed,
}

/// One order per challenge, until one succeeds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Attempt {
    /// Already counts this attempt as failed. It is stored first, so that a crash loop backs off.
    pub(crate) progress: Progress,
    pub(crate) challenges: Vec<ChallengeKind>,
    pub(crate) findings: Findings,
    /// The current certificate, if it is from the same CA.
    pub(crate) replaces: Option<Certificate>,
}

impl Attempt {
    /// Returns the record after a certificate was issued.
    pub(crate) fn succeeded(&self, kind: ChallengeKind, new: &Certificate, now: i64) -> Progress {
        let mut progress = Progress { challenge: Some(kind), ..self.issued(now) };
        if new.default_renewal() <= now {
            progress.retry_at = now + DAY;
            let message = "the new certificate is already due for renewal";
            progress.failure = Some(Failure::new(message, "correct the leader's clock"));
        }
        progress
    }

    fn issued(&self, now: i64) -> Progress {
        let first_issued_at = self.progress.first_issued_at.or(Some(now));
        Progress { first_issued_at, ..settled(&self.progress) }
    }

    /// Returns the record after the orders failed with `errors`.
    pub(crate) fn failed(&self, errors: &[(ChallengeKind, OrderError)], now: i64) -> Progress {
        let mut progress = self.progress.clone();
        let mut delay = backoff(progress.attempts, self.replaces.as_ref(), now);
        if errors.iter().all(|(_, error)| error.is_harmless()) {
            delay = delay.min(MAX_HARMLESS_BACKOFF);
        }
        progress.retry_at = now + delay;
        let mut reported = errors.first();
        match errors.last() {
            last @ Some((_, OrderError::Throttled { until, .. })) => {
                (progress.blocked_until, progress.retry_at, reported) = (*until, *until, last);
            }
            Some((_, OrderError::Unreachable(_) | OrderError::Unavailable(_))) => {
                _ = progress.orders.pop();
            }
            Some(_) | None => {}
        }
        progress.failure =
            reported.map(|(kind, error)| error.explain(&progress.name, *kind, &self.findings));
        progress
    }
}

/// Returns `progress` without any trace of a failure.
fn settled(progress: &Progress) -> Progress {
    let cleared = progress.clone();
    Progress { attempts: 0, retry_at: 0, failure: None, is_forced: false, ..cleared }
}

/// Returns the delay after `attempts` failures. Several attempts fit before `current` expires.
fn backoff(attempts: u32, current: Option<&Certificate>, now: i64) -> i64 {
    let delay = BACKOFF[(attempts.saturating_sub(1) as usize).min(BACKOFF.len() - 1)];
    let left = current.map(|certificate| certificate.not_after - now).filter(|left| *left > 0);
    left.map_or(delay, |left| delay.min((left / 4).max(HOUR)))
}

/// The actions to start, and the time of the next step.
#[derive(Debug, Default)]
pub(crate) struct Step {
    pub(crate) actions: Vec<(String, Action)>,
    pub(crate) wake_at: Option<i64>,
}

#[expect(clippy::large_enum_variant, reason = "a return value that is never stored")]
enum Next {
    Act(Action),
    At(i64),
    /// Nothing happens until an input changes or an action finishes.
    Idle,
}

/// The planner's memory of a name.
#[derive(Debug, Default)]
struct Slot {
    paused_until: i64,
    probe_at: i64,
    fetch_at: i64,
    due_since: Option<i64>,
    findings: Option<Findings>,
}

#[derive(Debug, Default)]
pub(crate) struct Planner {
    settings: AcmeSettings,
    slots: BTreeMap<String, Slot>,
    last_step: i64,
    busy: BTreeSet<String>,
    /// The records of the running orders, as they will be after a success.
    ordering: BTreeMap<String, Progress>,
}

impl Planner {
    /// Records the result of the action for `name`. The next inputs must include its writes.
    pub(crate) fn finish(&mut self, name: &str, outcome: Outcome, now: i64) {
        self.busy.remove(name);
        let slot = self.slots.entry(name.to_owned()).or_default();
        if self.ordering.remove(name).is_some() {
            slot.fetch_at = 0;
        }
        match outcome {
            Outcome::Done => {}
            Outcome::Probed(findings) => slot.findings = Some(findings),
            Outcome::FetchAgain(at) => slot.fetch_at = at,
            Outcome::WriteFailed => slot.paused_until = now + WRITE_RETRY,
        }
    }

    pub(crate) fn step(&mut self, inputs: &Inputs, now: i64) -> Step {
        let is_set_back = std::mem::replace(&mut self.last_step, now) > now + MINUTE;
        if is_set_back || self.settings != inputs.settings {
            self.settings.clone_from(&inputs.settings);
            self.slots.clear();
        }
        let (needs, stored) = (needs(inputs, now), &inputs.stored);
        let known = needs.keys().chain(stored.issued.keys()).chain(stored.progress.keys());
        let all: BTreeSet<_> =
            known.chain(stored.pending.keys()).chain(stored.requests.keys()).collect();
        self.slots.retain(|name, _| all.contains(name));
        let expiries = stored.own.values().map(|own| own.0.not_after);
        let mut step = Step { actions: Vec::new(), wake_at: expiries.filter(|at| *at > now).min() };
        // Renewals come first, so that many new names cannot delay them.
        let (issued, new): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|name| stored.issued.contains_key(*name));
        for name in issued.into_iter().chain(new) {
            if self.busy.contains(name) || self.busy.len() >= MAX_ACTIONS {
                continue;
            }
            let mut slot = self.slots.remove(name).unwrap_or_default();
            let next = Decision { planner: self, stored, name, slot: &mut slot, now }
                .next(needs.get(name));
            self.slots.insert(name.clone(), slot);
            match next {
                Next::Act(action) => {
                    if let Action::Order(attempt) = &action {
                        self.ordering.insert(name.clone(), attempt.issued(now));
                    }
                    self.busy.insert(name.clone());
                    step.actions.push((name.clone(), action));
                }
                Next::At(at) => step.wake_at = Some(step.wake_at.map_or(at, |other| other.min(at))),
                Next::Idle => {}
            }
        }
        step
    }
}

/// The decision about one name.
struct Decision<'a> {
    planner: &'a Planner,
    stored: &'a Stored,
    name: &'a String,
    slot: &'a mut Slot,
    now: i64,
}

impl Decision<'_> {
    fn next(&mut self, need: Option<&Need>) -> Next {
        let (stored, name) = (self.stored, self.name);
        if self.slot.paused_until > self.now {
            return Next::At(self.slot.paused_until);
        }
        if let Some(pending) = stored.pending.get(name) {
            return Next::Act(Action::CleanUp(pending.clone()));
        }
        if let Some(request) = stored.requests.get(name) {
            *self.slot = Slot::default();
            let forced = need
                .filter(|_| !request.if_due)
                .map(|need| Progress { is_forced: true, ..settled(&self.progress(need)) });
            return Next::Act(Action::Accept(forced));
        }
        let Some(need) = need else { return self.unused() };
        let progress = self.progress(need);
        if stored.progress.get(name).is_some_and(|it| it.unused_since.is_some()) {
            return Next::Act(Action::Save(progress));
        }
        if self.planner.settings.is_local(name) {
            self.local(need, &progress)
        } else {
            self.acme(need, progress)
        }
    }

    /// Returns the name's record, or a new one if the CA has changed.
    fn progress(&self, need: &Need) -> Progress {
        let directory = self.planner.settings.directory.clone().unwrap_or_default();
        let stored = self.stored.progress.get(self.name).filter(|it| it.directory == directory);
        let mut progress = stored.cloned().unwrap_or_default();
        // A certificate stays charged to its job, and a refused namespace never becomes its owner.
        if progress.first_issued_at.is_none() && need.refusal.is_none() {
            (progress.namespace, progress.job) = (need.namespace.clone(), need.job.clone());
        }
        Progress { name: self.name.clone(), directory, unused_since: None, ..progress }
    }

    fn unused(&mut self) -> Next {
        *self.slot = Slot::default();
        let mut progress = self.stored.progress.get(self.name).cloned().unwrap_or_default();
        let certificate = self.stored.issued.get(self.name);
        if certificate.is_none() && progress.attempts == 0 && progress.orders.is_empty() {
            return Next::Act(Action::Remove);
        }
        let Some(since) = progress.unused_since else {
            (progress.name, progress.unused_since) = (self.name.clone(), Some(self.now));
            return Next::Act(Action::Save(progress));
        };
        let until = match certificate {
            Some(certificate) if certificate.source == Source::Local => since,
            // A wildcard may serve the name now, which an expiring certificate must not shadow.
            Some(certificate) => (since + UNUSED_RETENTION).min(certificate.not_after - HOUR),
            None => (since + DAY).max(progress.blocked_until),
        };
        let until = until.max(since + MIN_UNUSED_RETENTION);
        if until > self.now { Next::At(until) } else { Next::Act(Action::Remove) }
    }

    fn local(&self, need: &Need, progress: &Progress) -> Next {
        let current = self.stored.issued.get(self.name).filter(|it| it.not_before <= self.now);
        match (current.map(Certificate::default_renewal), &need.refusal) {
            (_, Some(refusal)) => wait(progress.clone(), refusal.clone(), Next::Idle),
            (Some(at), None) if at > self.now && !progress.is_forced => Next::At(at),
            _ => Next::Act(Action::IssueLocal(settled(progress))),
        }
    }

    fn acme(&mut self, need: &Need, progress: Progress) -> Next {
        let (stored, now) = (self.stored, self.now);
        let current = stored.issued.get(self.name).filter(|it| it.directory == progress.directory);
        if let Some(current) = current {
            if self.slot.fetch_at <= now && current.not_after > now {
                return Next::Act(Action::FetchRenewal(Box::new(current.clone()), progress));
            }
            let due_at = stored.renewal_time(current);
            if due_at > now && !progress.is_forced {
                self.slot.due_since = None;
                return match progress.failure {
                    Some(_) => Next::Act(Action::Save(settled(&progress))),
                    None => Next::At(due_at.min(self.slot.fetch_at)),
                };
            }
        }
        if let Some(refusal) = &need.refusal {
            return wait(progress, refusal.clone(), Next::Idle);
        }
        if progress.blocked_until > now {
            if progress.failure.is_some() {
                return Next::At(progress.blocked_until);
            }
            let detail = "an earlier order was refused".to_owned();
            let error = OrderError::Throttled { until: progress.blocked_until, detail };
            let failure = error.explain(self.name, ChallengeKind::Http, &Findings::default());
            return wait(progress, failure, Next::Idle);
        }
        if self.planner.ordering.len() >= MAX_CONCURRENT_ORDERS {
            return Next::Idle;
        }
        let Some(findings) = self.slot.findings.take() else {
            let at = self.slot.probe_at;
            return if at > now { Next::At(at) } else { Next::Act(Action::Probe) };
        };
        let waited = now - *self.slot.due_since.get_or_insert(now);
        self.slot.probe_at = now + (waited / 10).clamp(PROBE_INTERVAL.0, PROBE_INTERVAL.1);
        self.order(need, progress, findings, current)
    }

    fn order(
        &mut self,
        need: &Need,
        mut progress: Progress,
        findings: Findings,
        current: Option<&Certificate>,
    ) -> Next {
        let (settings, now) = (&self.planner.settings, self.now);
        // The CA decides about a renewal or a request, in case the DNS check is wrong.
        let trusts_dns = current.is_none() && !(progress.is_forced && progress.attempts == 0);
        let mut challenges = match challenges::usable(need, settings, &findings, trusts_dns) {
            Ok(challenges) => challenges,
            Err(failure) => {
                progress.conditions.clear();
                return wait(progress, failure, Next::At(self.slot.probe_at));
            }
        };
        let conditions = findings.conditions(settings);
        let has_changed = conditions != progress.conditions;
        // A longer wait than any backoff was stored before the clock was set back.
        let longest =
            if progress.attempts == 0 { DAY } else { backoff(progress.attempts, None, now) };
        let is_outdated = has_changed || progress.retry_at > now + longest + MINUTE;
        if progress.retry_at > now && !(is_outdated && may_order_early(&progress, now)) {
            self.slot.probe_at = self.slot.probe_at.min(progress.retry_at);
            return Next::At(self.slot.probe_at);
        }
        let ordering = &self.planner.ordering;
        let idle = self.stored.progress.values().filter(|it| !ordering.contains_key(&it.name));
        let all: Vec<_> = idle.chain(ordering.values()).collect();
        if let Some((until, failure)) = budget::exhausted(&progress, &all, current.is_some(), now) {
            self.slot.probe_at = self.slot.probe_at.min(until);
            return wait(progress, failure, Next::At(self.slot.probe_at));
        }
        challenges.order_by_key(|kind| Some(*kind) != progress.challenge);
        // Let's Encrypt allows five failed validations an hour. The quick retries use one each,
        // which leaves one for the order after the fix.
        if !has_changed && matches!(progress.attempts, 1 | 2) {
            challenges = vec![challenges[(progress.attempts as usize - 1) % challenges.len()]];
        }
        progress.attempts = progress.attempts.saturating_add(1);
        progress.retry_at = now + backoff(progress.attempts, current, now);
        progress.conditions = conditions;
        progress.orders.retain(|at| *at > now - budget::ORDER_WINDOW);
        progress.orders.push(now);
        let attempt = Attempt { progress, challenges, findings, replaces: current.cloned() };
        Next::Act(Action::Order(Box::new(attempt)))
    }
}

/// Returns whether changed conditions may end the backoff.
fn may_order_early(progress: &Progress, now: i64) -> bool {
    let (window, limit) = if progress.attempts < MAX_EAGER_ATTEMPTS {
        (HOUR, MAX_EARLY_ORDERS)
    } else {
        (budget::ORDER_WINDOW, 1)
    };
    progress.orders.iter().filter(|at| **at > now - window).count() < limit
}

/// Stores the reason for a wait if it is new, and otherwise returns `next`.
fn wait(progress: Progress, failure: Failure, next: Next) -> Next {
    if progress.failure.as_ref() == Some(&failure) {
        return next;
    }
    Next::Act(Action::Save(Progress { failure: Some(failure), ..progress }))
}
