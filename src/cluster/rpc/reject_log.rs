//! ◆ Which refused connections are worth a warning: who is refused dials again several times a second, for as long as it runs.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// How long the same is not said again.
const QUIET: Duration = Duration::from_mins(1);
/// How many different ones are told within that time; strangers can make up any number.
const MOST: usize = 64;

/// Those that were told lately.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Refusals {
    told: BTreeMap<(IpAddr, String), Duration>,
}

impl Refusals {
    /// Whether to tell that `peer` was refused for `reason`. `now` is of any clock that is never set.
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
