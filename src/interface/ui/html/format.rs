//! Formatting of numbers, IDs and times.
//!
//! Pure: no I/O, clock or randomness.

use maud::{Markup, html};
pub(crate) use stead_api::size::binary as bytes;
use stead_model::Timestamp;
use stead_sys::error::split_hint;

const NANOS_PER_SEC: i64 = 1_000_000_000;

/// Phrases of the system and of libraries, in lowercase, and their meaning.
const CAUSES: [(&str, &[&str]); 8] = [
    ("Nothing accepts connections at that address", &["connection refused"]),
    ("The host name was not found", &["dns error", "failed to lookup address", "no such host"]),
    ("The host cannot be reached", &["no route to host", "network is unreachable"]),
    ("The host did not respond in time", &["connection timed out", "operation timed out"]),
    ("The host closed the connection", &["connection reset", "connection closed before"]),
    ("The host's certificate is not trusted", &["invalid peer certificate"]),
    ("The disk is full", &["no space left on device", "disk quota exceeded"]),
    ("The disk is read-only", &["read-only file system"]),
];
/// Links of an error chain that name only a layer of the HTTP client.
const LAYERS: [&str; 4] =
    ["error sending request", "client error (Connect)", "tcp connect error", "dns error"];

/// Returns the first eight characters of a UUID.
pub(crate) fn short_id(id: &str) -> &str {
    id.get(..8).unwrap_or(id)
}

pub(crate) fn mebibytes(mib: i64) -> String {
    bytes(mib.unsigned_abs().saturating_mul(1024 * 1024))
}

/// Formats a CPU amount, as in `250 MHz` or `2.4 GHz`.
pub(crate) fn megahertz(mhz: f64) -> String {
    if mhz < 999.5 { format!("{mhz:.0} MHz") } else { format!("{:.1} GHz", mhz / 1_000.0) }
}

/// Returns `part / whole`, or 0 if `whole` is 0.
#[expect(clippy::cast_precision_loss, reason = "the result is only displayed")]
pub(crate) fn ratio(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 / whole as f64 }
}

pub(crate) fn percent(ratio: f64) -> String {
    format!("{:.0}%", ratio * 100.0)
}

/// Formats a count with a noun whose plural ends in `s`, as in `2 jobs`.
pub(crate) fn count(number: impl std::fmt::Display, noun: &str) -> String {
    let number = number.to_string();
    format!("{number} {noun}{}", if number == "1" { "" } else { "s" })
}

pub(crate) fn capitalize(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().into_iter().flat_map(char::to_uppercase).chain(chars).collect()
}

