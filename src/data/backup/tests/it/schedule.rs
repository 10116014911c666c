//! The schedule's behaviour at the boundaries of its times.

use stead_backup::history::History;
use stead_backup::schedule::{Times, due};
use stead_backup::settings;
use stead_view::BackupConfig;

const HOUR: i64 = 3600;

#[test]
fn an_hourly_backup_is_overdue_after_one_more_period() {
    let config = BackupConfig { schedule: "0 * * * *".into(), ..settings::defaults("UTC") };
    let at = |now| due(&config, &History::default(), Times { configured: 0, elected: 0, now });
    assert_eq!(at(0).missing, Some(2 * HOUR));
    assert!(!at(2 * HOUR - 1).is_overdue && at(2 * HOUR).is_overdue);
}

#[test]
fn only_a_run_that_was_due_before_the_election_is_delayed() {
    let config = BackupConfig { schedule: "0 * * * *".into(), ..settings::defaults("UTC") };
    let next = |elected, now| {
        due(&config, &History::default(), Times { configured: 0, elected, now }).backup
    };
    assert_eq!(next(HOUR, HOUR), Some(HOUR));
    assert_eq!(next(HOUR + 1, HOUR + 1), Some(HOUR + 61));
    // The clock was set back after the election.
    assert_eq!(next(9 * HOUR, HOUR), Some(HOUR));
}

#[test]
fn a_schedule_that_was_set_in_the_future_runs_once_per_period() {
    let config = BackupConfig { schedule: "0 * * * *".into(), ..settings::defaults("UTC") };
    let run = stead_view::BackupOperation { finished: HOUR + 5, ..Default::default() };
    let history = History { last_run: Some(run), ..History::default() };
    let times = Times { configured: 9 * HOUR, elected: 0, now: HOUR + 6 };
    assert_eq!(due(&config, &history, times).backup, Some(2 * HOUR));
}
