//! The record of problems and deliveries. It decides which alerts are sent, and when.
//!
//! ```text
//!          found             grace passed            no longer found
//! (none) ─────────▶ pending ──────────────▶ firing ──────────────────▶ resolved ──1 h──▶ (none)
//!                            sends an alert  ▲  │     sends a notice    ▲  │
//!                                     found  │  ▼ if it has returned    │  │ found again:
//!                                           clearing ─────30 min────────┘  ▼ firing, with an alert
//! ```
//!
//! A firing problem is sent again when it gets a title that it has not had, and after each week.
//!
//! A problem that flaps therefore sends four messages, however often it returns. Alerts and notices
//! are appended to one log, in which each channel has a position (`outbox`). The ledger always fits
//! one variable, so a new leader continues exactly where the last write ended.
//!
//! Pure: no I/O, clock or randomness.

mod jumps;
mod outbox;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use stead_sys::sort::CollectMap as _;
use stead_sys::timeline::Timeline;
use stead_view::AlertEntry;

pub use self::outbox::Batch;
use self::outbox::Outbox;
use crate::event::{Alert, Event, Severity, line};

/// Time after a recovery in which a return of the problem counts as flapping.
const FLAP_WINDOW: i64 = 3_600;
/// Time for which a flapping problem must be absent before it is resolved.
const FLAP_HOLD: i64 = 1_800;
/// Number of times in a row that a node can be absent, as for reboots, before that counts as flapping.
const FREE_ABSENCES: u64 = 5;
/// Time after which an open problem is sent again.
const REMINDER_INTERVAL: i64 = 7 * 86_400;
/// Titles of one problem that are sent. Later ones wait for its reminder.
const MAX_CAUSES: usize = 6;
/// Longest time for which a job is muted, and for which an ended mute is remembered.
const MUTE_LIMIT: i64 = 86_400;
/// Allowance for the clock of a node that reported a failure just before a mute ended.
const CLOCK_SKEW: i64 = 2;
const MAX_MUTES: usize = 16;
const MAX_ID_BYTES: usize = 200;
/// Space for problems in the encoded ledger, which may have 64 KiB.
const MAX_PROBLEM_BYTES: usize = 24 << 10;
/// Additional space that only critical problems use.
const CRITICAL_BYTES: usize = 4 << 10;
const MAX_LOG_BYTES: usize = 20 << 10;
/// Upper bound of the encoded fields around an alert.
const OVERHEAD_BYTES: usize = 240;

stead_sys::text_enum! {
    /// The role of an entry in the log.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "lowercase")]
    pub enum Phase {
        /// A problem began.
        Firing = "firing",
        /// A problem ended.
        Resolved = "resolved",
        /// A single event, which has no end.
        Notice = "notice",
    }
    /// Returns the name in messages.
    pub fn name;
}

/// An alert or a recovery notice in the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub(crate) alert: Alert,
    pub(crate) phase: Phase,
    pub(crate) time: i64,
    /// Time of the first occurrence.
    pub(crate) since: i64,
    pub(crate) count: u64,
    /// Identifies a single event.
    id: String,
}

impl Entry {
    pub(crate) fn new(alert: Alert, phase: Phase, now: i64) -> Self {
        Self { alert, phase, time: now, since: now, count: 1, id: String::new() }
    }
}

/// A problem that exists now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The description.
    pub alert: Alert,
    /// Seconds for which the problem must last before it is reported.
    pub grace: i64,
}

