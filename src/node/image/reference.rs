//! Image references: a name in a registry, a local file or directory, or an image ID.
//!
//! ```text
//! nginx                              docker.io/library/nginx:latest
//! host:5000/team/app:1.2@sha256:…    a named registry; the digest overrides the tag
//! oci:/dir[:tag]                     an OCI layout directory
//! oci-archive:/file.tar[:tag]        an OCI layout in a tar file
//! docker-archive:/file.tar[:name]    the output of `docker save`
//! sha256:…                           an image that is already in the store
//! ```
//!
//! Pure: no I/O, clock or randomness.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use super::digest::{Digest, DigestError};

pub(crate) const DEFAULT_REGISTRY: &str = "docker.io";
const DEFAULT_TAG: &str = "latest";

/// A parsed image reference. `Display` prints the canonical form, so equivalent references print
/// the same.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Reference {
    Registry(Name),
    Layout { path: PathBuf, tag: Option<String> },
    OciArchive { path: PathBuf, tag: Option<String> },
    DockerArchive { path: PathBuf, name: Option<String> },
    Id(Digest),
}

/// The name of an image in a registry.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Name {
    registry: String,
    repository: String,
    /// `None` only if there is a digest.
    tag: Option<String>,
    digest: Option<Digest>,
}

/// Failure to parse a reference. Each variant quotes the invalid part.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReferenceError {
    #[error("image reference is empty")]
    Empty,
    #[error("image reference `{reference}`: invalid digest")]
    Digest { reference: String, source: DigestError },
    #[error(
        "image reference `{reference}`: invalid registry `{registry}`: expected a host name \
         or IP address with an optional port; for a local file use `docker-archive:/path` or \
         `oci:/path`"
    )]
    Registry { reference: String, registry: String },
    #[error(
        "image reference `{reference}`: repository `{repository}` must be lower-case letters, \
         digits and single separators (`.` `_` `__` `-` `/`), at most 255 characters; for a \
         local file use `docker-archive:/path` or `oci:/path`"
    )]
    Repository { reference: String, repository: String },
    #[error(
        "image reference `{reference}`: tag `{tag}` must be at most 128 letters, digits, `_`, `.` and `-`, not beginning with `.` or `-`"
    )]
    Tag { reference: String, tag: String },
    #[error("image reference `{reference}`: path `{path}` must be absolute")]
    Path { reference: String, path: String },
}

impl Name {
    /// Returns the registry host, or `docker.io` if the reference has none.
    pub fn registry(&self) -> &str {
        &self.registry
    }

    /// Returns the repository. Single-component names on Docker Hub have the prefix `library/`.
    pub fn repository(&self) -> &str {
        &self.repository
    }

    pub fn tag(&self) -> Option<&str> {
        self.tag.as_deref()
    }

    pub fn digest(&self) -> Option<&Digest> {
        self.digest.as_ref()
    }

    pub(crate) fn with_digest(&self, digest: Option<Digest>) -> Self {
        Self { digest, ..self.clone() }
    }
}

impl Reference {
    /// Returns the file or directory on the host that the reference names, if any.
    pub fn host_path(&self) -> Option<&Path> {
        match self {
            Self::Layout { path, .. }
            | Self::OciArchive { path, .. }
            | Self::DockerArchive { path, .. } => Some(path),
            Self::Registry(_) | Self::Id(_) => None,
        }
    }

    /// Whether the reference has the tag `latest` and no digest. Nomad always pulls such images
    /// again.
    pub fn is_latest(&self) -> bool {
        match self {
            Self::Registry(name) => {
                name.digest.is_none() && name.tag.as_deref() == Some(DEFAULT_TAG)
            }
            Self::Layout { .. }
            | Self::OciArchive { .. }
            | Self::DockerArchive { .. }
            | Self::Id(_) => false,
        }
    }
}

impl FromStr for Reference {
    type Err = ReferenceError;

    fn from_str(input: &str) -> Result<Self, ReferenceError> {
        // Nomad's Docker driver strips `https://`, so existing jobs contain it. `docker://` is
        // skopeo's syntax.
        let text = ["docker://", "https://"]
            .iter()
            .find_map(|scheme| input.strip_prefix(scheme))
            .unwrap_or(input);
        if text.is_empty() {
            return Err(ReferenceError::Empty);
        }
        if let Some(rest) = text.strip_prefix("oci:") {
            let (path, tag) = split_path(input, rest)?;
            return Ok(Self::Layout { path, tag });
        }
        if let Some(rest) = text.strip_prefix("oci-archive:") {
            let (path, tag) = split_path(input, rest)?;
            return Ok(Self::OciArchive { path, tag });
        }
        if let Some(rest) = text.strip_prefix("docker-archive:") {
            let (path, name) = split_path(input, rest)?;
            return Ok(Self::DockerArchive { path, name });
        }
        if let Some(hex) = text.strip_prefix("sha256:").filter(|hex| hex.len() == 64) {
            return Digest::from_hex(hex)
                .map(Self::Id)
                .map_err(|source| ReferenceError::Digest { reference: input.to_owned(), source });
        }
        parse_name(input, text).map(Self::Registry)
    }
}

