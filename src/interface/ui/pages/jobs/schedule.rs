//! Describes the schedule of a periodic job in words.
//!
//! Pure: no I/O, clock or randomness.

use maud::{Markup, html};
use stead_model::Timestamp;
use stead_model::policy::PeriodicConfig;
use stead_view::JobReport;

use crate::html::format::LocalText;

const MAX_EXPRESSIONS: usize = 4;
const DAYS: [&str; 8] =
    ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];

/// Returns the schedule in words. The tooltip has the cron expression.
pub(crate) fn describe(periodic: &PeriodicConfig, now: i64) -> Markup {
    html! {
        @for (position, cron) in periodic.crons().take(MAX_EXPRESSIONS).enumerate() {
            @if position > 0 { ", " }
            span title=(cron) { (local(cron, &periodic.time_zone, now).span()) }
        }
    }
}

/// Describes a schedule by its next run, so that the browser can show it in its own time zone.
pub(crate) fn local(cron: &str, zone: &str, now: i64) -> LocalText {
    let zone = if zone.is_empty() { "UTC" } else { zone };
    let periodic = PeriodicConfig {
        spec: cron.to_owned(),
        time_zone: zone.to_owned(),
        ..PeriodicConfig::default()
    };
    let Some(Timestamp(nanos)) = periodic.next_launch(Timestamp(now)) else {
        return LocalText { text: "Only on request".to_owned(), pattern: None, nanos: 0 };
    };
    let text = words(cron).unwrap_or_else(|| "Custom".to_owned());
    let pattern = match text.split(' ').next().unwrap_or_default() {
        "Every" => return LocalText { text, pattern: None, nanos },
        "Daily" => "Daily at {clock}",
        // In another zone, these can fall on other days.
        kind @ ("Custom" | "Weekdays" | "Monthly") => {
            return LocalText::new(format!("{kind}, next on {{full}}"), nanos);
        }
        _ => "{day}s at {clock}",
    };
    LocalText { text: format!("{text} {zone}"), pattern: Some(pattern.to_owned()), nanos }
}

/// Returns the time of the next launch in Unix nanoseconds, or 0 if there is none.
pub(crate) fn next_launch(job: &JobReport, now: i64) -> i64 {
    let periodic = job.periodic.as_ref().filter(|it| it.enabled && !job.stop && !job.parameterized);
    periodic.and_then(|periodic| periodic.next_launch(Timestamp(now))).map_or(0, |time| time.0)
}

pub(super) fn words(cron: &str) -> Option<String> {
    let cron = match cron.trim() {
        "@hourly" => "0 * * * *",
        "@daily" | "@midnight" => "0 0 * * *",
        "@weekly" => "0 0 * * 0",
        "@monthly" => "0 0 1 * *",
        other => other,
    };
    let fields: Vec<&str> = cron.split_whitespace().collect();
    let ([minute, hour, day, "*", weekday] | [minute, hour, day, "*", weekday, "*"]) = fields[..]
    else {
        return None;
    };
    let number = |field: &str| field.parse::<usize>().ok();
    // Another step leaves a shorter interval at the end of the hour or day.
    let step = |field: &str, period: usize| {
        number(field.strip_prefix("*/")?).filter(|step| *step > 1 && period.is_multiple_of(*step))
    };
    let named_day = DAYS.iter().position(|it| it[..3].eq_ignore_ascii_case(weekday));
    let time = || Some(format!("{:02}:{:02}", number(hour)?, number(minute)?));
    Some(match (hour, day, weekday) {
        ("*", "*", "*") if matches!(minute, "*" | "*/1") => "Every minute".to_owned(),
        ("*", "*", "*") if number(minute).is_some() => "Every hour".to_owned(),
        ("*", "*", "*") => format!("Every {} minutes", step(minute, 60)?),
        (_, "*", "*") if hour.starts_with("*/") && number(minute).is_some() => {
            format!("Every {} hours", step(hour, 24)?)
        }
        (_, "*", "*") => format!("Daily at {}", time()?),
        (_, "*", "1-5") => format!("Weekdays at {}", time()?),
        (_, "*", _) => format!("{}s at {}", DAYS.get(number(weekday).or(named_day)?)?, time()?),
        (_, _, "*") => format!("Monthly on day {} at {}", number(day)?, time()?),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_schedules_have_words() {
        for (cron, text) in [
            ("*/20 * * * *", "Every 20 minutes"),
            ("@hourly", "Every hour"),
            ("15 */6 * * *", "Every 6 hours"),
            ("5 3 * * * *", "Daily at 03:05"),
            ("0 4 * * 7", "Sundays at 04:00"),
            ("0 9 * * 1-5", "Weekdays at 09:00"),
            ("@monthly", "Monthly on day 1 at 00:00"),
        ] {
            assert_eq!(words(cron).as_deref(), Some(text));
        }
    }

    #[test]
    fn other_schedules_are_not_paraphrased() {
        let crons = [
            "*/7 * * * *",
            "* */2 * * *",
            "0 3 * 6 *",
            "0 3 1 * 1",
            "0 0 3 * * * *",
            "*/0 * * * *",
            "",
        ];
        assert_eq!(crons.map(words), [const { None }; 7]);
    }

    #[test]
    fn a_schedule_carries_its_next_run_for_the_browser() {
        let weekly = local("45 5 * * sun", "Europe/Berlin", 0);
        assert_eq!(weekly.text, "Sundays at 05:45 Europe/Berlin");
        assert!(weekly.span().0.contains("1970-01-04T04:45:00Z"));
        assert_eq!(local("0 3 * 6 *", "", 0).text, "Custom, next on 1970-06-01T03:00:00Z");
        assert_eq!(local("off", "", 0).text, "Only on request");
    }
}
