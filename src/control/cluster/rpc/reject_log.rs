//! Rate limit for warnings about rejected connections. A rejected agent redials several times a
//! second for as long as it runs. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// Time during which an identical warning is suppressed.
const SUPPRESS_INTERVAL: Duration = Duration::from_mins(1);
/// Distinct warnings per interval. Untrusted peers can produce any number of them.
const MAX_WARNINGS: usize = 64;

/// Recently logged rejections.
#[derive(Debug, Default)]
pub(crate) struct RejectLogLimiter {
    logged: BTreeMap<(IpAddr, String), Duration>,
}

impl RejectLogLimiter {
    /// Returns whether to log that `peer` was rejected for `reason`. `now` comes from a monotonic
    /// clock.
    pub(crate) fn should_log(&mut self, peer: IpAddr, reason: &str, now: Duration) -> bool {
        self.logged.retain(|_, at| now.saturating_sub(*at) < SUPPRESS_INTERVAL);
        let rejection = (peer, reason.to_owned());
        let should_log = self.logged.len() < MAX_WARNINGS && !self.logged.contains_key(&rejection);
        if should_log {
            self.logged.insert(rejection, now);
        }
        should_log
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_are_logged_once_a_minute_and_floods_are_capped() {
        let (peer, at) = (|last| IpAddr::from([10, 0, 0, last]), Duration::from_secs);
        let mut limiter = RejectLogLimiter::default();
        assert!(limiter.should_log(peer(1), "unknown", at(0)));
        assert!(limiter.should_log(peer(1), "ended", at(1)));
        assert!(!limiter.should_log(peer(1), "unknown", at(59)));
        assert!(limiter.should_log(peer(1), "unknown", at(60)));
        let logged = (0..=255).filter(|last| limiter.should_log(peer(*last), "unknown", at(200)));
        assert_eq!(logged.count(), MAX_WARNINGS);
    }
}
