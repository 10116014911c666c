//! Timestamps and durations as integer nanoseconds, which is how Nomad serializes them.
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A duration in nanoseconds. May be negative, as in Nomad (a forced drain is -1).
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Nanos(pub i64);

impl Nanos {
    /// The zero duration.
    pub const ZERO: Self = Self(0);

    /// Creates a duration from seconds.
    pub const fn from_secs(secs: i64) -> Self {
        Self(secs * 1_000_000_000)
    }

    /// Creates a duration from milliseconds.
    pub const fn from_millis(millis: i64) -> Self {
        Self(millis * 1_000_000)
    }

    /// Converts to a `Duration`, clamping negative values to zero.
    pub fn to_std(self) -> std::time::Duration {
        std::time::Duration::from_nanos(u64::try_from(self.0).unwrap_or(0))
    }

    /// Converts from `std`'s type. Saturates at about 292 years.
    pub fn from_std(duration: std::time::Duration) -> Self {
        Self(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
    }
}

/// Nanoseconds since the Unix epoch. Zero means "never".
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// "Never", Nomad's zero time.
    pub const NEVER: Self = Self(0);

    /// Whether this is [`Self::NEVER`].
    pub fn is_never(self) -> bool {
        self.0 == 0
    }

    /// Adds `duration`, saturating on overflow.
    #[must_use]
    pub fn plus(self, duration: Nanos) -> Self {
        Self(self.0.saturating_add(duration.0))
    }

    /// Returns the time elapsed since `earlier`, which is negative if `earlier` is later.
    pub fn since(self, earlier: Self) -> Nanos {
        Nanos(self.0.saturating_sub(earlier.0))
    }

    /// Formats as RFC 3339 in UTC with up to nine fractional digits, like Go. "Never" is year 1.
    pub fn rfc3339(self) -> String {
        if self.is_never() {
            return "0001-01-01T00:00:00Z".to_owned();
        }
        jiff::Timestamp::from_nanosecond(i128::from(self.0))
            .map(|t| t.to_string())
            .unwrap_or_default()
    }

    /// Parses RFC 3339. Year 1 is "never".
    pub fn parse_rfc3339(text: &str) -> Option<Self> {
        if text.starts_with("0001-01-01T00:00:00") {
            return Some(Self::NEVER);
        }
        let parsed: jiff::Timestamp = text.parse().ok()?;
        i64::try_from(parsed.as_nanosecond()).ok().map(Self)
    }
}

/// A reading of the monotonic clock, for timers that must ignore clock changes.
///
/// The clock is aligned with the wall clock at process start, so a value persisted by an earlier
/// process is off only by the wall-clock adjustments made since.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MonotonicTime(pub i64);

impl MonotonicTime {
    /// Adds `duration`, saturating on overflow.
    #[must_use]
    pub fn plus(self, duration: Nanos) -> Self {
        Self(self.0.saturating_add(duration.0))
    }

    /// Returns the time elapsed since `earlier`, which is negative if `earlier` is later.
    pub fn since(self, earlier: Self) -> Nanos {
        Nanos(self.0.saturating_sub(earlier.0))
    }
}

/// For `#[serde(with = "time::rfc3339")]`: serializes a timestamp like Go's `time.Time`.
pub mod rfc3339 {
    use super::{Deserialize as _, Deserializer, Serializer, Timestamp};

    /// Serializes as an RFC 3339 string.
    pub fn serialize<S: Serializer>(time: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&time.rfc3339())
    }

    /// Deserializes an RFC 3339 string. `null` is "never".
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Timestamp, D::Error> {
        let text = Option::<String>::deserialize(deserializer)?;
        text.map_or(Ok(Timestamp::NEVER), |text| {
            Timestamp::parse_rfc3339(&text).ok_or_else(|| {
                serde::de::Error::custom(format!("`{text}` is not an RFC 3339 time"))
            })
        })
    }
}

/// For `#[serde(with = "time::rfc3339_or_null")]`: like [`rfc3339`], but "never" is `null`.
pub mod rfc3339_or_null {
    use super::{Deserializer, Serializer, Timestamp};

    /// Serializes as an RFC 3339 string or `null`.
    pub fn serialize<S: Serializer>(time: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
        if time.is_never() {
            serializer.serialize_none()
        } else {
            super::rfc3339::serialize(time, serializer)
        }
    }

    /// Deserializes an RFC 3339 string. `null` is "never".
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Timestamp, D::Error> {
        super::rfc3339::deserialize(deserializer)
    }
}

#[cfg(test)]
mod tests {
    use super::Timestamp;

    #[test]
    fn rfc3339_round_trips_in_go_format() {
        let time = Timestamp(1_795_377_018_221_236_653);
        assert_eq!(time.rfc3339(), "2026-11-22T19:50:18.221236653Z");
        assert_eq!(Timestamp::parse_rfc3339(&time.rfc3339()), Some(time));
        assert_eq!(Timestamp::NEVER.rfc3339(), "0001-01-01T00:00:00Z");
        assert_eq!(Timestamp::parse_rfc3339("0001-01-01T00:00:00Z"), Some(Timestamp::NEVER));
    }
}
