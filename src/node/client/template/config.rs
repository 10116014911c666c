//! Settings of the agent's `client.template` block. Pure: no I/O, clock or randomness.

use std::time::Duration;

use stead_model::Nanos;
use stead_model::task::WaitConfig;
use stead_sys::backoff::Backoff;
use stead_template::ExternalQuery;

use crate::upstream;

/// Nomad's first and longest delay between attempts.
const BACKOFF: Nanos = Nanos::from_millis(250);
const MAX_BACKOFF: Nanos = Nanos::from_secs(60);
/// Shortest delay between attempts, so that a delay of 0 does not flood the server.
const MIN_DELAY: Duration = Duration::from_millis(5);

/// Settings for the templates of all tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TemplateConfig {
    /// The `wait` block of templates that have none.
    pub wait: Option<WaitConfig>,
    /// Lowest `min` and highest `max` of a template's own `wait` block.
    pub wait_bounds: WaitConfig,
    /// Whether `source` and `file` may read absolute paths of the host.
    pub reads_host_files: bool,
    /// Retries of Consul's queries.
    pub consul_retry: RetryPolicy,
    /// Retries of Vault's queries.
    pub vault_retry: RetryPolicy,
    /// Retries of the queries for services and variables.
    pub nomad_retry: RetryPolicy,
}

/// Retry policy of failed queries. By default they are repeated for ever, at most 5 s apart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RetryPolicy {
    /// Number of retries after which a task that waits to start fails, or 0 for no limit.
    pub attempts: usize,
    /// First delay, which doubles with each failure.
    pub backoff: Option<Nanos>,
    /// Longest delay, or 0 for no limit.
    pub max_backoff: Option<Nanos>,
}

impl TemplateConfig {
    /// Returns the debounce times of a template whose `wait` block is `own`.
    pub(super) fn wait_of(&self, own: Option<&WaitConfig>) -> Option<WaitConfig> {
        let Some(own) = own else { return self.wait.clone() };
        let min = own.min.max(self.wait_bounds.min).unwrap_or_default();
        let max = own.max.unwrap_or_else(|| Nanos(min.0.saturating_mul(4))).max(min);
        let max = self.wait_bounds.max.map_or(max, |bound| max.min(bound));
        Some(WaitConfig { min: Some(min.min(max)), max: Some(max) })
    }

    pub(super) fn retry_of(&self, query: &ExternalQuery) -> RetryPolicy {
        match query {
            ExternalQuery::Consul(_) => self.consul_retry,
            ExternalQuery::Vault(_) => self.vault_retry,
        }
    }
}

impl RetryPolicy {
    /// Returns the delay after `failures` consecutive failures, which must be at least 1.
    pub(super) fn delay(self, failures: usize) -> Duration {
        if self.backoff.is_none() && self.max_backoff.is_none() {
            return upstream::retry_after(failures);
        }
        let doublings = u32::try_from(failures.saturating_sub(1).min(12)).unwrap_or_default();
        let limit = self.max_backoff.unwrap_or(MAX_BACKOFF);
        let limit = if limit == Nanos::ZERO { Nanos(i64::MAX) } else { limit };
        let backoff = Backoff::new(self.backoff.unwrap_or(BACKOFF).to_std(), limit.to_std());
        backoff.delay(doublings).max(MIN_DELAY)
    }

    /// Returns whether the first attempt and all retries have failed.
    pub(super) fn is_exhausted(self, failures: usize) -> bool {
        self.attempts > 0 && failures > self.attempts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wait(min: i64, max: i64) -> WaitConfig {
        WaitConfig { min: Some(Nanos(min)), max: Some(Nanos(max)) }
    }

    #[test]
    fn wait_has_a_default_and_bounds() {
        assert_eq!(TemplateConfig::default().wait_of(None), None);
        assert_eq!(TemplateConfig::default().wait_of(Some(&wait(1, 9))), Some(wait(1, 9)));
        let config = TemplateConfig {
            wait: Some(wait(1, 2)),
            wait_bounds: wait(5, 10),
            ..Default::default()
        };
        assert_eq!(config.wait_of(None), Some(wait(1, 2)));
        for (own, bounded) in
            [((1, 99), (5, 10)), ((6, 7), (6, 7)), ((1, 2), (5, 5)), ((20, 30), (10, 10))]
        {
            assert_eq!(config.wait_of(Some(&wait(own.0, own.1))), Some(wait(bounded.0, bounded.1)));
        }
    }

    #[test]
    fn backoff_doubles_up_to_its_maximum() {
        let policy =
            RetryPolicy { attempts: 2, backoff: None, max_backoff: Some(Nanos::from_secs(1)) };
        assert_eq!(
            [1, 2, 3, usize::MAX].map(|n| policy.delay(n).as_millis()),
            [250, 500, 1000, 1000]
        );
        assert!(!policy.is_exhausted(2) && policy.is_exhausted(3));
        assert!(!RetryPolicy::default().is_exhausted(usize::MAX));
    }
}
