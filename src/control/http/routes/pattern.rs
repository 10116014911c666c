//! Path patterns of the route table.
//!
//! | token | matches |
//! |---|---|
//! | `*` | one non-empty segment |
//! | `**` | one or more segments, with their slashes; also the empty segment after a final slash |
//!
//! A pattern has at most two wildcards, and at most one is `**`. The segments after `**` are
//! matched from the end of the path, which lets a job ID contain slashes. Values are not
//! percent-decoded.
//!
//! Pure: no I/O, clock or randomness.

/// The values of a pattern's wildcards, from left to right. Unused entries are empty.
pub(crate) type Params<'a> = [&'a str; 2];

/// Returns the wildcard values if `path` matches `pattern`.
pub(super) fn matches<'a>(pattern: &str, path: &'a str) -> Option<Params<'a>> {
    // Every pattern starts with a literal, so this rejects most rows of a table at once.
    if pattern.as_bytes().first() != path.as_bytes().first() {
        return None;
    }
    let mut params = Params::default();
    let mut slots = params.iter_mut();
    let (mut pattern, mut path) = (Some(pattern), Some(path));
    while let Some(rest) = pattern {
        let (token, tokens_left) = split_first(rest);
        let (value, path_left) = match (token, tokens_left) {
            ("**", None) => (path?, None),
            ("**", Some(suffix)) => {
                let (at, _) = path?.rmatch_indices('/').nth(suffix.matches('/').count())?;
                let (value, rest) = path?.split_at(at);
                (value, rest.strip_prefix('/'))
            }
            _ => split_first(path?),
        };
        match token {
            "*" if value.is_empty() => return None,
            "*" | "**" => *slots.next()? = value,
            literal if literal != value => return None,
            _ => {}
        }
        (pattern, path) = (tokens_left, path_left);
    }
    path.is_none().then_some(params)
}

fn split_first(path: &str) -> (&str, Option<&str>) {
    path.split_once('/').map_or((path, None), |(first, rest)| (first, Some(rest)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_capture_segments() {
        for (pattern, path, expected) in [
            ("jobs", "jobs", Some(["", ""])),
            ("jobs", "jobs/", None),
            ("jobs/", "jobs", None),
            ("jobs", "", None),
            ("node/*", "node/a", Some(["a", ""])),
            ("node/*", "node/", None),
            ("node/*", "node/a/b", None),
            ("service/*/*", "service/a/b", Some(["a", "b"])),
            ("var/**", "var/a/b/", Some(["a/b/", ""])),
            ("var/**", "var/", Some(["", ""])),
            ("var/**", "var", None),
            ("job/**/plan", "job/a/plan/plan", Some(["a/plan", ""])),
            ("job/**/plan", "job/plan", None),
            ("job/**/plan", "job/a/plan/", None),
            ("job/**/versions/*/tag", "job/a/b/versions/v/tag", Some(["a/b", "v"])),
            ("job/**/versions/*/tag", "job/versions/v/tag", None),
        ] {
            assert_eq!(matches(pattern, path), expected, "{pattern} on {path}");
        }
    }
}