impl From<Alert> for Finding {
    fn from(alert: Alert) -> Self {
        Self { alert, grace: 0 }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Status {
    Firing,
    /// Absent since this time, but not yet resolved.
    Clearing(i64),
    Resolved(i64),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Problem {
    alert: Alert,
    status: Status,
    since: i64,
    count: u64,
    /// Time of the last message, or 0 if that was at `since`.
    #[serde(default)]
    sent: i64,
    /// The [`cause`] of each earlier title.
    #[serde(default)]
    causes: Vec<u16>,
}

impl Problem {
    fn is(&self, event: Event, subject: &str) -> bool {
        self.alert.event == event && self.alert.subject == subject
    }

    /// Returns the time for which it must be absent before it is resolved.
    fn hold(&self) -> i64 {
        let is_absence =
            self.alert.event == Event::NodeLost && self.alert.subject.starts_with("node ");
        if self.count == 1 || (is_absence && self.count <= FREE_ABSENCES) { 0 } else { FLAP_HOLD }
    }

    fn entry(&self, phase: Phase, now: i64) -> Entry {
        Entry { since: self.since, count: self.count, ..Entry::new(self.alert.clone(), phase, now) }
    }
}

/// The problems, the log and the channels' positions in it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Ledger {
    problems: Vec<Problem>,
    log: VecDeque<Entry>,
    /// Number of entries that were removed from the front of the log.
    trimmed: u64,
    outboxes: BTreeMap<String, Outbox>,
    /// The time until which failures are ignored, by the subject of the job.
    mutes: BTreeMap<String, i64>,
    /// Time of the newest rollback of a deployment that was reported, in nanoseconds.
    pub(crate) last_rollback_ns: i64,
    /// Time of the newest exit of a service that was reported, in nanoseconds.
    pub(crate) last_exit_ns: i64,
    /// The start of each finding that is within its grace. A new leader starts these again.
    #[serde(skip)]
    pending: BTreeMap<(Event, String), i64>,
    /// The history of the clock, as of the last edit.
    #[serde(skip)]
    timeline: Option<Timeline>,
}

impl Ledger {
    /// Reports a problem, unless it is active with this cause. A problem that does not fit the
    /// ledger is ignored; detection finds it again when others have ended.
    pub fn raise(&mut self, alert: Alert, now: i64) {
        let known = self.problems.iter().position(|it| it.is(alert.event, &alert.subject));
        let (since, count) = match known.map(|position| &mut self.problems[position]) {
            Some(problem @ Problem { status: Status::Firing | Status::Clearing(_), .. }) => {
                problem.count += u64::from(problem.status != Status::Firing);
                problem.status = Status::Firing;
                return self.change_cause(alert, now);
            }
            Some(problem) => (problem.since, problem.count + 1),
            None => (now, 1),
        };
        self.problems.retain(|it| !it.is(alert.event, &alert.subject));
        if self.make_space(&alert) {
            let problem = Problem {
                alert,
                status: Status::Firing,
                since,
                count,
                sent: now,
                causes: Vec::new(),
            };
            self.append(problem.entry(Phase::Firing, now));
            self.problems.push(problem);
        }
    }

    /// Gives an active problem the text of `alert` if its cause differs, and sends a new cause.
    fn change_cause(&mut self, alert: Alert, now: i64) {
        let is_it =
            |it: &Problem| it.is(alert.event, &alert.subject) && cause(&it.alert) != cause(&alert);
        if !self.problems.iter().any(is_it) || !self.make_space(&alert) {
            return;
        }
        let Some(problem) = self.problems.iter_mut().find(|it| is_it(it)) else { return };
        let is_new = !problem.causes.contains(&cause(&alert)) && problem.causes.len() < MAX_CAUSES;
        let former = cause(&std::mem::replace(&mut problem.alert, alert));
        if !problem.causes.contains(&former) && problem.causes.len() < MAX_CAUSES {
            problem.causes.push(former);
        }
        if is_new {
            problem.sent = now;
            let entry = problem.entry(Phase::Firing, now);
            self.append(entry);
        }
    }

    /// Ends a problem, if it is active.
    pub fn resolve(&mut self, event: Event, subject: &str, now: i64) {
        self.clear(|alert| alert.event == event && alert.subject == subject, now);
    }

    /// Removes problems without a recovery notice.
    pub(crate) fn discard(&mut self, is_obsolete: impl Fn(&Alert) -> bool) {
        self.problems.retain(|problem| !is_obsolete(&problem.alert));
    }

    /// Reports a single event, unless the log has one with the same event, subject and `id`.
    pub fn notify(&mut self, alert: Alert, id: &str, now: i64) {
        // The end of a long ID, such as an image's digest, is the part that differs.
        let id = line(&id[id.ceil_char_boundary(id.len().saturating_sub(MAX_ID_BYTES))..], 256);
        let is_same = |it: &Entry| {
            (it.phase, it.alert.event) == (Phase::Notice, alert.event)
                && it.alert.subject == alert.subject
                && it.id == id
        };
        if !self.log.iter().any(is_same) {
            self.append(Entry { id, ..Entry::new(alert, Phase::Notice, now) });
        }
    }

    /// Makes `findings` the only problems of `events`.
    pub fn observe(&mut self, events: &[Event], findings: Vec<Finding>, now: i64) {
        let key = |it: Finding| ((it.alert.event, it.alert.subject.clone()), it);
        let found: BTreeMap<_, _> = findings.into_iter().map(key).collect_map();
        let is_gone = |key: &(Event, String)| events.contains(&key.0) && !found.contains_key(key);
        self.pending.retain(|key, _| !is_gone(key));
        self.clear(|alert| is_gone(&(alert.event, alert.subject.clone())), now);
        for (key, finding) in found {
            let since = self.pending.entry(key).or_insert(now);
            *since = now.min(*since);
            if now - *since >= finding.grace {
                self.raise(finding.alert, now);
            }
        }
    }

    /// Resolves the flapping problems that have stayed absent, repeats the open ones, and removes
    /// expired records.
    pub fn advance(&mut self, now: i64) {
        let mut due = Vec::new();
        for problem in &mut self.problems {
            if let Status::Clearing(since) = problem.status
                && now - since >= problem.hold()
            {
                problem.status = Status::Resolved(now);
                due.push(problem.entry(Phase::Resolved, now));
            } else if problem.status == Status::Firing
                && now - (if problem.sent == 0 { problem.since } else { problem.sent })
                    >= REMINDER_INTERVAL
            {
                problem.causes.clear();
                problem.sent = now;
                due.push(problem.entry(Phase::Firing, now));
            }
        }
        for entry in due {
            self.append(entry);
        }
        let is_old =
            |it: &Problem| matches!(it.status, Status::Resolved(at) if now - at >= FLAP_WINDOW);
        self.problems.retain(|problem| !is_old(problem));
        self.mutes.retain(|_, until| now - *until < MUTE_LIMIT);
    }

    /// Returns whether time alone can end or begin a problem.
    pub fn is_unsettled(&self) -> bool {
        !self.pending.is_empty()
            || self.problems.iter().any(|it| !matches!(it.status, Status::Resolved(_)))
    }

    /// Returns the problems that were present at the last observation.
    pub fn firing(&self) -> impl Iterator<Item = &Alert> {
        self.problems.iter().filter(|it| it.status == Status::Firing).map(|it| &it.alert)
    }

    /// Returns one of the [`Self::firing`] problems, for a detector that cannot confirm its end.
    pub fn ongoing(&self, event: Event, subject: &str) -> Option<Finding> {
        let alert = self.firing().find(|it| it.event == event && it.subject == subject);
        alert.cloned().map(Finding::from)
    }

    /// Ignores the failures of a job until [`Self::unmute`], or for a day.
    pub fn mute(&mut self, subject: &str, now: i64) {
        if self.muted_until(subject) <= now + CLOCK_SKEW {
            self.mutes.insert(subject.to_owned(), now + MUTE_LIMIT);
        }
        if self.mutes.len() > MAX_MUTES {
            let oldest = self.mutes.iter().min_by_key(|(_, until)| **until);
            let oldest = oldest.map(|(subject, _)| subject.clone()).unwrap_or_default();
            self.mutes.remove(&oldest);
        }
    }

    /// Ends a mute. The failures until now stay ignored.
    pub fn unmute(&mut self, subject: &str, now: i64) {
        if let Some(until) = self.mutes.get_mut(subject) {
            *until = (now + CLOCK_SKEW).min(*until);
        }
    }

    /// Returns the time until which the failures of a job are ignored, or 0.
    pub(crate) fn muted_until(&self, subject: &str) -> i64 {
        self.mutes.get(subject).copied().unwrap_or_default()
    }

    /// Lists the problems that are not resolved, newest first.
    pub fn active(&self) -> Vec<AlertEntry> {
        let active = self.problems.iter().filter(|it| !matches!(it.status, Status::Resolved(_)));
        active.rev().map(|problem| view(&problem.entry(Phase::Firing, 0))).collect()
    }

    /// Lists the resolved problems and the single events, newest first.
    pub fn recent(&self) -> Vec<AlertEntry> {
        self.log.iter().rev().filter(|entry| entry.phase != Phase::Firing).map(view).collect()
    }

    pub(crate) fn clear(&mut self, is_gone: impl Fn(&Alert) -> bool, now: i64) {
        for problem in &mut self.problems {
            if problem.status == Status::Firing && is_gone(&problem.alert) {
                problem.status = Status::Clearing(now);
            }
        }
        self.advance(now);
    }

    /// Removes resolved problems until `alert` fits, and returns whether it does.
    fn make_space(&mut self, alert: &Alert) -> bool {
        let is_critical = alert.event.severity() == Severity::Critical;
        let limit = MAX_PROBLEM_BYTES + if is_critical { CRITICAL_BYTES } else { 0 };
        let mut used = size(alert) + self.problems.iter().map(|it| size(&it.alert)).sum::<usize>();
        self.problems.retain(|problem| {
            let is_removed = used > limit && matches!(problem.status, Status::Resolved(_));
            if is_removed {
                used -= size(&problem.alert);
            }
            !is_removed
        });
        used <= limit
    }

    fn append(&mut self, entry: Entry) {
        let entry_size = |entry: &Entry| size(&entry.alert) + text_size(&entry.id);
        self.log.push_back(entry);
        let mut used: usize = self.log.iter().map(entry_size).sum();
        while used > MAX_LOG_BYTES
            && let Some(oldest) = self.log.pop_front()
        {
            used -= entry_size(&oldest);
            for outbox in self.outboxes.values_mut() {
                outbox.discard(self.trimmed, oldest.alert.event);
            }
            self.trimmed += 1;
        }
    }
}

/// Returns a checksum of the title without its numbers, which may count or measure.
fn cause(alert: &Alert) -> u16 {
    let words = alert.title.bytes().filter(|byte| !byte.is_ascii_digit());
    words.fold(0, |sum: u16, byte| sum.wrapping_mul(31).wrapping_add(byte.into()))
}

/// Returns an upper bound of the encoded size of a problem or an entry.
fn size(alert: &Alert) -> usize {
    let texts = [&alert.subject, &alert.title, &alert.detail];
    OVERHEAD_BYTES + texts.into_iter().map(|text| text_size(text)).sum::<usize>()
}

/// Returns the size in JSON of a text whose only control character is the line feed.
fn text_size(text: &str) -> usize {
    text.len() + text.bytes().filter(|byte| b"\"\\\n".contains(byte)).count()
}

fn view(entry: &Entry) -> AlertEntry {
    AlertEntry {
        event: entry.alert.event.name().to_owned(),
        severity: entry.alert.event.severity().name().to_owned(),
        subject: entry.alert.subject.clone(),
        title: entry.alert.title.clone(),
        detail: entry.alert.detail.clone(),
        since: entry.since,
        resolved_at: if entry.phase == Phase::Resolved { entry.time } else { 0 },
        count: entry.count,
    }
}
