//! Exponential backoff. The caller decides which failures are retried, and for how long.

use std::time::Duration;

/// A sequence of delays that grows from a first delay to a maximum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    factor_percent: u32,
}

impl Backoff {
    /// Returns a policy whose delays double. `max` also limits the first delay.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, factor_percent: 200 }
    }

    /// Makes each delay `percent` of the previous one.
    #[must_use]
    pub const fn with_factor_percent(self, percent: u32) -> Self {
        Self { factor_percent: percent, ..self }
    }

    /// Returns the shortest delay.
    pub fn first(self) -> Duration {
        self.first.min(self.max)
    }

    /// Returns the longest delay.
    pub const fn max(self) -> Duration {
        self.max
    }

    /// Returns the delay that follows `previous`. The first delay follows zero.
    pub fn after(self, previous: Duration) -> Duration {
        let grown = previous.checked_mul(self.factor_percent).map_or(self.max, |it| it / 100);
        grown.clamp(self.first(), self.max)
    }

    /// Returns the delay that follows `earlier` other delays.
    pub fn delay(self, earlier: u32) -> Duration {
        let mut delay = self.first();
        for _ in 0..earlier {
            let next = self.after(delay);
            if next == delay {
                break;
            }
            delay = next;
        }
        delay
    }

    /// Starts the sequence.
    pub fn start(self) -> Delays {
        Delays { policy: self, next: self.first() }
    }
}

/// A position in the sequence of a [`Backoff`].
#[derive(Debug, Clone)]
pub struct Delays {
    policy: Backoff,
    next: Duration,
}

impl Delays {
    /// Returns the next delay without advancing.
    pub fn peek(&self) -> Duration {
        self.next
    }

    /// Returns the next delay, and advances.
    pub fn advance(&mut self) -> Duration {
        let delay = self.next;
        self.next = self.policy.after(delay);
        delay
    }

    /// Sleeps for the next delay. Advances only if the sleep completes.
    pub async fn sleep(&mut self) {
        tokio::time::sleep(self.next).await;
        self.advance();
    }

    /// Restarts the sequence, as after a success.
    pub fn reset(&mut self) {
        self.next = self.policy.first();
    }
}

/// Returns `random % 1024` parts in 1024 of `span`. Added to a delay, it keeps many callers from
/// retrying at once.
pub fn jitter(span: Duration, random: u64) -> Duration {
    span.saturating_mul(u32::try_from(random % 1024).unwrap_or_default()) / 1024
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const POLICY: Backoff = Backoff::new(SECOND, Duration::from_secs(5));

    #[test]
    fn delays_double_up_to_the_maximum_and_restart() {
        let mut delays = POLICY.start();
        for (earlier, seconds) in (0..).zip([1, 2, 4, 5, 5]) {
            assert_eq!([POLICY.delay(earlier), delays.advance()], [SECOND * seconds; 2]);
        }
        delays.reset();
        assert_eq!([delays.peek(), POLICY.after(Duration::ZERO)], [SECOND; 2]);
        assert_eq!(POLICY.with_factor_percent(150).delay(2).as_millis(), 2250);
    }

    #[test]
    fn extreme_settings_do_not_overflow() {
        assert_eq!(Backoff::new(SECOND, Duration::MAX).delay(u32::MAX), Duration::MAX);
        assert_eq!(Backoff::new(Duration::ZERO, SECOND).delay(u32::MAX), Duration::ZERO);
        assert_eq!(Backoff::new(Duration::MAX, SECOND).delay(0), SECOND);
    }

    #[test]
    fn jitter_is_less_than_its_span() {
        let millis = [0, 512, 1024, u64::MAX].map(|random| jitter(SECOND, random).as_millis());
        assert_eq!(millis, [0, 500, 0, 999]);
    }
}
