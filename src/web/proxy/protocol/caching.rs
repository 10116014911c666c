//! Keeps the responses of restricted routes out of shared caches, which would serve them to anyone.
//!
//! Pure: no I/O, clock or randomness.

use http::header::CACHE_CONTROL;
use http::{HeaderMap, HeaderValue};

use super::headers::{remove_all, tokens};

/// The directives that concern a browser's own cache.
const KEPT: [&str; 8] = [
    "max-age",
    "no-cache",
    "no-store",
    "no-transform",
    "must-revalidate",
    "immutable",
    "stale-while-revalidate",
    "stale-if-error",
];

/// Sets `Cache-Control: private`, and removes the headers that take precedence over it in a CDN.
pub(super) fn make_private(headers: &mut HeaderMap) {
    let mut value = b"private".to_vec();
    for directive in tokens(headers, &CACHE_CONTROL) {
        let name = directive.split(|byte| *byte == b'=').next().unwrap_or_default();
        if KEPT.iter().any(|kept| name.eq_ignore_ascii_case(kept.as_bytes())) {
            value.extend_from_slice(b", ");
            // The field names of `no-cache` may continue after a comma.
            value.extend_from_slice(if name.eq_ignore_ascii_case(b"no-cache") {
                name
            } else {
                directive
            });
        }
    }
    remove_all(headers, |name| {
        name.as_str().ends_with("-cache-control")
            || matches!(name.as_str(), "surrogate-control" | "edge-control" | "x-accel-expires")
    });
    let value =
        HeaderValue::try_from(value).unwrap_or_else(|_| HeaderValue::from_static("no-store"));
    headers.insert(CACHE_CONTROL, value);
}
