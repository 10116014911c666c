//! URLs of pages. Every variable part is percent-encoded here.
//!
//! Pure: no I/O, clock or randomness.

pub(crate) use stead_api_client::escape;
use stead_api_client::job_segment;

/// Appends query fields to `url`, and omits those with an empty value.
pub(crate) fn with_query(url: &str, fields: &[(&str, &str)]) -> String {
    let mut url = url.to_owned();
    for (name, value) in fields.iter().filter(|(_, value)| !value.is_empty()) {
        url.push(if url.contains('?') { '&' } else { '?' });
        url.extend([&escape(name), "=", &escape(value)]);
    }
    url
}

/// The query that reads secret values for display, which the audit log records.
pub(crate) const SHOWN: &[(&str, &str)] = &[("reveal", "true"), ("shown", "true")];

/// Returns the page of a job. The path is the same as in Nomad.
pub(crate) fn job(namespace: &str, id: &str) -> String {
    format!("/ui/jobs/{}@{}", job_segment(id), escape(namespace))
}

/// Returns the page of a project.
pub(crate) fn project(namespace: &str, name: &str) -> String {
    format!("/ui/projects/{}@{}", escape(name), escape(namespace))
}

/// Splits the decoded segment `<id>@<namespace>` into namespace and ID.
pub(crate) fn split_namespace(segment: &str) -> (&str, &str) {
    match segment.rsplit_once('@') {
        Some((id, namespace)) => (namespace, id),
        None => ("default", segment),
    }
}

pub(crate) fn alloc(id: &str) -> String {
    format!("/ui/allocations/{}", escape(id))
}

pub(crate) fn node(id: &str) -> String {
    format!("/ui/nodes/{}", escape(id))
}

pub(crate) fn service(namespace: &str, name: &str) -> String {
    format!("/ui/services/{}@{}", escape(name), escape(namespace))
}

pub(crate) fn variable(namespace: &str, path: &str) -> String {
    format!("/ui/variables/var/{}@{}", escape(path), escape(namespace))
}

/// Returns the login page, which continues to `next`.
pub(crate) fn login(next: &str) -> String {
    let next = if matches!(next, "/ui" | "/ui/") { "" } else { next };
    with_query("/ui/login", &[("next", next)])
}

/// Returns `url` if it is a path in the UI, and otherwise the overview. Use it on every redirect
/// target that comes from a request.
pub(crate) fn local(url: &str) -> &str {
    let is_plain = url.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    let path = url.split(['?', '#']).next().unwrap_or_default().to_ascii_lowercase();
    let leaves_ui = path.split('/').any(|segment| segment.replace("%2e", ".") == "..");
    if url.starts_with("/ui/") && is_plain && !leaves_ui { url } else { "/ui/" }
}

#[cfg(test)]
mod tests {
    use percent_encoding::percent_decode_str;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn redirects_stay_in_the_ui() {
        assert_eq!(local("/ui/jobs?q=a"), "/ui/jobs?q=a");
        let outside = [
            "",
            "//x.example",
            "https://x.example/ui/",
            "/ui/../v1",
            "/ui/%2E./v1",
            "/ui/\\x",
            "/ui/\n",
        ];
        assert_eq!(outside.map(local), ["/ui/"; 7]);
    }

    #[test]
    fn empty_query_values_are_omitted() {
        assert_eq!(with_query("/a", &[("q", "x&y"), ("b", ""), ("c", "1")]), "/a?q=x%26y&c=1");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_job_link_is_one_segment_that_names_the_job(id in ".{1,40}", namespace in "[a-z-]{1,9}") {
            let url = job(&namespace, &id);
            let segment = url.strip_prefix("/ui/jobs/").unwrap();
            prop_assert!(!segment.contains(['/', '?', '#', '"', '<', ' ']));
            let decoded = percent_decode_str(segment).decode_utf8().unwrap();
            prop_assert_eq!(split_namespace(&decoded), (namespace.as_str(), id.as_str()));
        }
    }
}