/// Splits `/path[:suffix]` at the first colon. An empty suffix counts as none.
fn split_path(input: &str, rest: &str) -> Result<(PathBuf, Option<String>), ReferenceError> {
    // A `docker-archive` name can itself contain slashes and colons.
    let (path, suffix) =
        rest.split_once(':').map_or((rest, None), |(path, suffix)| (path, Some(suffix)));
    if !path.starts_with('/') || path.contains('\0') {
        return Err(ReferenceError::Path { reference: input.to_owned(), path: path.to_owned() });
    }
    Ok((PathBuf::from(path), suffix.filter(|suffix| !suffix.is_empty()).map(str::to_owned)))
}

fn parse_name(input: &str, text: &str) -> Result<Name, ReferenceError> {
    let reference = || input.to_owned();
    let (text, digest) = match text.split_once('@') {
        None => (text, None),
        Some((name, digest)) => {
            let digest = digest
                .parse()
                .map_err(|source| ReferenceError::Digest { reference: reference(), source })?;
            (name, Some(digest))
        }
    };
    let (registry, rest) = split_registry(text);
    if !is_registry(registry) {
        return Err(ReferenceError::Registry {
            reference: reference(),
            registry: registry.to_owned(),
        });
    }
    let (repository, tag) =
        rest.split_once(':').map_or((rest, None), |(name, tag)| (name, Some(tag)));
    if let Some(tag) = tag.filter(|tag| !is_tag(tag)) {
        return Err(ReferenceError::Tag { reference: reference(), tag: tag.to_owned() });
    }
    let repository = if registry == DEFAULT_REGISTRY && !repository.contains('/') {
        format!("library/{repository}")
    } else {
        repository.to_owned()
    };
    if !is_repository(&repository) {
        let repository = repository.strip_prefix("library/").unwrap_or(&repository).to_owned();
        return Err(ReferenceError::Repository { reference: reference(), repository });
    }
    let tag = match (tag, digest) {
        (Some(tag), _) => Some(tag.to_owned()),
        (None, Some(_)) => None,
        (None, None) => Some(DEFAULT_TAG.to_owned()),
    };
    Ok(Name { registry: registry.to_owned(), repository, tag, digest })
}

/// Splits off the registry. The first component is a registry if it has a dot, a port or an
/// upper-case letter, or is `localhost`.
fn split_registry(text: &str) -> (&str, &str) {
    match text.split_once('/') {
        Some((first, rest))
            if first.contains(['.', ':', '['])
                || first == "localhost"
                || first.chars().any(char::is_uppercase) =>
        {
            (canonical_registry(first), rest)
        }
        Some(_) | None => (DEFAULT_REGISTRY, text),
    }
}

/// Maps the aliases of Docker Hub to its name in references.
pub(crate) fn canonical_registry(host: &str) -> &str {
    match host {
        "index.docker.io" | "registry-1.docker.io" => DEFAULT_REGISTRY,
        host => host,
    }
}

pub(crate) fn is_registry(text: &str) -> bool {
    let (host, port) = match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, port)) => {
            if address.parse::<std::net::Ipv6Addr>().is_err() {
                return false;
            }
            ("v6", port.strip_prefix(':').or_else(|| port.is_empty().then_some("0")))
        }
        None => text.split_once(':').map_or((text, Some("0")), |(host, port)| (host, Some(port))),
    };
    let label = |label: &str| {
        !label.is_empty()
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
    };
    host.len() <= 253
        && host.split('.').all(label)
        && port.is_some_and(|port| {
            port.bytes().all(|b| b.is_ascii_digit()) && port.parse::<u16>().is_ok()
        })
}

fn is_repository(text: &str) -> bool {
    let lower = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    let component = |part: &str| {
        let bytes = part.as_bytes();
        let (Some(first), Some(last)) = (bytes.first(), bytes.last()) else { return false };
        lower(*first)
            && lower(*last)
            && bytes.iter().all(|b| lower(*b) || matches!(b, b'.' | b'_' | b'-'))
            && bytes.split(|b| lower(*b)).all(|run| {
                matches!(run, b"" | b"." | b"_" | b"__") || run.iter().all(|b| *b == b'-')
            })
    };
    text.len() <= 255 && text.split('/').all(component)
}

