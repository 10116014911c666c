//! Validates the URL of a repository, a branch, and a path in a repository.
//!
//! Pure: no I/O, clock or randomness.

use url::Url;

const MAX_URL_BYTES: usize = 1000;
const MAX_NAME_BYTES: usize = 250;

/// Parses a URL, or `user@host:path`. An error never quotes the text, which may hold a password.
pub fn parse_url(text: &str) -> Result<Url, String> {
    let invalid = || {
        "invalid repository URL: expected a form such as `https://example.com/me/site.git` or \
         `git@example.com:me/site.git`"
            .to_owned()
    };
    if text.len() > MAX_URL_BYTES || text.contains(|c: char| c.is_control() || c.is_whitespace()) {
        return Err(invalid());
    }
    let full = match text.split_once(':') {
        Some((host, path)) if host.contains('@') && !text.contains("://") => {
            // The user of a forge has no home directory. For others the path starts there.
            let is_rooted = host.starts_with("git") || host.starts_with("forgejo@");
            let home = if is_rooted || path.starts_with(['/', '~']) { "" } else { "~/" };
            format!("ssh://{host}/{home}{}", path.trim_start_matches('/'))
        }
        Some(_) | None => text.to_owned(),
    };
    let url = Url::parse(&full).map_err(|_| invalid())?;
    if url.password().is_some() || (url.scheme() != "ssh" && !url.username().is_empty()) {
        return Err(
            "invalid repository URL: it contains credentials; hint: remove them, and give \
                    the access token separately"
                .to_owned(),
        );
    }
    let is_plain = |part: &str| {
        !part.starts_with('-')
            && part.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:[]".contains(c))
    };
    let is_valid = matches!(url.scheme(), "http" | "https" | "ssh" | "git")
        && url.host_str().is_some_and(is_plain)
        && is_plain(url.username())
        && url.query().or_else(|| url.fragment()).is_none();
    if is_valid { Ok(url) } else { Err(invalid()) }
}

/// Checks the name of a branch. The empty name selects the default branch.
pub fn check_branch(name: &str) -> Result<(), String> {
    let is_special = |c: char| c.is_control() || c.is_whitespace() || "~^:?*[\\".contains(c);
    if name.len() > MAX_NAME_BYTES
        || name.starts_with(['-', '/'])
        || name.contains(is_special)
        || name.contains("..")
    {
        return Err("invalid branch: expected a name such as `main`".to_owned());
    }
    Ok(())
}

/// Returns a path from the top of a repository without empty and `.` components.
pub fn normalize_path(text: &str) -> Result<String, String> {
    let parts: Vec<&str> = text.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    if text.len() > MAX_NAME_BYTES || text.contains(char::is_control) || parts.contains(&"..") {
        return Err("invalid path: expected one inside the repository, such as `deploy`".to_owned());
    }
    Ok(parts.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_short_ssh_form_becomes_a_url() {
        for (text, url) in [
            ("git@example.com:me/a.git", "ssh://git@example.com/me/a.git"),
            ("me@example.com:a.git", "ssh://me@example.com/~/a.git"),
            ("me@example.com:/srv/a", "ssh://me@example.com/srv/a"),
        ] {
            assert_eq!(parse_url(text).unwrap().as_str(), url);
        }
    }

    #[test]
    fn local_paths_options_and_credentials_are_refused() {
        for text in ["/srv/a", "file:///srv/a", "ext::a", "ssh://-oA/b", "https://u:secret@a/b"] {
            assert!(!parse_url(text).unwrap_err().contains("secret"), "{text}");
        }
        assert!(check_branch("--all").is_err() && check_branch("a:b").is_err());
        assert!(normalize_path("a/../../b").is_err());
    }
}
