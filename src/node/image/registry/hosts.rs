//! Addresses of registries: mirrors, and the list of insecure registries.
//! Pure: no I/O, clock or randomness.

use std::str::FromStr;

use reqwest::Url;

use crate::reference::{DEFAULT_REGISTRY, canonical_registry, is_registry};

/// A registry that serves the images of another, such as a pull-through cache.
///
/// Written as `[registry=]URL`. Without a registry it mirrors Docker Hub, as in Docker's
/// `registry-mirrors`. A path in the URL is prepended to repository names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mirror {
    /// The mirrored registry, as written in references.
    pub(super) registry: String,
    /// `host` or `host:port`.
    pub(super) host: String,
    /// Empty, or ends with a slash.
    pub(super) prefix: String,
    pub(super) is_plain: bool,
}

impl Mirror {
    /// Returns the mirrored registry, as written in references.
    pub fn registry(&self) -> &str {
        &self.registry
    }

    /// Returns the mirror's host and its path, if it has one.
    pub fn location(&self) -> String {
        format!("{}/{}", self.host, self.prefix).trim_end_matches('/').to_owned()
    }

    /// Returns the mirror's host if it has no TLS.
    pub fn plain_host(&self) -> Option<&str> {
        self.is_plain.then_some(&self.host)
    }
}

/// Failure to parse a mirror.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid mirror `{0}`: expected a URL such as `https://mirror.lan` for Docker Hub, or \
     `ghcr.io=https://mirror.lan` for another registry"
)]
pub struct MirrorError(String);

impl FromStr for Mirror {
    type Err = MirrorError;

    fn from_str(text: &str) -> Result<Self, MirrorError> {
        let (registry, url) = text.split_once('=').unwrap_or((DEFAULT_REGISTRY, text));
        let (registry, url) = (canonical_registry(registry.trim()), url.trim());
        let (scheme, rest) = url.split_once("://").unwrap_or(("https", url));
        let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
        let mut parts = path.split('/').filter(|part| !part.is_empty()).peekable();
        parts.next_if_eq(&"v2");
        let prefix: String = parts.flat_map(|part| [part, "/"]).collect();
        let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b"._-/".contains(&byte);
        let is_valid = matches!(scheme, "http" | "https")
            && is_registry(registry)
            && is_registry(host)
            && prefix.bytes().all(is_name);
        if !is_valid {
            return Err(MirrorError(text.to_owned()));
        }
        let (registry, host) = (registry.to_owned(), host.to_owned());
        Ok(Self { registry, host, prefix, is_plain: scheme == "http" })
    }
}

/// URL schemes that a registry is contacted with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Schemes {
    Https,
    Http,
    /// HTTP, and HTTPS if that fails.
    Either,
}

/// Registries whose identity is not verified. An entry is `host[:port]`, optionally with a scheme.
#[derive(Debug, Default)]
pub(super) struct InsecureHosts(Vec<(String, Schemes)>);

impl InsecureHosts {
    pub(super) fn new(entries: &[String]) -> Self {
        let parse = |entry: &String| {
            let (host, schemes) = match entry.split_once("://") {
                Some(("https", host)) => (host, Schemes::Https),
                Some(("http", host)) => (host, Schemes::Http),
                Some(_) | None => (entry.as_str(), Schemes::Either),
            };
            (host.trim_end_matches('/').to_owned(), schemes)
        };
        Self(entries.iter().map(parse).collect())
    }

    /// Returns the schemes for the registry `host`.
    pub(super) fn schemes(&self, host: &str) -> Schemes {
        let entry = self.0.iter().find(|(listed, _)| listed == host);
        entry.map_or(Schemes::Https, |(_, schemes)| *schemes)
    }

    /// Whether the server of `url` is listed with the scheme of `url`.
    pub(super) fn contains(&self, url: &Url) -> bool {
        let excluded = if url.scheme() == "https" { Schemes::Http } else { Schemes::Https };
        self.0.iter().any(|(host, schemes)| *schemes != excluded && is_at(url, host))
    }
}

/// Whether `url` points to `host`, which is `host` or `host:port`.
pub(super) fn is_at(url: &Url, host: &str) -> bool {
    Url::parse(&format!("{}://{host}", url.scheme())).is_ok_and(|own| own.origin() == url.origin())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirrors_are_parsed() {
        for (text, expected) in [
            ("https://mirror.example/", ("docker.io", "mirror.example", "", false)),
            ("index.docker.io=cache:5000", ("docker.io", "cache:5000", "", false)),
            ("ghcr.io=http://cache/v2/ghcr", ("ghcr.io", "cache", "ghcr/", true)),
        ] {
            let Mirror { registry, host, prefix, is_plain } = text.parse().unwrap();
            assert_eq!((&*registry, &*host, &*prefix, is_plain), expected);
        }
        for text in ["", "ftp://a", "=https://a", "https://user:secret@a", "https://a/b?c"] {
            assert!(text.parse::<Mirror>().is_err(), "{text}");
        }
    }

    #[test]
    fn insecure_entries_cover_one_port_and_their_schemes() {
        let hosts = InsecureHosts::new(&["a:5000".into(), "https://b/".into(), "c:443".into()]);
        let contains = |url: &str| hosts.contains(&url.parse().unwrap());
        assert!(contains("http://a:5000/x") && contains("https://a:5000/x"));
        assert!(contains("https://b/x") && contains("https://c/x"));
        assert!(!contains("https://a/x") && !contains("http://b/x") && !contains("http://c/x"));
        assert_eq!(hosts.schemes("a:5000"), Schemes::Either);
        assert_eq!(hosts.schemes("a"), Schemes::Https);
    }
}
