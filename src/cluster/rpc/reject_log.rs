//! Rate limit for warnings about rejected connections. A rejected agent redials several times a
//! second for as long as it runs. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// Time during which an identical warning is suppressed.
const QUIET: Duration = Duration::from_mins(1);
/// Distinct warnings per interval. Untrusted peers can produce any number of them.
const MOST: usize = 64;

/// Recently logged rejections.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Refusals {
    told: BTreeMap<(IpAddr, String), Duration>,
}

impl Refusals {
    /// Returns whether to log that `peer` was rejected for `reason`. `now` comes from a monotonic
    /// clock.
    pub(in crate::cluster) fn is_news(
        &mut self,
        peer: IpAddr,
        reason: &str,
        now: Duration,
    ) -> bool {
        self.told.retain(|_, at| now.saturating_sub(*at) < QUIET);
        let refusal = (peer, reason.to_owned());
        let is_news = self.told.len() < MOST && !self.told.contains_key(&refusal);
        if is_news {
            self.told.insert(refusal, now);
        }
        is_news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_is_told_once_a_minute_and_a_flood_not_at_all() {
        let (peer, at) = (|last| IpAddr::from([10, 0, 0, last]), Duration::from_secs);
        let mut refusals = Refusals::default();
        assert!(refusals.is_news(peer(1), "unknown", at(0)));
        assert!(refusals.is_news(peer(1), "ended", at(1)));
        assert!(!refusals.is_news(peer(1), "unknown", at(59)));
        assert!(refusals.is_news(peer(1), "unknown", at(60)));
        let told = (0..=255).filter(|last| refusals.is_news(peer(*last), "unknown", at(200)));
        assert_eq!(told.count(), MOST);
    }
}
