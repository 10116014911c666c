//! Request paths for jobs whose ID does not fit into a URL. Pure: no I/O, clock or randomness.

use stead_model::job_alias;

/// Returns `path` with an overlong job ID replaced by its alias, or `None` for any other path.
pub(super) fn with_alias(path: &str) -> Option<String> {
    let rest = path.strip_prefix("/v1/job/")?;
    let (escaped, suffix) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let mut parts = escaped.split('%');
    let mut id = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (hex, plain) = part.split_at_checked(2)?;
        id.push(u8::from_str_radix(hex, 16).ok()?);
        id.extend_from_slice(plain.as_bytes());
    }
    let alias = job_alias::alias(&id)?;
    Some(format!("/v1/job/{alias}{suffix}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::escape;

    #[test]
    fn only_an_overlong_id_is_replaced() {
        let id = "a/é".repeat(20_000);
        let alias = job_alias::alias(id.as_bytes()).unwrap();
        let path = format!("/v1/job/{}/summary", escape(&id));
        assert_eq!(with_alias(&path), Some(format!("/v1/job/{alias}/summary")));
        assert_eq!(with_alias("/v1/job/web%2Fa/summary"), None);
    }
}
