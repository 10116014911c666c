//! The leader's record of operations. It is one value, so that each change is atomic.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use stead_view::BackupOperation;

/// `BackupOperation::kind` of a backup.
pub const BACKUP: &str = "backup";
/// `BackupOperation::kind` of a check.
pub const CHECK: &str = "check";
/// `BackupOperation::kind` of a prune.
pub const PRUNE: &str = "prune";
/// `BackupOperation::kind` of a repair.
pub const REPAIR: &str = "repair";
/// `BackupOperation::kind` of a restore.
pub const RESTORE: &str = "restore";
/// `BackupOperation::kind` of a restore into temporary space.
pub const TEST_RESTORE: &str = "test restore";

/// Size of the JSON that fits into a variable, even if every byte is escaped once more.
pub const MAX_RECORD_BYTES: usize = 30 << 10;
const MAX_OPERATIONS: usize = 30;
const MAX_TEXT_BYTES: usize = 600;
const MAX_WARNINGS: usize = 4;
const MAX_WARNING_BYTES: usize = 300;

/// The running operation and those that ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct History {
    /// The operation that has started and not ended. A new leader must end it.
    pub running: Option<BackupOperation>,
    /// The operations that ended, newest first.
    pub ended: Vec<BackupOperation>,
    /// The newest complete backup.
    pub last_success: Option<BackupOperation>,
    /// The newest backup.
    pub last_run: Option<BackupOperation>,
    /// The newest check.
    pub last_check: Option<BackupOperation>,
    /// Start of the newest prune, in Unix seconds.
    pub last_prune: i64,
    /// Number of failed or partial backups since the last complete one.
    pub failures: usize,
}

impl History {
    /// Records the end of an operation, and drops the oldest ones beyond the limits.
    pub fn end(&mut self, mut operation: BackupOperation) {
        for text in [&mut operation.summary, &mut operation.error, &mut operation.hint] {
            *text = clip(text, MAX_TEXT_BYTES);
        }
        operation.phase = clip(&operation.phase, MAX_WARNING_BYTES);
        if operation.warnings.len() > MAX_WARNINGS {
            let more = operation.warnings.split_off(MAX_WARNINGS - 1).len();
            operation.warnings.push(format!("{more} more warnings"));
        }
        for text in &mut operation.warnings {
            *text = clip(text, MAX_WARNING_BYTES);
        }
        match operation.kind.as_str() {
            BACKUP => {
                if operation.succeeded() {
                    (self.last_success, self.failures) = (Some(operation.clone()), 0);
                } else if operation.status != BackupOperation::CANCELLED {
                    self.failures = self.failures.saturating_add(1);
                }
                self.last_run = Some(operation.clone());
            }
            CHECK => self.last_check = Some(operation.clone()),
            // A repair ends with a check.
            REPAIR if operation.succeeded() => self.last_check = Some(operation.clone()),
            PRUNE => self.last_prune = operation.started,
            _ => {}
        }
        self.running.take_if(|running| running.id == operation.id);
        self.ended.insert(0, operation);
        self.ended.truncate(MAX_OPERATIONS);
        while self.ended.len() > 1 && json_bytes(self) > MAX_RECORD_BYTES {
            self.ended.pop();
        }
    }

    /// Records that a backup has lost data. If it is the newest, the schedule retries it.
    pub(crate) fn revoke(&mut self, id: &str, error: &str) {
        let is_it = |it: &BackupOperation| it.id == id && it.succeeded();
        self.failures += usize::from(self.last_run.as_ref().is_some_and(is_it));
        for backup in self.ended.iter_mut().chain(&mut self.last_run).filter(|it| is_it(it)) {
            BackupOperation::PARTIAL.clone_into(&mut backup.status);
            "run `stead backup run`".clone_into(&mut backup.hint);
            backup.error = clip(error, MAX_WARNING_BYTES);
        }
        if self.last_success.as_ref().is_some_and(is_it) {
            let earlier = self.ended.iter().find(|it| it.kind == BACKUP && it.succeeded());
            self.last_success = earlier.cloned();
        }
    }

    /// Returns the operation with this ID.
    pub fn find(&self, id: &str) -> Option<&BackupOperation> {
        self.running.iter().chain(&self.ended).find(|operation| operation.id == id)
    }
}

/// Returns the size of a value as JSON.
pub fn json_bytes(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |json| json.len())
}

/// Shortens a text to about `max_bytes`, and replaces its control characters with spaces.
pub fn clip(text: &str, max_bytes: usize) -> String {
    let end = text.floor_char_boundary(max_bytes);
    let kept = text[..end].replace(char::is_control, " ");
    if end < text.len() { kept + "…" } else { kept }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(id: usize, kind: &str, status: &str) -> BackupOperation {
        let (id, kind, status) = (id.to_string(), kind.to_owned(), status.to_owned());
        BackupOperation { id, kind, status, ..BackupOperation::default() }
    }

    #[test]
    fn the_last_success_outlives_the_list() {
        let mut history = History::default();
        history.end(operation(0, BACKUP, BackupOperation::SUCCEEDED));
        for id in 1..=40 {
            history.running = Some(operation(id, BACKUP, BackupOperation::RUNNING));
            history.end(operation(id, BACKUP, BackupOperation::PARTIAL));
        }
        history.end(operation(41, BACKUP, BackupOperation::CANCELLED));
        assert_eq!((history.ended.len(), history.failures), (MAX_OPERATIONS, 40));
        assert!(history.running.is_none() && history.find("0").is_none());
        assert_eq!(history.last_success.unwrap().id, "0");
    }

    #[test]
    fn long_texts_cannot_overflow_the_record() {
        let (mut history, text) = (History::default(), "é\"\u{1}".repeat(5000));
        for (id, kind) in [BACKUP, CHECK, RESTORE].into_iter().cycle().take(40).enumerate() {
            history.end(BackupOperation {
                phase: text.clone(),
                summary: text.clone(),
                error: text.clone(),
                hint: text.clone(),
                warnings: vec![text.clone(); 50],
                ..operation(id, kind, BackupOperation::SUCCEEDED)
            });
            assert!(json_bytes(&history) <= MAX_RECORD_BYTES);
        }
        assert_eq!(history.ended[0].warnings[3], "47 more warnings");
    }
}
