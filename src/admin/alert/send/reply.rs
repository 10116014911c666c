//! Decides whether a response reports a delivery, and describes it without secrets.
//!
//! Pure: no I/O, clock or randomness.

use std::time::Duration;

use http::StatusCode;
use serde_json::Value;

use super::SendError;
use crate::config::Channel;
use crate::event::line;

const MAX_REASON_BYTES: usize = 100;
/// Length above which a word is taken for a token.
const MAX_WORD_BYTES: usize = 24;
/// Length from which a word is hidden if it is only a part of a secret.
const MIN_FRAGMENT_BYTES: usize = 6;
const MAX_RETRY_AFTER: Duration = Duration::from_hours(1);
/// The fields with the reason at Telegram, Gotify, Discord, Uptime Kuma and ntfy.
const REASON_FIELDS: [&str; 5] = ["description", "errorDescription", "message", "msg", "error"];

/// Returns the settings of a channel that no error may quote.
pub(super) fn secrets(channel: &Channel) -> String {
    let Channel { url, secret, headers, template, .. } = channel;
    format!("{url} {secret} {} {template}", headers.join(" "))
}

/// Fails unless the server has accepted the request. Some report a failure with status 200.
pub(super) fn check(status: StatusCode, body: &str, secrets: &str) -> Result<(), SendError> {
    let json: Value = serde_json::from_str(body).unwrap_or_default();
    let field = REASON_FIELDS.into_iter().find_map(|field| json[field].as_str());
    let plain = Some(body.trim()).filter(|text| !text.starts_with(['<', '{', '[']));
    let reason = field.or(plain).unwrap_or_default();
    let hint = match (status.as_u16(), reason) {
        // Healthchecks.io
        (200, "OK (not found)") => "the check does not exist; copy its ping URL again",
        (200, "OK (rate limited)") => "the ping was ignored; send at most five a minute",
        (200..=299, _) if json["ok"] != false => return Ok(()),
        (300..=399, _) => "use the URL to which the server redirects",
        (401 | 403, _) => "check the token",
        (200..=299 | 404 | 405 | 410, _) => "check the URL",
        (429, _) => "the server limits the rate of messages",
        (400..=499, _) => "check the fields and the values in the body",
        _ => "check the server's log",
    };
    Err(SendError::Refused { status: with_reason(&status.to_string(), reason, secrets), hint })
}

/// Appends a server's reason to its status. Only plain words that `secrets` lacks are kept.
pub(super) fn with_reason(status: &str, reason: &str, secrets: &str) -> String {
    let is_gap = |it: char| !it.is_alphanumeric() && it != '_';
    let secrets = secrets.to_lowercase();
    let is_safe = |word: &str| {
        let lower = word.to_lowercase();
        let is_acronym = word.len() <= 4 && word.bytes().all(|it| it.is_ascii_uppercase());
        let is_plain = word.starts_with(|it: char| it.is_ascii_alphabetic())
            && word.bytes().skip(1).all(|it| it.is_ascii_lowercase() || it == b'_');
        (is_acronym || is_plain)
            && word.len() <= MAX_WORD_BYTES
            && (word.len() < MIN_FRAGMENT_BYTES || !secrets.contains(&lower))
            && !secrets.split(is_gap).any(|secret| secret == lower)
    };
    let shown = reason.split_whitespace().take(MAX_REASON_BYTES).map(|chunk| {
        if is_safe(chunk.trim_matches(['(', ')', '.', ',', ':', ';', '!'])) { chunk } else { "…" }
    });
    let shown: Vec<&str> = shown.collect();
    if shown.iter().all(|chunk| *chunk == "…") {
        return status.to_owned();
    }
    format!("{status}: \"{}\"", line(&shown.join(" "), MAX_REASON_BYTES))
}

/// Parses a `Retry-After` header: seconds, or an HTTP date. `now` is in Unix seconds.
pub(super) fn retry_after(header: &str, now: i64) -> Option<Duration> {
    let delay = if let Ok(seconds) = header.parse() {
        Duration::try_from_secs_f64(seconds).ok()?
    } else {
        let date = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(header).ok()?;
        Duration::from_secs(date.as_second().saturating_sub(now).try_into().ok()?)
    };
    Some(delay.min(MAX_RETRY_AFTER))
}

/// Reads `text` as each part of a response.
pub(crate) fn fuzz(text: &str) {
    assert!(check(StatusCode::BAD_REQUEST, text, "").is_err());
    assert!(retry_after(text, 0) <= Some(MAX_RETRY_AFTER));
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn retry_after_is_a_delay_or_a_date_and_has_a_limit() {
        let parse = |text| retry_after(text, 784_111_770).map(|delay| delay.as_millis());
        assert_eq!((parse("30"), parse("1.5")), (Some(30_000), Some(1_500)));
        assert_eq!(parse("Sun, 06 Nov 1994 08:49:37 GMT"), Some(7_000));
        assert_eq!((parse("86400"), parse("-1"), parse("NaN")), (Some(3_600_000), None, None));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_quoted_secret_is_hidden(secret in "[x-z]{1,9}|[x-zX-Z7_:/ -]{1,30}", mark in "[ (=/]") {
            let reason = format!("no route for{mark}{secret}.");
            let shown = with_reason("404", &reason, &format!("https://host/{secret}"));
            prop_assert!(shown.starts_with("404: \"no route"), "{}", shown);
            prop_assert!(!shown.to_lowercase().contains(['x', 'y', 'z', '7']), "{}", shown);
        }
    }
}
