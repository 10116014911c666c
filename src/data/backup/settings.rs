//! Defaults and validation of the settings of backups.
//!
//! Pure: no I/O, clock or randomness.

use std::ops::RangeInclusive;

use jiff::tz::TimeZone;
use stead_model::Timestamp;
use stead_model::cron::Cron;
use stead_sys::text::excerpt;
use stead_view::{BackupConfig, BackupConfigRequest};

/// The schedule that never runs.
pub const OFF: &str = "off";

const MAX_SCHEDULE_BYTES: usize = 256;
const MAX_KEPT: u32 = 1000;
const MEMORY_MB: RangeInclusive<u32> = 128..=65_536;

/// Returns the default settings. No time zone changes its offset at these hours.
pub fn defaults(time_zone: &str) -> BackupConfig {
    BackupConfig {
        target: String::new(),
        schedule: "15 4 * * *".to_owned(),
        prune_schedule: "15 5 * * sun".to_owned(),
        check_schedule: "45 5 * * sun".to_owned(),
        time_zone: time_zone.to_owned(),
        keep_last: 3,
        keep_daily: 7,
        keep_weekly: 4,
        keep_monthly: 6,
        check_percent: 5,
        memory_mb: 1024,
    }
}

/// Returns the settings with the changes of `request`, or a message about the first invalid one.
pub fn apply(
    current: &BackupConfig,
    request: &BackupConfigRequest,
    now: Timestamp,
) -> Result<BackupConfig, String> {
    let text = |new: &Option<String>, old: &str| new.as_deref().unwrap_or(old).trim().to_owned();
    let config = BackupConfig {
        target: current.target.clone(),
        schedule: text(&request.schedule, &current.schedule),
        check_schedule: text(&request.check_schedule, &current.check_schedule),
        prune_schedule: text(&request.prune_schedule, &current.prune_schedule),
        time_zone: text(&request.time_zone, &current.time_zone),
        keep_last: request.keep_last.unwrap_or(current.keep_last),
        keep_daily: request.keep_daily.unwrap_or(current.keep_daily),
        keep_weekly: request.keep_weekly.unwrap_or(current.keep_weekly),
        keep_monthly: request.keep_monthly.unwrap_or(current.keep_monthly),
        check_percent: request.check_percent.unwrap_or(current.check_percent),
        memory_mb: request.memory_mb.unwrap_or(current.memory_mb),
    };
    let zone = TimeZone::get(&config.time_zone).map_err(|_| {
        let name = excerpt(&config.time_zone);
        format!("invalid time zone `{name}`: expected a name such as `Europe/Berlin` or `UTC`")
    })?;
    check_schedule("schedule", &config.schedule, &zone, now)?;
    check_schedule("check schedule", &config.check_schedule, &zone, now)?;
    check_schedule("prune schedule", &config.prune_schedule, &zone, now)?;
    for (name, new, old) in [
        ("schedule", &config.schedule, &current.schedule),
        ("check schedule", &config.check_schedule, &current.check_schedule),
        ("prune schedule", &config.prune_schedule, &current.prune_schedule),
    ] {
        // An earlier release may have stored such a schedule.
        if new != old && repeats_within_a_minute(new, now) {
            return Err(format!(
                "invalid {name} `{}`: it runs more than once a minute; hint: the first of seven \
                 fields is the second, so use five, as in `15 4 * * *`",
                excerpt(new)
            ));
        }
    }
    check_range("number of last backups", config.keep_last, &(1..=MAX_KEPT))?;
    check_range("number of daily backups", config.keep_daily, &(0..=MAX_KEPT))?;
    check_range("number of weekly backups", config.keep_weekly, &(0..=MAX_KEPT))?;
    check_range("number of monthly backups", config.keep_monthly, &(0..=MAX_KEPT))?;
    check_percent(config.check_percent)?;
    check_range("memory limit in MiB", config.memory_mb, &MEMORY_MB)?;
    Ok(config)
}

