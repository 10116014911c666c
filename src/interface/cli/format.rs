//! Formatting of IDs, times, durations and JSON for display. Pure: no I/O, clock or randomness.

use serde_json::Value;
use stead_api::duration;
use stead_model::policy::PeriodicConfig;
use stead_model::{Nanos, Timestamp};

pub use stead_api::size::binary as bytes;

/// Shortens an ID to eight characters, unless `verbose`.
pub fn id(full: &str, verbose: bool) -> String {
    if verbose { full.to_owned() } else { full.get(..8).unwrap_or(full).to_owned() }
}

/// Replaces an empty string with `<none>`.
pub(super) fn or_none(text: &str) -> String {
    if text.is_empty() { "<none>".to_owned() } else { text.to_owned() }
}

/// Formats Unix nanoseconds as RFC 3339, truncated to seconds. Zero is `N/A`.
pub fn time(nanos: i64) -> String {
    if nanos == 0 {
        return "N/A".to_owned();
    }
    Timestamp(nanos - nanos.rem_euclid(1_000_000_000)).rfc3339()
}

/// Truncates an RFC 3339 time to seconds. An unset or invalid time is `N/A`.
pub(super) fn time_text(text: &str) -> String {
    Timestamp::parse_rfc3339(text).map_or_else(|| "N/A".to_owned(), |time| self::time(time.0))
}

/// Formats the next launch of a periodic job. Returns `None` if it is disabled or has no future
/// launch.
pub(super) fn next_launch(periodic: &PeriodicConfig, now: i64) -> Option<String> {
    let next = periodic.next_launch(Timestamp(now)).filter(|_| periodic.enabled)?;
    Some(launch(next, now))
}

/// Formats a launch time followed by the time remaining.
pub(super) fn launch(at: Timestamp, now: i64) -> String {
    format!("{} ({})", time(at.0), from_now(at, now))
}

/// Formats the time until `at`, as in `5m0s from now`.
pub(super) fn from_now(at: Timestamp, now: i64) -> String {
    let left = duration::round(at.since(Timestamp(now)), Nanos::from_secs(1));
    format!("{} from now", duration::format(left))
}

/// Formats the time since `nanos` in its two largest units, as in `1h2m ago`.
pub(super) fn ago(nanos: i64, now: i64) -> String {
    if nanos == 0 {
        return "N/A".to_owned();
    }
    let secs = now.saturating_sub(nanos).max(0) / 1_000_000_000;
    format!("{} ago", span(secs))
}

/// Formats seconds in their two largest units: `3d4h`, `1h2m`, `5m3s`, `7s`.
pub(super) fn span(secs: i64) -> String {
    const UNITS: [(i64, &str); 6] =
        [(31_536_000, "y"), (2_592_000, "mo"), (86_400, "d"), (3_600, "h"), (60, "m"), (1, "s")];
    let Some(first) = UNITS.iter().position(|(unit, _)| secs >= *unit) else {
        return "0s".to_owned();
    };
    let (unit, name) = UNITS[first];
    let rest = match UNITS.get(first + 1) {
        Some((smaller, name)) if secs % unit / smaller > 0 => {
            format!("{}{name}", secs % unit / smaller)
        }
        Some(_) | None => String::new(),
    };
    format!("{}{name}{rest}", secs / unit)
}

/// Pretty-prints JSON with four-space indentation, as Nomad does.
pub fn json(value: &Value) -> String {
    let mut out = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    let mut serializer = serde_json::Serializer::with_formatter(&mut out, formatter);
    match serde::Serialize::serialize(value, &mut serializer) {
        Ok(()) => String::from_utf8_lossy(&out).into_owned(),
        Err(_) => value.to_string(),
    }
}

/// Formats Unix nanoseconds as an absolute time if `verbose`, and otherwise as an age.
pub(super) fn time_or_age(nanos: i64, now: i64, verbose: bool) -> String {
    if verbose { time(nanos) } else { ago(nanos, now) }
}

/// Formats a size given in MiB.
pub(super) fn mebibytes(mib: i64) -> String {
    bytes(mib.unsigned_abs().saturating_mul(1024 * 1024))
}

/// Formats a JSON string without its quotes, and any other value as JSON.
pub(super) fn scalar(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_show_their_two_largest_units() {
        assert_eq!(span(0), "0s");
        assert_eq!(span(59), "59s");
        assert_eq!(span(61), "1m1s");
        assert_eq!(span(3_600), "1h");
        assert_eq!(span(90_061), "1d1h");
    }
}
