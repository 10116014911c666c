//! Normalizes a request's path, so that a rule and an instance see the same one.
//!
//! Pure: no I/O, clock or randomness.

/// The result for a path that is not already unambiguous.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Paths {
    /// The path to forward, if it differs: without dot segments and empty segments.
    pub(crate) normal: Option<String>,
    /// The path as some servers read it, if it differs: they take `%2F`, `%5C` and `\` for `/`, and
    /// ignore `;` with the rest of its segment. Both paths must select the same route.
    pub(crate) loose: Option<String>,
}

/// Returns `None` for a path that is invalid, or has a dot segment for only some servers.
pub(crate) fn examine(path: &str) -> Option<Paths> {
    let bytes = path.as_bytes();
    if bytes.first() != Some(&b'/') {
        return None;
    }
    let is_special = |pair: &[u8]| matches!(pair, [b'/', b'/' | b'.'] | [_, b'%' | b'\\' | b';']);
    if !bytes.windows(2).any(is_special) {
        return Some(Paths::default());
    }
    let is_escape = |rest: &str| match rest.as_bytes() {
        [b'0', b'0', ..] => false,
        [high, low, ..] => high.is_ascii_hexdigit() && low.is_ascii_hexdigit(),
        _ => false,
    };
    if !path.split('%').skip(1).all(is_escape) {
        return None;
    }
    let normal = resolve(path.split('/'));
    let decoded = [
        ("%2F", "/"),
        ("%2f", "/"),
        ("%5C", "/"),
        ("%5c", "/"),
        ("\\", "/"),
        ("%3B", ";"),
        ("%3b", ";"),
    ]
    .into_iter()
    .fold(normal.clone(), |path, (from, to)| path.replace(from, to));
    let segments = decoded.split('/').map(|one| one.split_once(';').map_or(one, |(name, _)| name));
    if segments.clone().any(|segment| dots(segment) > 0) {
        return None;
    }
    let loose = Some(resolve(segments)).filter(|loose| *loose != normal);
    Some(Paths { normal: Some(normal).filter(|normal| normal != path), loose })
}

/// Returns 1 for `.`, 2 for `..`, also if encoded, and otherwise 0.
pub(super) fn dots(segment: &str) -> u8 {
    let is = |form: &str| segment.eq_ignore_ascii_case(form);
    if is(".") || is("%2e") {
        1
    } else {
        2 * u8::from(["..", ".%2e", "%2e.", "%2e%2e"].into_iter().any(is))
    }
}

fn resolve<'a>(segments: impl Iterator<Item = &'a str>) -> String {
    let (mut path, mut is_directory) = (String::new(), true);
    for segment in segments {
        let dots = dots(segment);
        is_directory = segment.is_empty() || dots > 0;
        if dots == 2 {
            path.truncate(path.rfind('/').unwrap_or(0));
        } else if !is_directory {
            path.push('/');
            path.push_str(segment);
        }
    }
    if is_directory {
        path.push('/');
    }
    path
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn paths_are_normalized_or_rejected() {
        for (path, normal, loose) in [
            ("/a/b.c/", None, None),
            ("/.well-known/a%20b", None, None),
            ("//a///b/", Some("/a/b/"), None),
            ("/a/../../b/.", Some("/b/"), None),
            ("/a/%2e%2E/b", Some("/b"), None),
            ("/a/..", Some("/"), None),
            ("/queues/%2F/a", None, Some("/queues/a")),
            ("/;x/admin;y/a\\b", None, Some("/admin/a/b")),
        ] {
            let paths = examine(path).unwrap();
            assert_eq!(
                (paths.normal.as_deref(), paths.loose.as_deref()),
                (normal, loose),
                "{path}"
            );
        }
        for path in ["", "*", "/%", "/%zz", "/a%00", "/a/..%2Fb", "/a/..;/b", "/a\\%2e%2e\\b"] {
            assert_eq!(examine(path), None, "{path}");
        }
    }

    proptest! {
        #[test]
        fn normalizing_twice_changes_nothing(path in r"/(/|\.|%2e|%2F|%5c|;|\\|a|é|%){0,12}") {
            if let Some(Paths { normal, loose }) = examine(&path) {
                let normal = normal.unwrap_or(path);
                prop_assert!(!normal.contains("//") && normal.split('/').all(|it| dots(it) == 0));
                prop_assert_eq!(examine(&normal), Some(Paths { normal: None, loose }));
            }
        }
    }
}
