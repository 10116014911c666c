//! URLs of pages and API routes. Every variable part is percent-encoded here.
//!
//! Pure: no I/O, clock or randomness.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use stead_model::job_alias;

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// Encodes one path segment or query value.
pub(crate) fn escape(text: &str) -> String {
    match text {
        // The API would resolve these as relative paths.
        "." | ".." => text.replace('.', "%2E"),
        _ => utf8_percent_encode(text, RESERVED).to_string(),
    }
}

/// Appends query fields to `url`, and omits those with an empty value.
pub(crate) fn with_query(url: &str, fields: &[(&str, &str)]) -> String {
    let mut url = url.to_owned();
    for (name, value) in fields.iter().filter(|(_, value)| !value.is_empty()) {
        url.push(if url.contains('?') { '&' } else { '?' });
        url.extend([&escape(name), "=", &escape(value)]);
    }
    url
}

/// Returns the API path that reads secret values for display, which the audit log records.
pub(crate) fn shown(path: &str) -> String {
    with_query(path, &[("reveal", "true"), ("shown", "true")])
}

/// Encodes a job ID, or its alias if it is too long for a URL.
fn job_segment(id: &str) -> String {
    escape(job_alias::alias(id.as_bytes()).as_deref().unwrap_or(id))
}

/// Returns the API path of a job's resource. `suffix` is empty or like `/allocations`.
pub(crate) fn job_api(namespace: &str, id: &str, suffix: &str) -> String {
    with_query(&format!("/v1/job/{}{suffix}", job_segment(id)), &[("namespace", namespace)])
}

/// Returns the API path of a node's allocations, each without the other groups of its job.
pub(crate) fn node_allocations_api(node_id: &str) -> String {
    format!("/v1/node/{}/allocations?own_group=true", escape(node_id))
}

/// Returns the page of a job. The path is the same as in Nomad.
pub(crate) fn job(namespace: &str, id: &str) -> String {
    format!("/ui/jobs/{}@{}", job_segment(id), escape(namespace))
}

/// Returns the page of a project.
pub(crate) fn project(namespace: &str, name: &str) -> String {
    format!("/ui/projects/{}@{}", escape(name), escape(namespace))
}

/// Returns the API path of a project's resource. `suffix` is empty or like `/plan`.
pub(crate) fn project_api(namespace: &str, name: &str, suffix: &str) -> String {
    with_query(&format!("/v1/project/{}{suffix}", escape(name)), &[("namespace", namespace)])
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
