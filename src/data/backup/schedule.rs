//! The times of backups, checks and prunes. All times are Unix seconds.
//!
//! Each time follows from the previous run, so a run that was missed during downtime is due once.
//!
//! Pure: no I/O, clock or randomness.

use jiff::tz::TimeZone;
use stead_model::Timestamp;
use stead_model::cron::Cron;
use stead_view::{BackupConfig, BackupOperation};

use crate::history::History;
use crate::settings;

const NANOS_PER_SECOND: i64 = 1_000_000_000;
/// Delay of a missed run after an election, in which nodes connect and tasks start.
const CATCH_UP_DELAY: i64 = 60;
/// Delays of the retries of a failed or partial backup.
const RETRY_DELAYS: [i64; 4] = [5 * 60, 30 * 60, 2 * 3600, 6 * 3600];
/// Delay of the retry of a failed check, whose alert lasts until a check succeeds.
const CHECK_RETRY_DELAY: i64 = 24 * 3600;
/// Time for which a due backup may be missing, unless the schedule's period is shorter.
const MAX_GRACE: i64 = 12 * 3600;
/// Time after an election in which a missed backup can still be made up.
const MAX_ELECTION_GRACE: i64 = 30 * 60;

/// The times that the schedule depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Times {
    /// The last change of a schedule or of the repository.
    pub configured: i64,
    /// The start of the leader's term, or a later jump of its clock.
    pub elected: i64,
    /// The current time.
    pub now: i64,
}

/// The next time of each activity, which may have passed. `None` if it is turned off.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Due {
    /// The next backup.
    pub backup: Option<i64>,
    /// The next prune.
    pub prune: Option<i64>,
    /// The next check.
    pub check: Option<i64>,
    /// The time of the alert about a missing backup.
    pub missing: Option<i64>,
    /// Whether a backup is missing. After an election, this precedes the alert.
    pub is_overdue: bool,
}

/// Returns the next time of each activity.
pub fn due(config: &BackupConfig, history: &History, times: Times) -> Due {
    let zone = settings::zone(config);
    // A time in the future was recorded with a wrong clock, and must not suspend the schedule.
    let past = |time: i64| if time > times.now { times.elected.min(times.now) } else { time };
    let after = |schedule, last: i64| next(schedule, past(last).max(past(times.configured)), &zone);
    let started =
        |operation: &Option<BackupOperation>| operation.as_ref().map_or(0, |it| it.started);
    let delayed = |time: i64| {
        let is_missed = time < times.elected && times.elected <= times.now;
        if is_missed { times.elected + CATCH_UP_DELAY } else { time }
    };

    let last_run = history.last_run.as_ref();
    let failed = last_run.filter(|run| run.status != BackupOperation::CANCELLED);
    let delay = history.failures.checked_sub(1).and_then(|index| RETRY_DELAYS.get(index));
    let retry = failed.zip(delay).map(|(run, delay)| past(run.finished) + delay);
    // Counting from the end keeps a backup that outlasts the period from running continuously.
    let backup = after(&config.schedule, last_run.map_or(0, |run| run.finished));
    let deadlines = after(&config.schedule, started(&history.last_success)).map(|time| {
        let period = next(&config.schedule, time, &zone).map_or(MAX_GRACE, |then| then - time);
        let grace = period.min(MAX_GRACE);
        (time + grace, past(times.elected) + grace.min(MAX_ELECTION_GRACE))
    });
    let failed_check =
        history.last_check.as_ref().filter(|it| it.status == BackupOperation::FAILED);
    let check = after(&config.check_schedule, started(&history.last_check)).map(|time| {
        failed_check.map_or(time, |check| time.min(past(check.finished) + CHECK_RETRY_DELAY))
    });
    Due {
        backup: backup.map(|time| delayed(retry.map_or(time, |retry| retry.min(time)))),
        prune: after(&config.prune_schedule, history.last_prune).map(delayed),
        check: check.map(delayed),
        missing: deadlines.map(|(overdue, caught_up)| overdue.max(caught_up)),
        is_overdue: deadlines.is_some_and(|(overdue, _)| overdue <= times.now),
    }
}

