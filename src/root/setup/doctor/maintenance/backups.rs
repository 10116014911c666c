//! Findings about backups.
//!
//! Pure: no I/O, clock or randomness.

use stead_view::status::BackupItemStatus;
use stead_view::{BackupItem, BackupStatus};

use super::{Finding, age, bad, good, hinted, names, warning};

pub(super) const CHECK: &str = "backups";

const NANOS_PER_SEC: i64 = 1_000_000_000;

fn is_gap(item: &BackupItem) -> bool {
    item.status() == BackupItemStatus::Skipped
        && !stead_backup::manifest::is_intended_skip(&item.reason)
}

pub(super) fn findings(status: &BackupStatus, now: i64) -> Vec<Finding> {
    if !status.configured {
        let found =
            "no backups are set up, so the apps, secrets and volumes are lost with the disk";
        return vec![warning(
            CHECK,
            found,
            "run `stead backup init <target>`; see docs/guides/backups.md",
        )];
    }
    let mut findings = Vec::new();
    for problem in status.problems(now / NANOS_PER_SEC) {
        let finding = if problem.is_severe { bad } else { warning };
        findings.push(finding(CHECK, problem.text(), &problem.hint));
    }
    if findings.is_empty() {
        let target = &status.config.target;
        let found = match &status.last_success {
            Some(last) => {
                let age = age(last.finished.saturating_mul(NANOS_PER_SEC), now);
                format!("the last backup to {target} completed {age} ago")
            }
            None => format!("the first backup to {target} is running"),
        };
        findings.push(good(CHECK, found));
    }
    let skipped = status.items.iter().filter(|item| is_gap(item));
    if let Some(skipped) = names(skipped.map(|item| format!("`{}`", item.label()))) {
        let hint = "save any that you need otherwise; run `stead backup status` for the reasons";
        findings.push(warning(CHECK, format!("the backups do not cover {skipped}"), hint));
    }
    for text in &status.warnings {
        let (found, hint) = hinted(text, "see docs/guides/backups.md");
        findings.push(warning(CHECK, found, hint));
    }
    findings
}

#[cfg(test)]
mod tests {
    use stead_view::BackupOperation;

    use super::super::lines;
    use super::*;

    #[test]
    fn only_a_configured_backup_can_be_an_error() {
        let mut status = BackupStatus::default();
        assert!(lines(&findings(&status, 0))[0].starts_with("Warning: no backups are set up"));
        status.configured = true;
        status.overdue = true;
        status.last_success = Some(BackupOperation::default());
        for (name, reason) in [("media", "it is on NFS"), ("cache", "excluded by stead_backup")] {
            let [name, reason, skipped] = [name, reason, "skipped"].map(str::to_owned);
            status.items.push(BackupItem {
                name,
                reason,
                status: skipped,
                ..BackupItem::default()
            });
        }
        let expected =
            ["Bad: the scheduled backup is overdue", "Warning: the backups do not cover `media`"];
        assert_eq!(lines(&findings(&status, 0)), expected);
    }
}
