//! The problems in a backup status, as the CLI, the UI and `doctor` report them.
//!
//! Pure: no I/O, clock or randomness.

use crate::{BackupItem, BackupOperation, BackupStatus};

/// Number of days without a check from which the backups count as unchecked.
const UNCHECKED_DAYS: i64 = 35;
const SECS_PER_DAY: i64 = 86_400;

/// A reason why the backups may not restore the current data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupProblem {
    /// Whether data is at risk now.
    pub is_severe: bool,
    /// The subject of a sentence, such as `the last backup`.
    pub subject: &'static str,
    /// The rest of the sentence, such as `failed`.
    pub predicate: &'static str,
    /// The cause. May be empty.
    pub cause: String,
    /// The fix.
    pub hint: String,
    /// Unix seconds, or 0.
    pub time: i64,
}

impl BackupProblem {
    fn new(subject: &'static str, predicate: &'static str, hint: &str) -> Self {
        let (cause, hint) = (String::new(), hint.to_owned());
        Self { is_severe: false, subject, predicate, cause, hint, time: 0 }
    }

    /// Takes the cause, the hint and the time from the operation that failed.
    fn of(self, operation: &BackupOperation) -> Self {
        Self {
            is_severe: true,
            cause: operation.error.clone(),
            hint: if operation.hint.is_empty() { self.hint } else { operation.hint.clone() },
            time: operation.finished,
            ..self
        }
    }

    /// Returns the problem and its cause as one sentence.
    pub fn text(&self) -> String {
        let separator = if self.cause.is_empty() { "" } else { ": " };
        format!("{} {}{separator}{}", self.subject, self.predicate, self.cause)
    }
}

impl BackupStatus {
    /// Returns the problems at `now`, in Unix seconds, the most urgent first. There are none if
    /// backups are not set up.
    pub fn problems(&self, now: i64) -> Vec<BackupProblem> {
        let mut found = Vec::new();
        if !self.configured {
            return found;
        }
        if let Some(run) = self.last_result(self.last_run.as_ref()) {
            let predicate = match run.status.as_str() {
                BackupOperation::FAILED => Some("failed"),
                BackupOperation::PARTIAL => Some("is incomplete"),
                _ => None,
            };
            let hint = "fix the cause, then run `stead backup run`";
            found.extend(
                predicate.map(|it| BackupProblem::new("the last backup", it, hint).of(run)),
            );
        }
        let run = "run `stead backup run`";
        if self.overdue {
            let problem = BackupProblem::new("the scheduled backup", "is overdue", run);
            found.push(BackupProblem { is_severe: true, ..problem });
        }
        if found.is_empty() && self.last_success.is_none() && self.running.is_none() {
            found.push(BackupProblem::new("the first backup", "has not been made", run));
        }
        let check = self.last_result(self.last_check.as_ref());
        if let Some(check) = check.filter(|it| it.status == BackupOperation::FAILED) {
            let hint = "fix the cause, then run `stead backup check`";
            found.push(BackupProblem::new("the last backup check", "failed", hint).of(check));
        } else if self.is_unchecked(check, now) {
            let hint = "run `stead backup check`";
            found.push(BackupProblem::new("the backups", "have not been checked lately", hint));
        }
        found
    }

    /// Returns `last`, or if it was cancelled, the newest operation of its kind that was not.
    fn last_result<'a>(&'a self, last: Option<&'a BackupOperation>) -> Option<&'a BackupOperation> {
        let last = last?;
        let mut all = std::iter::once(last).chain(&self.history);
        all.find(|it| it.kind == last.kind && it.status != BackupOperation::CANCELLED)
    }

    fn is_unchecked(&self, check: Option<&BackupOperation>, now: i64) -> bool {
        let oldest = self.history.last().map(|operation| operation.started);
        let since = check.map(|check| check.finished).or(oldest);
        let is_old = |since: i64| now.saturating_sub(since) > UNCHECKED_DAYS * SECS_PER_DAY;
        let is_never = check.is_none() && self.config.check_schedule == "off";
        self.last_success.is_some() && (is_never || since.is_some_and(is_old))
    }
}

impl BackupItem {
    /// Returns whether the item is a volume or a dump, which can be restored by its name.
    pub fn is_data(&self) -> bool {
        matches!(self.kind.as_str(), "volume" | "dump")
    }

    /// Returns the name under which lists show the item.
    pub fn label(&self) -> &str {
        match self.kind.as_str() {
            "state" => "Cluster state",
            "jobs" => "Job definitions",
            "node" => "Configuration and identity",
            _ => &self.name,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_overdue_and_unchecked_backups_are_problems() {
        let ended = |status: &str, error: &str| {
            let (status, error) = (status.to_owned(), error.to_owned());
            Some(BackupOperation { status, error, ..BackupOperation::default() })
        };
        let texts = |status: &BackupStatus, day: i64| -> Vec<String> {
            status.problems(day * SECS_PER_DAY).iter().map(BackupProblem::text).collect()
        };
        let mut status = BackupStatus::default();
        assert_eq!(texts(&status, 0), [""; 0]);
        status.configured = true;
        assert_eq!(texts(&status, 0), ["the first backup has not been made"]);
        status.last_success = ended("succeeded", "");
        status.last_check = ended("succeeded", "");
        assert_eq!(texts(&status, 35), [""; 0]);
        assert_eq!(texts(&status, 36), ["the backups have not been checked lately"]);
        status.last_run = ended("failed", "disk full");
        status.last_check = ended("failed", "damaged pack");
        status.overdue = true;
        let expected = [
            "the last backup failed: disk full",
            "the scheduled backup is overdue",
            "the last backup check failed: damaged pack",
        ];
        assert_eq!(texts(&status, 36), expected);
        // A cancelled attempt does not hide the failure before it.
        status.history.extend(std::mem::replace(&mut status.last_check, ended("cancelled", "")));
        assert_eq!(texts(&status, 36), expected);
    }
}