/// Shortens text to `max_chars`, with an ellipsis.
pub(crate) fn truncate(text: &str, max_chars: usize) -> String {
    match text.char_indices().nth(max_chars) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Formats nanoseconds in their largest unit, as in `5 min` or `3 days`.
pub(crate) fn duration(nanos: i64) -> String {
    match nanos.max(0) / NANOS_PER_SEC {
        secs @ ..60 => format!("{secs} s"),
        secs @ ..3_600 => format!("{} min", secs / 60),
        secs @ ..172_800 => format!("{} h", secs / 3_600),
        secs => format!("{} days", secs / 86_400),
    }
}

/// Returns the Unix nanoseconds of an RFC 3339 time, or 0 if it is unset.
pub(crate) fn nanos(rfc3339: &str) -> i64 {
    Timestamp::parse_rfc3339(rfc3339).map_or(0, |time| time.0.max(0))
}

fn whole_seconds(nanos: i64) -> String {
    Timestamp(nanos - nanos.rem_euclid(NANOS_PER_SEC)).rfc3339()
}

/// Renders a time relative to `now`, as in `5 min ago` or `in 2 h`. The tooltip has the local time.
pub(crate) fn ago(nanos: i64, now: i64) -> Markup {
    if nanos <= 0 {
        return none();
    }
    let text = match now.saturating_sub(nanos) {
        age if age <= -NANOS_PER_SEC => format!("in {}", duration(age.saturating_neg())),
        age if age < 60 * NANOS_PER_SEC => "just now".to_owned(),
        age => format!("{} ago", duration(age)),
    };
    html! { time datetime=(whole_seconds(nanos)) { (text) } }
}

/// Renders a date and time, which the script converts to the browser's time zone.
pub(crate) fn time(nanos: i64) -> Markup {
    local_time(nanos, "full")
}

/// Like [`time`], with only the hour and minute.
pub(crate) fn clock(nanos: i64) -> Markup {
    local_time(nanos, "clock")
}

fn local_time(nanos: i64, style: &str) -> Markup {
    if nanos <= 0 {
        return none();
    }
    let utc = whole_seconds(nanos);
    let text = if style == "clock" { utc.get(11..16).unwrap_or_default() } else { &utc };
    html! { time datetime=(utc) data-local=(style) { (text) } }
}

/// Renders the placeholder for a missing value.
pub(crate) fn none() -> Markup {
    html! { span.muted { "–" } }
}

/// Returns the message in the text of an error, and then its hint if it has one.
pub(crate) fn message_and_hint(text: &str) -> impl Iterator<Item = &str> {
    let (message, hint) = split_hint(text);
    std::iter::once(message).chain(hint)
}

/// Starts a chain of errors with its cause in plain words. Any other text stays as it is.
pub(crate) fn cause_first(text: &str) -> String {
    let lower = text.to_lowercase();
    let is_link = |phrase: &&str| lower.split(": ").skip(1).any(|it| it.starts_with(*phrase));
    match CAUSES.iter().find(|(_, phrases)| phrases.iter().any(is_link)) {
        Some((cause, _)) if !text.starts_with(*cause) => {
            let links: Vec<&str> = text.split(": ").filter(|it| !LAYERS.contains(it)).collect();
            format!("{cause}. Details: {}", links.join(": "))
        }
        _ => text.to_owned(),
    }
}

/// A text with a time in it. The script replaces it with `pattern`, in which `{full}`, `{day}` and
/// `{clock}` stand for that time in the browser's zone.
#[derive(Debug)]
pub(crate) struct LocalText {
    pub(crate) text: String,
    pub(crate) pattern: Option<String>,
    pub(crate) nanos: i64,
}

impl LocalText {
    /// Returns the text for a pattern that has only `{full}`.
    pub(crate) fn new(pattern: String, nanos: i64) -> Self {
        Self {
            text: pattern.replace("{full}", &whole_seconds(nanos)),
            pattern: Some(pattern),
            nanos,
        }
    }

    pub(crate) fn span(&self) -> Markup {
        html! { span data-time=(whole_seconds(self.nanos)) data-pattern=[&self.pattern] { (self.text) } }
    }

    pub(crate) fn option(&self, value: &str, is_selected: bool) -> Markup {
        html! { option value=(value) selected[is_selected] data-time=(whole_seconds(self.nanos)) data-pattern=[&self.pattern] { (self.text) } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_times_use_their_largest_unit() {
        let now = 1_000_000 * NANOS_PER_SEC;
        for (age, text) in
            [(5, "just now"), (61, "1 min ago"), (-7_200, "in 2 h"), (259_200, "3 days ago")]
        {
            let html = ago(now - age * NANOS_PER_SEC, now).into_string();
            assert!(html.ends_with(&format!(">{text}</time>")), "{html}");
        }
    }

    #[test]
    fn text_is_cut_between_characters() {
        assert_eq!([truncate("äöü", 2), truncate("äöü", 3)], ["äö…", "äöü"]);
    }

    #[test]
    fn a_chain_of_errors_starts_with_its_cause() {
        let shown = cause_first("failed to send: tcp connect error: No route to host");
        assert_eq!(shown, "The host cannot be reached. Details: failed to send: No route to host");
        assert_eq!(cause_first(&shown), shown);
        assert_eq!(cause_first("invalid name: `dns error`"), "invalid name: `dns error`");
    }
}
