//! Limits failed attempts with leaky buckets. An attempt is charged before it is checked, so that
//! concurrent ones count, and refunded if it succeeds.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

/// Maximum number of buckets. A further one replaces the emptiest.
const MAX_BUCKETS: usize = 16_384;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Bucket {
    /// A client's network.
    Network(Option<IpAddr>),
    /// The hash of a name, whether or not a user has it.
    Name(String),
    /// A user's ID and a browser in which that user has logged in before.
    Device(String, String),
    /// The codes of a user, by ID. Only a caller with the password reaches it.
    Code(String),
    /// Confirmations of the password by a logged-in user, by ID.
    Confirmation(String),
}

impl Bucket {
    /// Returns the number of attempts at once, and the seconds until each further one.
    fn rate(&self) -> (i64, i64) {
        match self {
            Self::Network(_) | Self::Device(..) | Self::Confirmation(_) => (10, 120),
            // Leaks faster than one network can fill it.
            Self::Name(_) => (20, 60),
            Self::Code(_) => (10, 900),
        }
    }
}

/// Returns the address, or its /64 for IPv6, since one client has all addresses of that.
pub(crate) fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
        address @ IpAddr::V4(_) => address,
    }
}

/// The time at which each bucket is empty, in seconds.
#[derive(Debug, Default)]
pub(crate) struct Throttle(BTreeMap<Bucket, i64>);

impl Throttle {
    /// Charges all buckets. If one is full, charges none and returns the seconds to wait.
    pub(crate) fn charge(&mut self, buckets: &[Bucket], now: i64) -> Result<(), i64> {
        let wait = |bucket: &Bucket| {
            let (burst, interval) = bucket.rate();
            Some(self.0.get(bucket)? - now - (burst - 1) * interval)
        };
        if let Some(wait) = buckets.iter().filter_map(wait).max().filter(|wait| *wait > 0) {
            return Err(wait);
        }
        self.0.retain(|_, empty_at| *empty_at > now);
        for bucket in buckets {
            if self.0.len() >= MAX_BUCKETS
                && let Some(emptiest) = self.0.iter().min_by_key(|it| *it.1).map(|it| it.0.clone())
            {
                self.0.remove(&emptiest);
            }
            *self.0.entry(bucket.clone()).or_insert(now) += bucket.rate().1;
        }
        Ok(())
    }

    pub(crate) fn refund(&mut self, buckets: &[Bucket]) {
        for bucket in buckets {
            if let Some(empty_at) = self.0.get_mut(bucket) {
                *empty_at -= bucket.rate().1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempt(client: u8) -> [Bucket; 2] {
        [Bucket::Network(Some([192, 0, 2, client].into())), Bucket::Name("anna".to_owned())]
    }

    #[test]
    fn one_network_cannot_lock_a_name() {
        let (mut throttle, mut guesses) = (Throttle::default(), 0);
        for now in 0..3_600 {
            guesses += i32::from(throttle.charge(&attempt(1), now).is_ok());
            assert_eq!(throttle.charge(&attempt(2), now), Ok(()));
            throttle.refund(&attempt(2));
        }
        assert_eq!(guesses, 39);
    }

    #[test]
    fn many_networks_share_the_limit_of_a_name_and_refusals_do_not_extend_it() {
        let mut throttle = Throttle::default();
        assert_eq!((0..100).filter(|it| throttle.charge(&attempt(*it), 0).is_ok()).count(), 20);
        assert_eq!(throttle.charge(&attempt(200), 59), Err(1));
        assert_eq!(throttle.charge(&attempt(200), 60), Ok(()));
    }

    #[test]
    fn an_ipv6_network_is_one_client() {
        let of = |text: &str| network(text.parse().unwrap());
        assert_eq!(of("2001:db8::1"), of("2001:db8::ffff:2"));
        assert_ne!(of("2001:db8::1"), of("2001:db8:0:1::1"));
        assert_eq!(of("::ffff:192.0.2.1"), of("192.0.2.1"));
    }
}
