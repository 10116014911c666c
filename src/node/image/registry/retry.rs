//! Retry policy of registry requests. Pure: no I/O, clock or randomness.

use std::time::Duration;

use stead_sys::backoff;

use super::error::RegistryError;

const DELAYS: backoff::Backoff =
    backoff::Backoff::new(Duration::from_millis(250), Duration::from_secs(15));
/// Delay before a download that made progress is resumed.
const RESUME_DELAY: Duration = Duration::from_millis(50);
/// Consecutive retries of a request, about 8 s in total.
const MAX_RETRIES: u32 = 5;
/// Consecutive retries once a download has data to lose, about a minute in total.
const MAX_DOWNLOAD_RETRIES: u32 = 9;
/// Longest `Retry-After` that is awaited. A longer one fails the pull at once.
const MAX_RETRY_AFTER: Duration = Duration::from_mins(1);

/// Whether a failed request can succeed later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Recovery {
    Never,
    /// No connection was established. Retried only if the registry has responded before, so that a
    /// wrong host name fails at once.
    IfReachedBefore,
    /// After the backoff, or after the registry's `Retry-After` if that is longer.
    After(Duration),
}

/// A failed request.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) error: RegistryError,
    pub(super) recovery: Recovery,
}

impl From<RegistryError> for Failure {
    fn from(error: RegistryError) -> Self {
        Self { error, recovery: Recovery::Never }
    }
}

/// Counts the consecutive failures of one request.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    retries: u32,
    has_data: bool,
    has_progressed: bool,
}

impl Backoff {
    /// Records that the last attempt received new data, which resets the count.
    pub(super) fn record_progress(&mut self) {
        *self = Self { retries: 0, has_data: true, has_progressed: true };
    }

    /// Returns the delay before the next attempt, or `None` to give up. `random` adds up to 25 %
    /// of jitter.
    pub(super) fn next(&mut self, retry_after: Duration, random: u64) -> Option<Duration> {
        let limit = if self.has_data { MAX_DOWNLOAD_RETRIES } else { MAX_RETRIES };
        if self.retries >= limit || retry_after > MAX_RETRY_AFTER {
            return None;
        }
        if std::mem::take(&mut self.has_progressed) {
            return Some(RESUME_DELAY.max(retry_after));
        }
        let delay = DELAYS.delay(self.retries);
        self.retries += 1;
        Some((delay + backoff::jitter(delay, random % 256)).max(retry_after))
    }
}

/// Parses a `Retry-After` header: a number of seconds or an HTTP date. `now` is in Unix seconds.
pub(super) fn parse_retry_after(header: &str, now: i64) -> Option<Duration> {
    if let Ok(seconds) = header.trim().parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(header.trim()).ok()?;
    Some(Duration::from_secs(date.as_second().saturating_sub(now).try_into().unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn backoff_doubles_and_gives_up() {
        let mut backoff = Backoff::default();
        let delays = std::iter::from_fn(|| backoff.next(Duration::ZERO, 0));
        let delays: Vec<u128> = delays.map(|delay| delay.as_millis()).collect();
        assert_eq!(delays, [250, 500, 1000, 2000, 4000]);
    }

    #[test]
    fn retry_after_is_awaited_up_to_its_limit() {
        let next = |seconds| Backoff::default().next(Duration::from_secs(seconds), 0);
        assert_eq!((next(7), next(61)), (Some(Duration::from_secs(7)), None));
        let parse = |text| parse_retry_after(text, 784_111_770).map(|delay| delay.as_secs());
        assert_eq!(parse(" 120"), Some(120));
        assert_eq!(parse("Sun, 06 Nov 1994 08:49:37 GMT"), Some(7));
        assert_eq!(parse("Sat, 05 Nov 1994 08:49:37 GMT"), Some(0));
        assert_eq!((parse("-1"), parse("soon")), (None, None));
    }

    proptest! {
        #[test]
        fn a_download_that_keeps_progressing_never_gives_up(
            stalls in proptest::collection::vec(0..=MAX_DOWNLOAD_RETRIES, 0..50),
            random: u64,
        ) {
            let mut backoff = Backoff::default();
            for stalled_attempts in stalls {
                backoff.record_progress();
                for _ in 0..=stalled_attempts {
                    let delay = backoff.next(Duration::ZERO, random);
                    prop_assert!(delay.is_some_and(|delay| delay < DELAYS.max() * 2));
                }
            }
        }
    }
}
