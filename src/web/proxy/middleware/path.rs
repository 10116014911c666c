//! The middlewares that change the path. They work on its percent-encoded form, and keep the query.

use std::borrow::Cow;

use http::{HeaderValue, StatusCode, Uri};
use percent_encoding::percent_decode_str;
use stead_routes::rule::Pattern;

use super::Flow;
use super::replace::replace_all;
use crate::body::{self, Request};
use crate::protocol::target::encode;

pub(super) fn strip_prefix(request: &mut Request, prefixes: &[String]) -> Flow<'static> {
    let path = request.uri().path();
    let prefix = prefixes.iter().map(|prefix| encode(prefix)).find(|it| path.starts_with(&**it));
    prefix.map_or(Flow::Next, |prefix| strip(request, prefix.len()))
}

pub(super) fn strip_prefix_regex(request: &mut Request, patterns: &[Pattern]) -> Flow<'static> {
    let matches = patterns.iter().filter_map(|pattern| pattern.regex().find(request.uri().path()));
    let prefix = matches.map(|found| found.range()).find(|it| it.start == 0 && it.end > 0);
    prefix.map_or(Flow::Next, |prefix| strip(request, prefix.end))
}

fn strip(request: &mut Request, length: usize) -> Flow<'static> {
    let uri = request.uri().clone();
    let (prefix, rest) = uri.path().split_at(length);
    append(request, "x-forwarded-prefix", prefix);
    set(request, rest)
}

pub(super) fn add_prefix(request: &mut Request, prefix: &str) -> Flow<'static> {
    let path = format!("{}{}", encode(prefix), request.uri().path());
    set(request, &path)
}

pub(super) fn replace(request: &mut Request, path: &str) -> Flow<'static> {
    let old = request.uri().clone();
    // Unlike `X-Forwarded-Prefix`, a client's value has survived until here.
    request.headers_mut().remove("x-replaced-path");
    append(request, "x-replaced-path", old.path());
    set(request, &encode(path))
}

pub(super) fn replace_regex(
    request: &mut Request,
    pattern: &Pattern,
    replacement: &str,
) -> Flow<'static> {
    if replacement.is_empty() || !pattern.is_match(request.uri().path()) {
        return Flow::Next;
    }
    match replace_all(pattern, request.uri().path(), replacement) {
        Some(path) => replace(request, &path),
        None => Flow::Respond(body::status(StatusCode::URI_TOO_LONG)),
    }
}

fn append(request: &mut Request, name: &'static str, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        request.headers_mut().append(name, value);
    }
}

/// Whether any server would find `.` or `..` in the path. Some decode it first, take `\` for `/`,
/// or end a segment at `;`.
fn has_dot_segment(path: &str) -> bool {
    let decoded: Cow<'_, [u8]> = percent_decode_str(path).into();
    let mut segments = decoded.split(|byte| matches!(byte, b'/' | b'\\'));
    segments.any(|it| matches!(it, [b'.'] | [b'.', b'.'] | [b'.', b'.', b';', ..]))
}

/// Answers 400 if the change created a dot segment, as `/app../admin` without `/app` would. The
/// instance would resolve it to a path that another route protects.
fn set(request: &mut Request, path: &str) -> Flow<'static> {
    let slash = if path.starts_with('/') { "" } else { "/" };
    let target = match request.uri().query() {
        Some(query) => format!("{slash}{path}?{query}"),
        None => format!("{slash}{path}"),
    };
    match Uri::try_from(target) {
        Ok(uri) if !has_dot_segment(path) => {
            *request.uri_mut() = uri;
            Flow::Next
        }
        _ => Flow::Respond(body::status(StatusCode::BAD_REQUEST)),
    }
}
