//! Decides when a token or secret is renewed, or replaced by a new one.
//!
//! ```text
//!  issued ──renewable──▶ renew at half of the TTL ──TTL near its maximum, or refused──▶ replace
//!     └─────otherwise──▶ replace after 85 to 95 % of the TTL
//! ```
//!
//! Pure: no I/O, clock or randomness.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_model::vault::{Response, Secret};
use stead_model::{Nanos, Timestamp};
use stead_vault::Renewal;

/// Minimum time between two requests for one token or secret.
const MIN_DELAY: Nanos = Nanos::from_millis(500);
/// Interval at which a missing secret is read again.
const MISSING_INTERVAL: Nanos = Nanos::from_secs(5);
/// Longer lifetimes are cut to this, so that no timestamp overflows.
const MAX_TTL_SECS: u64 = 20 * 365 * 24 * 3600;

/// The next step of a token or secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Lease {
    /// Renew at the given time.
    Renew {
        at: Timestamp,
        /// Lifetime when it was issued, in seconds.
        full_secs: u64,
    },
    /// Get a new one at the given time.
    Replace(Timestamp),
    /// It does not expire.
    Permanent,
}

/// Returns the time at which `permille` of a lifetime has passed.
fn after(now: Timestamp, ttl_secs: u64, permille: u64) -> Timestamp {
    let millis = i64::try_from(ttl_secs.min(MAX_TTL_SECS) * permille).unwrap_or_default();
    now.plus(Nanos::from_millis(millis).max(MIN_DELAY))
}

impl Lease {
    /// Returns the lease of a new token or secret. `random` spreads the requests of many tasks.
    pub(super) fn issued(renewal: Renewal, now: Timestamp, random: u64) -> Self {
        match renewal {
            Renewal { ttl_secs: 0, .. } => Self::Permanent,
            Renewal { ttl_secs, renewable: true } => {
                Self::Renew { at: after(now, ttl_secs, 400 + random % 100), full_secs: ttl_secs }
            }
            Renewal { ttl_secs, .. } => Self::Replace(after(now, ttl_secs, 850 + random % 100)),
        }
    }

    /// Returns the lease after a renewal. Vault shortens the renewals as the maximum TTL nears.
    pub(super) fn renewed(self, renewal: Renewal, now: Timestamp) -> Self {
        let Self::Renew { full_secs, .. } = self else { return self };
        let at = after(now, renewal.ttl_secs, 500);
        let is_last = renewal.ttl_secs < full_secs && renewal.ttl_secs <= (full_secs / 5).max(2);
        if renewal.renewable && !is_last {
            Self::Renew { at, full_secs }
        } else {
            Self::Replace(at)
        }
    }

    /// Returns the lease of a query's result, with consul-template's intervals.
    pub(super) fn of(response: &Response, default: Duration, now: Timestamp, random: u64) -> Self {
        let polled = Renewal { ttl_secs: default.as_secs().max(1), renewable: false };
        let secret = match response {
            Response::Secret(Some(secret)) => secret,
            Response::Secret(None) => return Self::Replace(now.plus(MISSING_INTERVAL)),
            Response::List(_) => return Self::issued(polled, now, random),
        };
        let number = |name: &str| secret.data.get(name)?.as_u64();
        let rotates = ["rotation_period", "rotation_schedule"];
        let rotates = rotates.into_iter().any(|name| secret.data.contains_key(name));
        if let Some(ttl_secs) = number("ttl").filter(|_| rotates && secret.lease_id.is_empty()) {
            // A static role has a new password only after its rotation.
            return Self::Replace(after(now, ttl_secs.saturating_add(1), 1000));
        }
        let renewal = lifetime(secret, now).filter(|renewal| renewal.ttl_secs > 0);
        Self::issued(renewal.unwrap_or(polled), now, random)
    }

    /// Returns the time of the next renewal, if there is one.
    pub(super) fn renew_at(self) -> Option<Timestamp> {
        if let Self::Renew { at, .. } = self { Some(at) } else { None }
    }

    /// Returns the time of the replacement, if no renewal precedes it.
    pub(super) fn replace_at(self) -> Option<Timestamp> {
        if let Self::Replace(at) = self { Some(at) } else { None }
    }
}

fn lifetime(secret: &Secret, now: Timestamp) -> Option<Renewal> {
    if let Some(auth) = &secret.auth {
        return Some(Renewal { ttl_secs: auth.lease_duration, renewable: auth.renewable });
    }
    if !secret.lease_id.is_empty() {
        return Some(Renewal { ttl_secs: secret.lease_duration, renewable: secret.renewable });
    }
    let number = |name: &str| secret.data.get(name)?.as_u64();
    let ttl_secs = match number("expiration") {
        Some(expiry) if secret.data.contains_key("certificate") => {
            expiry.checked_sub(u64::try_from(now.0 / 1_000_000_000).ok()?)?
        }
        _ => number("secret_id_ttl").unwrap_or(secret.lease_duration),
    };
    Some(Renewal { ttl_secs, renewable: false })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    const NOW: Timestamp = Timestamp(1_000_000_000_000);

    proptest! {
        #[test]
        fn a_lease_is_replaced_shortly_before_its_maximum(
            ttl_secs in 4..100_000_u64,
            rounds in 1..20_u64,
            random: u64,
        ) {
            let seconds = |secs: u64| Nanos::from_secs(secs.try_into().unwrap());
            let maximum = NOW.plus(seconds(ttl_secs * rounds));
            let mut expiry = NOW.plus(seconds(ttl_secs));
            let mut lease = Lease::issued(Renewal { ttl_secs, renewable: true }, NOW, random);
            while let Some(now) = lease.renew_at() {
                prop_assert!(now < expiry);
                expiry = now.plus(seconds(ttl_secs)).min(maximum);
                let ttl_secs = expiry.since(now).to_std().as_secs();
                lease = lease.renewed(Renewal { ttl_secs, renewable: true }, now);
            }
            let left = maximum.since(lease.replace_at().unwrap());
            prop_assert!(left > Nanos::ZERO && left <= seconds(ttl_secs / 5 + 3), "{left:?}");
        }
    }

    #[test]
    fn secrets_without_a_lease_are_polled() {
        let delay = |lease_duration, data: serde_json::Value| {
            let data = data.as_object().cloned().unwrap();
            let secret = Secret { lease_duration, data, ..Secret::default() };
            let response = Response::Secret(Some(Box::new(secret)));
            let lease = Lease::of(&response, Duration::from_mins(5), NOW, 50);
            lease.replace_at().unwrap().since(NOW).to_std().as_secs()
        };
        assert_eq!(delay(0, json!({})), 270);
        assert_eq!(delay(30, json!({ "ttl": "30s" })), 27);
        assert_eq!(delay(0, json!({ "certificate": "", "expiration": 2000 })), 900);
        assert_eq!(delay(0, json!({ "rotation_period": 60, "ttl": 12 })), 13);
        assert!(delay(u64::MAX, json!({})) > 0);
    }
}