pub(crate) fn is_tag(text: &str) -> bool {
    !text.is_empty()
        && text.len() <= 128
        && !text.starts_with(['.', '-'])
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.' | b'-'))
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.registry, self.repository)?;
        if let Some(tag) = &self.tag {
            write!(f, ":{tag}")?;
        }
        match &self.digest {
            Some(digest) => write!(f, "@{digest}"),
            None => Ok(()),
        }
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, path, suffix) = match self {
            Self::Registry(name) => return fmt::Display::fmt(name, f),
            Self::Id(digest) => return fmt::Display::fmt(digest, f),
            Self::Layout { path, tag } => ("oci", path, tag),
            Self::OciArchive { path, tag } => ("oci-archive", path, tag),
            Self::DockerArchive { path, name } => ("docker-archive", path, name),
        };
        write!(f, "{kind}:{}", path.display())?;
        match suffix {
            Some(suffix) => write!(f, ":{suffix}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HEX: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

    fn canonical_or_error(text: &str) -> String {
        text.parse::<Reference>().map_or_else(|e| e.to_string(), |r| r.to_string())
    }

    #[test]
    fn defaults_match_docker() {
        let pinned = format!("host:5000/a/b:tag@sha256:{HEX}");
        for (input, canonical) in [
            ("nginx", "docker.io/library/nginx:latest"),
            ("nginx:1.27-alpine", "docker.io/library/nginx:1.27-alpine"),
            ("docker.io/nginx", "docker.io/library/nginx:latest"),
            ("index.docker.io/grafana/grafana", "docker.io/grafana/grafana:latest"),
            ("docker://grafana/grafana:11", "docker.io/grafana/grafana:11"),
            ("localhost/a", "localhost/a:latest"),
            ("localhost:5000/a:1", "localhost:5000/a:1"),
            ("[::1]:5000/a:1", "[::1]:5000/a:1"),
            ("ghcr.io/a__b/c---d/e.f", "ghcr.io/a__b/c---d/e.f:latest"),
            (&pinned, &pinned),
            ("oci:/srv/app", "oci:/srv/app"),
            ("oci:/srv/app:v1", "oci:/srv/app:v1"),
            ("oci-archive:/srv/app.tar", "oci-archive:/srv/app.tar"),
            ("docker-archive:/srv/a.tar:team/app:1", "docker-archive:/srv/a.tar:team/app:1"),
        ] {
            assert_eq!(canonical_or_error(input), canonical, "{input}");
            assert_eq!(canonical_or_error(canonical), canonical);
        }
        assert_eq!(
            canonical_or_error(&format!("nginx@sha256:{HEX}")),
            format!("docker.io/library/nginx@sha256:{HEX}")
        );
        assert_eq!(canonical_or_error(&format!("sha256:{HEX}")), format!("sha256:{HEX}"));
        // Too short for an ID, so this is the repository `sha256` with a tag.
        assert_eq!(canonical_or_error("sha256:1"), "docker.io/library/sha256:1");
    }

    #[test]
    fn error_quotes_the_invalid_part() {
        for (input, part) in [
            ("", "empty"),
            ("Nginx", "repository `Nginx`"),
            ("a//b", "repository `a//b`"),
            ("a/../b", "repository `a/../b`"),
            ("nginx:", "tag ``"),
            ("nginx:.x", "tag `.x`"),
            ("x/nginx:a/b", "tag `a/b`"),
            ("nginx@sha256:12", "64"),
            ("nginx@md5:12", "algorithm `md5`"),
            ("-bad.example/a", "registry `-bad.example`"),
            ("host:99999/a", "registry `host:99999`"),
            ("[::zz]:5000/a", "registry `[::zz]:5000`"),
            ("oci:dir", "path `dir`"),
            ("docker-archive:", "path ``"),
        ] {
            let error = input.parse::<Reference>().unwrap_err();
            let error = stead_sys::error::chain(&error);
            assert!(error.contains(part), "{input}: {error}");
        }
    }

    proptest! {
        #[test]
        fn canonical_form_round_trips(text in "[a-zA-Z0-9:/@._\\[\\]-]{0,40}|\\PC{0,40}") {
            if let Ok(reference) = text.parse::<Reference>() {
                let canonical = reference.to_string();
                prop_assert_eq!(canonical.parse::<Reference>(), Ok(reference));
            }
        }
    }
}
