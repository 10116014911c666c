//! ◆ How ids, times, sizes and JSON fields are shown.

use serde_json::Value;
use stead_api::duration;
pub(super) use stead_api::size::binary as bytes;
use stead_model::policy::PeriodicConfig;
use stead_model::{Nanos, Timestamp};

/// A text field of an answer; empty when it is not there.
pub(super) fn text<'a>(value: &'a Value, field: &str) -> &'a str {
    value[field].as_str().unwrap_or_default()
}

/// A whole number of an answer; 0 when it is not there.
pub(super) fn number(value: &Value, field: &str) -> i64 {
    value[field].as_i64().unwrap_or_default()
}

/// Whether a field of an answer is true.
pub(super) fn is_true(value: &Value, field: &str) -> bool {
    value[field].as_bool().unwrap_or_default()
}

/// The elements of a list; none when it is null.
pub(super) fn list<'a>(value: &'a Value, field: &str) -> &'a [Value] {
    value[field].as_array().map(Vec::as_slice).unwrap_or_default()
}

/// An id as people see it: eight characters, all with `verbose`.
pub(super) fn id(full: &str, verbose: bool) -> String {
    if verbose { full.to_owned() } else { full.get(..8).unwrap_or(full).to_owned() }
}

/// `<none>` for nothing.
pub(super) fn or_none(text: &str) -> String {
    if text.is_empty() { "<none>".to_owned() } else { text.to_owned() }
}

/// A time of nanoseconds, to the second; `N/A` for none.
pub(super) fn time(nanos: i64) -> String {
    if nanos == 0 {
        return "N/A".to_owned();
    }
    Timestamp(nanos - nanos.rem_euclid(1_000_000_000)).rfc3339()
}

/// A time of RFC 3339 text, to the second; `N/A` for none.
pub(super) fn time_text(text: &str) -> String {
    Timestamp::parse_rfc3339(text).map_or_else(|| "N/A".to_owned(), |time| self::time(time.0))
}

/// When a periodic job is launched next, and how long it is until then; none when it is not.
pub(super) fn next_launch(periodic: &Value, now: i64) -> Option<String> {
    let config: PeriodicConfig = serde_json::from_value(periodic.clone()).ok()?;
    let next = config.next_launch(Timestamp(now)).filter(|_| config.enabled)?;
    Some(launch(next, now))
}

/// A launch, and how long it is until then.
pub(super) fn launch(at: Timestamp, now: i64) -> String {
    format!("{} ({})", time(at.0), from_now(at, now))
}

/// How long it is until then.
pub(super) fn from_now(at: Timestamp, now: i64) -> String {
    let left = duration::round(at.since(Timestamp(now)), Nanos::from_secs(1));
    format!("{} from now", duration::format(left))
}

/// How long ago: the two largest units, as `1h2m ago`.
pub(super) fn ago(nanos: i64, now: i64) -> String {
    if nanos == 0 {
        return "N/A".to_owned();
    }
    let secs = now.saturating_sub(nanos).max(0) / 1_000_000_000;
    format!("{} ago", span(secs))
}

/// Seconds as the two largest units: `3d4h`, `1h2m`, `5m3s`, `7s`.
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

/// What people see of an answer when they ask for JSON: indented by four, as Nomad prints it.
pub(super) fn json(value: &Value) -> String {
    let mut out = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    let mut serializer = serde_json::Serializer::with_formatter(&mut out, formatter);
    match serde::Serialize::serialize(value, &mut serializer) {
        Ok(()) => String::from_utf8_lossy(&out).into_owned(),
        Err(_) => value.to_string(),
    }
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
