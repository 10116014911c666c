//! Rewrites a request's target for rules and middlewares, and restores its `//` for the routes
//! that keep them.
//!
//! Rules and middlewares always get the merged path, so a repeated slash evades none of them.
//!
//! Pure: no I/O, clock or randomness.

use std::borrow::Cow;

use http::uri::PathAndQuery;
use http::{Method, Request, StatusCode, Uri};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use super::headers::{INVALID_PATH, Rejection};
use super::path;

/// The characters that RFC 3986 excludes from a path, and that servers such as Tomcat refuse.
const ENCODED: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'<')
    .add(b'>')
    .add(b'?')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

/// The path of a request before its slashes were merged. It has no dot segment.
#[derive(Clone)]
struct Unmerged(String);

/// Percent-encodes the characters of a path that a client should have encoded.
pub(crate) fn encode(path: &str) -> Cow<'_, str> {
    utf8_percent_encode(path, ENCODED).into()
}

fn with_query(mut path: String, uri: &Uri) -> Option<PathAndQuery> {
    path.extend(uri.query().into_iter().flat_map(|query| ["?", query]));
    path.parse().ok()
}

/// Reduces the URI to a normalized path and the query, and returns the loose path.
pub(super) fn normalize<B>(request: &mut Request<B>) -> Result<Option<String>, Rejection> {
    let uri = request.uri();
    if uri.path() == "*" && request.method() == Method::OPTIONS {
        return Err(Rejection(StatusCode::OK, "the request concerns the proxy itself"));
    }
    let encoded = encode(uri.path());
    let paths = path::examine(&encoded).ok_or(INVALID_PATH)?;
    let is_only_merged = paths.normal.is_some() && encoded.split('/').all(|it| path::dots(it) == 0);
    let unmerged = is_only_merged.then(|| Unmerged(encoded.to_string()));
    let is_same = paths.normal.is_none() && encoded.len() == uri.path().len();
    let target = match uri.path_and_query() {
        _ if is_same && uri.authority().is_none() => return Ok(paths.loose),
        // An empty path reads as `/` only while the URI has its scheme.
        Some(it) if is_same && it.as_str().starts_with('/') && it != "/" => it.clone(),
        _ => with_query(paths.normal.unwrap_or_else(|| encoded.to_string()), uri)
            .ok_or(INVALID_PATH)?,
    };
    *request.uri_mut() = target.into();
    if let Some(unmerged) = unmerged {
        request.extensions_mut().insert(unmerged);
    }
    Ok(paths.loose)
}

/// Returns the path with the client's repeated slashes, if it had any.
pub(super) fn with_slashes<B>(request: &Request<B>) -> Option<String> {
    Some(unmerge(request.uri().path(), &request.extensions().get::<Unmerged>()?.0))
}

/// Puts the client's repeated slashes back. Call it after the middlewares.
pub(crate) fn restore_slashes<B>(request: &mut Request<B>) {
    if let Some(target) = with_slashes(request).and_then(|path| with_query(path, request.uri())) {
        *request.uri_mut() = target.into();
        request.extensions_mut().remove::<Unmerged>();
    }
}

/// Gives the segments at the end of `path` the slashes that they have in `original`. The first
/// slash stays single, because URL parsers read `//a/b` as the path `/b` of the host `a`.
fn unmerge(path: &str, original: &str) -> String {
    let (mut start, mut before) = (path, original);
    while let Some((ours, theirs)) = start.rsplit_once('/').zip(before.rsplit_once('/'))
        && ours.1 == theirs.1
        && !ours.0.is_empty()
    {
        (start, before) = (ours.0, theirs.0.trim_end_matches('/'));
    }
    format!("{start}{}", &original[before.len()..])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn slashes_return_to_the_part_that_middlewares_left() {
        for (path, original, expected) in [
            ("/a/b/", "//a///b//", "/a///b//"),
            ("/b/c", "/stripped//b//c", "/b//c"),
            ("/added/a/b", "/a//b", "/added/a//b"),
            ("/other/path", "/a//b", "/other/path"),
        ] {
            assert_eq!(unmerge(path, original), expected);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn restoring_adds_only_inner_slashes(path in "(/[ab]){1,4}/?", original in "/[/ab]{0,9}") {
            let restored = unmerge(&path, &original);
            prop_assert!(!restored.starts_with("//"));
            prop_assert_eq!(path::examine(&restored).unwrap().normal.unwrap_or(restored), path);
        }
    }
}