fn next(schedule: &str, after: i64, zone: &TimeZone) -> Option<i64> {
    let after = Timestamp(after.saturating_mul(NANOS_PER_SECOND));
    Some(Cron::parse(schedule).ok()?.next(after, zone)?.0 / NANOS_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::BACKUP;

    /// Returns a time in January 2026, given as `DDTHH:MM` in UTC.
    fn at(text: &str) -> i64 {
        Timestamp::parse_rfc3339(&format!("2026-01-{text}:00Z")).unwrap().0 / NANOS_PER_SECOND
    }

    fn ran(history: &mut History, time: &str, status: &str) {
        let (started, kind, status) = (at(time), BACKUP.to_owned(), status.to_owned());
        let finished = started + 60;
        history.end(BackupOperation { kind, status, started, finished, ..Default::default() });
    }

    fn due_at(history: &History, elected: &str, now: &str) -> Due {
        let times = Times { configured: at("01T12:00"), elected: at(elected), now: at(now) };
        due(&settings::defaults("Europe/Berlin"), history, times)
    }

    #[test]
    fn the_defaults_run_nightly_and_on_sundays_in_local_time() {
        let due = due_at(&History::default(), "01T00:00", "01T12:00");
        let expected = ["02T03:15", "04T04:15", "04T04:45", "02T15:15"].map(|it| Some(at(it)));
        assert_eq!([due.backup, due.prune, due.check, due.missing], expected);
    }

    #[test]
    fn missed_runs_are_made_up_once_and_before_the_alert() {
        let mut history = History::default();
        ran(&mut history, "02T03:15", BackupOperation::SUCCEEDED);
        let due = due_at(&history, "09T10:00", "09T10:00");
        assert_eq!([due.backup, due.missing], [Some(at("09T10:01")), Some(at("09T10:30"))]);
        assert!(due.is_overdue);
        ran(&mut history, "09T10:01", BackupOperation::SUCCEEDED);
        assert_eq!(due_at(&history, "09T10:00", "09T10:02").backup, Some(at("10T03:15")));
    }

    #[test]
    fn failures_are_retried_with_growing_delays_but_a_cancelled_run_is_not() {
        let mut history = History::default();
        let times = ["02T03:15", "02T03:21", "02T03:52", "02T05:53", "02T11:54", "03T03:15"];
        for pair in times.windows(2) {
            ran(&mut history, pair[0], BackupOperation::FAILED);
            let due = due_at(&history, "01T00:00", "02T12:00");
            assert_eq!([due.backup, due.missing], [Some(at(pair[1])), Some(at("02T15:15"))]);
        }
        history.failures = 1;
        ran(&mut history, "02T13:00", BackupOperation::CANCELLED);
        assert_eq!(due_at(&history, "01T00:00", "02T14:00").backup, Some(at("03T03:15")));
    }

    #[test]
    fn a_failed_check_is_repeated_after_a_day() {
        let (status, time) = (BackupOperation::FAILED.to_owned(), at("04T04:45"));
        let check = BackupOperation { status, started: time, finished: time, ..Default::default() };
        let history = History { last_check: Some(check), ..History::default() };
        assert_eq!(due_at(&history, "01T00:00", "04T05:00").check, Some(at("05T04:45")));
    }

    #[test]
    fn a_run_in_the_future_does_not_suspend_the_schedule() {
        let mut history = History::default();
        ran(&mut history, "30T03:15", BackupOperation::SUCCEEDED);
        assert_eq!(due_at(&history, "02T00:00", "02T03:16").backup, Some(at("02T03:15")));
    }

    #[test]
    fn a_schedule_that_is_off_has_no_retry_and_is_never_missing() {
        let mut history = History::default();
        ran(&mut history, "02T03:15", BackupOperation::FAILED);
        let config = BackupConfig { schedule: settings::OFF.into(), ..settings::defaults("UTC") };
        let due = due(&config, &history, Times { configured: 0, elected: 0, now: at("09T00:00") });
        assert_eq!([due.backup, due.missing], [None, None]);
    }
}
