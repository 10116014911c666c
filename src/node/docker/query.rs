//! Query parameters in Docker's formats. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_model::Timestamp;

use crate::error::ApiError;

/// The parameters of a request.
#[derive(Debug, Clone, Default)]
pub(crate) struct Query(BTreeMap<String, String>);

impl Query {
    pub(crate) fn parse(text: &str) -> Self {
        Self(form_urlencoded::parse(text.as_bytes()).into_owned().collect())
    }

    /// Returns a parameter, or an empty string.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", |value| value.trim())
    }

    /// Returns a boolean parameter, or `None` if it is absent.
    pub(crate) fn flag(&self, name: &str) -> Option<bool> {
        let value = self.0.get(name)?.trim().to_ascii_lowercase();
        Some(!matches!(value.as_str(), "" | "0" | "no" | "false" | "none"))
    }

    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.flag(name) == Some(true)
    }

    /// Returns a time in Unix seconds with an optional fraction, or in RFC 3339. Zero and earlier
    /// times mean that it is unset.
    pub(crate) fn time(&self, name: &str) -> Result<Option<Timestamp>, ApiError> {
        let text = self.text(name);
        if text.is_empty() {
            return Ok(None);
        }
        let time = unix_time(text).or_else(|| Timestamp::parse_rfc3339(text));
        let time = time.ok_or_else(|| {
            ApiError::Invalid(format!("invalid {name} {text:?}: expected Unix seconds"))
        })?;
        Ok(Some(time).filter(|time| time.0 > 0))
    }
}

fn unix_time(text: &str) -> Option<Timestamp> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let nanos: i64 = format!("{fraction:0<9.9}").parse().ok()?;
    let seconds: i64 = seconds.parse().ok()?;
    Some(Timestamp(seconds.saturating_mul(1_000_000_000).saturating_add(nanos)))
}

/// Returns whole Unix seconds.
pub(crate) fn seconds(time: Timestamp) -> i64 {
    time.0.max(0) / 1_000_000_000
}
