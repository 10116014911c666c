//! Describes the schedule of a periodic job in words.
//!
//! Pure: no I/O, clock or randomness.

use maud::{Markup, html};
use stead_model::Timestamp;
use stead_model::policy::PeriodicConfig;
use stead_view::JobReport;

use crate::html::format;

const MAX_EXPRESSIONS: usize = 4;
const DAYS: [&str; 8] =
    ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];

/// Returns the schedule in words, or as cron expressions where no short phrase fits.
pub(crate) fn describe(periodic: &PeriodicConfig) -> Markup {
    let zone = if periodic.time_zone.is_empty() { "UTC" } else { &periodic.time_zone };
    html! {
        @for (position, cron) in periodic.crons().take(MAX_EXPRESSIONS).enumerate() {
            @if position > 0 { ", " }
            @match words(cron) {
                Some(text) => { span title=(cron) { (text) @if text.contains(" at ") { " " (zone) } } }
                None => { code title=(zone) { (format::truncate(cron, 60)) } }
            }
        }
    }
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
        (_, "*", _) => format!("{}s at {}", DAYS.get(number(weekday)?)?, time()?),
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
}