/// Validates the percentage of the data that a check reads.
pub fn check_percent(percent: u32) -> Result<u8, String> {
    check_range("percentage to check", percent, &(0..=100))?;
    Ok(u8::try_from(percent).unwrap_or(100))
}

/// Returns the time zone of the settings, or UTC on a host that does not know it.
pub fn zone(config: &BackupConfig) -> TimeZone {
    TimeZone::get(&config.time_zone).unwrap_or(TimeZone::UTC)
}

fn check_range(name: &str, value: u32, range: &RangeInclusive<u32>) -> Result<(), String> {
    if range.contains(&value) {
        return Ok(());
    }
    Err(format!("invalid {name} {value}: expected {} to {}", range.start(), range.end()))
}

fn check_schedule(name: &str, text: &str, zone: &TimeZone, now: Timestamp) -> Result<(), String> {
    if text == OFF {
        return Ok(());
    }
    if text.len() > MAX_SCHEDULE_BYTES {
        return Err(format!("invalid {name}: longer than {MAX_SCHEDULE_BYTES} bytes"));
    }
    let cause = match Cron::parse(text) {
        Ok(cron) if cron.next(now, zone).is_some() => return Ok(()),
        Ok(_) => "no future time matches".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(format!(
        "invalid {name} `{}`: {cause}; hint: use a cron expression such as `15 4 * * *`, or `off`",
        excerpt(text)
    ))
}

fn repeats_within_a_minute(text: &str, now: Timestamp) -> bool {
    const MINUTE: i64 = 60_000_000_000;
    let Ok(cron) = Cron::parse(text) else { return false };
    // Every matching minute has the same seconds, but `now` may be just before the last of them.
    let times = std::iter::successors(Some(now), |time| cron.next(*time, &TimeZone::UTC));
    let times: Vec<Timestamp> = times.skip(1).take(3).collect();
    times.windows(2).any(|pair| pair[1].0 - pair[0].0 < MINUTE)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn changed(request: Value) -> Result<BackupConfig, String> {
        let now = Timestamp::parse_rfc3339("2026-01-01T00:00:00Z").unwrap();
        apply(&defaults("UTC"), &serde_json::from_value(request).unwrap(), now)
    }

    #[test]
    fn absent_fields_keep_their_values() {
        let expected = BackupConfig { schedule: OFF.into(), keep_daily: 0, ..defaults("UTC") };
        assert_eq!(changed(json!({"Schedule": " off ", "KeepDaily": 0})), Ok(expected));
    }

    #[test]
    fn a_stored_schedule_of_every_second_does_not_block_other_changes() {
        let stored = BackupConfig { schedule: "* * * * * * *".into(), ..defaults("UTC") };
        let request = serde_json::from_value(json!({"CheckSchedule": "* * * * *"})).unwrap();
        assert_eq!(apply(&stored, &request, Timestamp(0)).unwrap().schedule, stored.schedule);
    }

    #[test]
    fn an_invalid_value_is_named() {
        for (request, expected) in [
            (json!({"Schedule": "nightly"}), "invalid schedule `nightly`"),
            (json!({"PruneSchedule": "0 0 30 2 *"}), "no future time matches"),
            (json!({"CheckSchedule": "*".repeat(300)}), "longer than 256 bytes"),
            (json!({"TimeZone": "Mars/Olympus"}), "invalid time zone `Mars/Olympus`"),
            (json!({"Schedule": "* * * * * * *"}), "more than once a minute"),
            (json!({"CheckSchedule": "0,1 0 0 * * * *"}), "more than once a minute"),
            (json!({"KeepLast": 0}), "expected 1 to 1000"),
            (json!({"CheckPercent": 101}), "expected 0 to 100"),
            (json!({"MemoryMB": 1}), "invalid memory limit"),
        ] {
            let error = changed(request).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
