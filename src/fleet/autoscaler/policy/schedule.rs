//! The recurring periods in which a policy or a check applies. Pure: no I/O, clock or randomness.

use jiff::tz::TimeZone;
use stead_model::cron::Cron;
use stead_model::{Nanos, Timestamp};

use super::block::Block;

/// Covers a start on 29 February.
const MAX_LOOKBACK: Nanos = Nanos::from_secs(5 * 366 * 24 * 3600);
const SECOND: Nanos = Nanos::from_secs(1);

/// A `schedule` block. Its times are in UTC.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schedule {
    start: Cron,
    end: End,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum End {
    At(Box<Cron>),
    After(Nanos),
}

impl Schedule {
    /// Reads the `schedule` block of `parent`.
    pub(super) fn read(
        parent: &mut Block<'_>,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Self>, String> {
        let Some(mut block) = parent.block("schedule")? else { return Ok(None) };
        let start = cron(&mut block, "start")?.ok_or_else(|| block.missing("start"))?;
        let end = match (cron(&mut block, "end")?, block.duration("duration")?) {
            (Some(end), None) => End::At(Box::new(end)),
            (None, Some(duration)) if duration > Nanos::ZERO => End::After(duration),
            _ => return Err(block.error("expected either `end` or a positive `duration`")),
        };
        warnings.extend(block.unknown_keys());
        Ok(Some(Self { start, end }))
    }

    /// Returns whether `now` is in a period, which includes its start and excludes its end.
    pub fn contains(&self, now: Timestamp) -> bool {
        self.last_start(now).is_some_and(|start| match &self.end {
            End::At(end) => end.next(start, &TimeZone::UTC).is_none_or(|end| now < end),
            End::After(duration) => now < start.plus(*duration),
        })
    }

    /// Finds the latest start that is not after `now`, by bisection.
    fn last_start(&self, now: Timestamp) -> Option<Timestamp> {
        let start_after = |time| self.start.next(time, &TimeZone::UTC).filter(|it| *it <= now);
        let mut start = start_after(now.plus(Nanos(-MAX_LOOKBACK.0)))?;
        // No start is between `limit` and `now`.
        let mut limit = now;
        while limit.since(start) > SECOND {
            let middle = start.plus(Nanos(limit.since(start).0 / 2));
            match start_after(middle) {
                Some(later) => start = later,
                None => limit = middle,
            }
        }
        Some(start_after(start).unwrap_or(start))
    }
}

fn cron(block: &mut Block<'_>, key: &str) -> Result<Option<Cron>, String> {
    let expected = "a cron expression with five fields, such as `0 8 * * 1-5`";
    let parse =
        |text: &str| Cron::parse(text).ok().filter(|_| text.split_whitespace().count() == 5);
    block.parse(key, expected, parse)
}
