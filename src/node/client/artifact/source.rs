//! Parses artifact sources in the syntax of go-getter, which Nomad uses:
//! `[getter::]address[//subdir][?option=value&…]`, plus the job's `options` block.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use percent_encoding::percent_decode_str;
use reqwest::Url;
use stead_sys::sort::CollectMap as _;

use super::checksum::Checksum;
use super::format::{Format, unpacked_name};
use super::s3_location::{AmazonHost, Location};

/// Parsed artifact source. It may contain credentials, so messages must use [`redact`].
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Source {
    pub url: Url,
    pub getter: Getter,
    /// Path components of the subdirectory to extract. Each may contain `*` wildcards.
    pub part: Vec<String>,
    /// Default file name, from the `filename` option or the URL.
    pub name: Option<String>,
    /// Archive format, or `None` for a file that is not unpacked.
    pub format: Option<Format>,
    pub checksum: Option<Checksum>,
}

/// Download protocol.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Getter {
    Http,
    S3(Box<Location>),
    Git {
        /// Branch, tag or commit, or `None` for the default branch.
        reference: Option<String>,
        /// SSH private key.
        key: Option<Vec<u8>>,
    },
}

/// Invalid or unsupported artifact source.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    /// The source has no scheme.
    #[error("source has no scheme: expected `https://…` or `git::…`")]
    Scheme,
    /// The URL is malformed.
    #[error("{0}")]
    Url(String),
    /// The getter is not supported.
    #[error("unsupported getter `{0}`: expected `http`, `https`, `git` or `s3`")]
    Getter(String),
    /// An option has an invalid value.
    #[error("invalid option `{name}`: {reason}")]
    Option {
        /// Name of the option.
        name: &'static str,
        /// Problem with its value.
        reason: String,
    },
    /// Mode `dir` was used with a single file.
    #[error("mode `dir` expects an archive or a repository, but the source is a single file")]
    NoDirectory,
    /// No file name can be derived.
    #[error("URL has no file name; hint: set options {{ filename }}")]
    NoName,
    /// A checksum was given for a Git repository.
    #[error(
        "checksums are not supported for Git repositories; hint: pin a commit with options {{ ref }}"
    )]
    NoSum,
}

/// Returns the source without its credentials and query string, which may contain secrets.
pub(super) fn redact(source: &str) -> String {
    let source = source.split('?').next().unwrap_or_default();
    let Some((scheme, rest)) = source.split_once("://") else { return source.to_owned() };
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let host = host.rsplit('@').next().unwrap_or_default();
    format!("{scheme}://{host}{path}")
}

impl Source {
    /// Parses the `source` and `options` of an `artifact` block.
    pub(super) fn parse(
        text: &str,
        options: &BTreeMap<String, String>,
    ) -> Result<Self, SourceError> {
        let (forced_getter, text) = forced_getter(text);
        let (is_repository, text) = expand_shorthand(text)?;
        let (address, part) = split_subdir(&text);
        let mut url = Url::parse(&address).map_err(|error| SourceError::Url(error.to_string()))?;
        let query_pairs: Vec<(String, String)> = url.query_pairs().into_owned().collect();
        let all: BTreeMap<&str, &str> = query_pairs
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .chain(options.iter().map(|(name, value)| (name.as_str(), value.as_str())))
            .collect_map();
        let is_s3 = is_s3(forced_getter, &url, &all);
        let is_git = match (forced_getter, url.scheme()) {
            _ if is_s3 => false,
            (Some("git"), _) | (None, "git" | "ssh") => true,
            (None, "http" | "https") => is_repository || is_git_url(&url),
            (Some("http" | "https"), "http" | "https") => false,
            (forced_getter, scheme) => {
                return Err(SourceError::Getter(forced_getter.unwrap_or(scheme).to_owned()));
            }
        };
        let checksum = all.get("checksum").map(|text| Checksum::parse(text)).transpose();
        let checksum =
            checksum.map_err(|reason| SourceError::Option { name: "checksum", reason })?;
        if is_git {
            if checksum.is_some() {
                return Err(SourceError::NoSum);
            }
            url.set_query(None);
            let getter = git(&all)?;
            return Ok(Self { url, getter, part, name: None, format: Some(Format::Tar), checksum });
        }
        let getter =
            if is_s3 { Getter::S3(Box::new(Location::parse(&url, &all)?)) } else { Getter::Http };
        let getter_options = ["archive", "checksum", "filename"];
        let is_getter_option = |name: &String| getter_options.contains(&name.as_str());
        if query_pairs.iter().any(|(name, _)| is_getter_option(name))
            || !options.keys().all(is_getter_option)
        {
            // Rewrite the query only when necessary: re-encoding can invalidate a signed URL.
            url.set_query(None);
            let others = all.iter().filter(|(name, _)| !getter_options.contains(name));
            for (name, value) in others {
                url.query_pairs_mut().append_pair(name, value);
            }
        }
        let last = url.path_segments().and_then(Iterator::last).unwrap_or_default();
        let last = percent_decode_str(last).decode_utf8_lossy().into_owned();
        let name = all.get("filename").map_or(last.as_str(), |name| *name);
        let format = match all.get("archive").copied().unwrap_or("true") {
            "false" | "0" | "f" | "F" | "FALSE" | "False" => None,
            "" | "true" | "1" | "t" | "T" | "TRUE" | "True" => Format::from_name(&last),
            named => Some(Format::from_name(&format!(".{named}")).ok_or_else(|| {
                let reason = format!("unsupported archive format `{named}`");
                SourceError::Option { name: "archive", reason }
            })?),
        };
        let name = Some(name).filter(|name| !name.is_empty()).map(str::to_owned);
        Ok(Self { url, getter, part, name, format, checksum })
    }
}

/// Destination directory, and the file name if the artifact is a single file.
pub(super) type Destination = (PathBuf, Option<OsString>);

impl Source {
    /// Resolves the job's `destination` according to Nomad's artifact `mode`.
    pub(super) fn resolve_destination(
        &self,
        mode: &str,
        destination: &Path,
    ) -> Result<Destination, SourceError> {
        let is_file = matches!(self.format, None | Some(Format::File));
        let name = || match (self.name.as_deref(), self.format) {
            (None, _) => Err(SourceError::NoName),
            (Some(name), Some(_)) => Ok(unpacked_name(name).into()),
            (Some(name), None) => Ok(name.into()),
        };
        let is_directory = destination.as_os_str().as_encoded_bytes().ends_with(b"/");
        match mode {
            "dir" if is_file => Err(SourceError::NoDirectory),
            "file" if !is_directory => {
                let name = destination.file_name().ok_or(SourceError::NoName)?.to_owned();
                let parent = destination.parent().map(Path::to_owned).unwrap_or_default();
                Ok((parent, Some(name)))
            }
            _ if is_file || mode == "file" => Ok((destination.to_owned(), Some(name()?))),
            _ => Ok((destination.to_owned(), None)),
        }
    }
}

/// A plain URL of Amazon's service is downloaded over HTTP, unless the job gives keys for it.
fn is_s3(forced_getter: Option<&str>, url: &Url, options: &BTreeMap<&str, &str>) -> bool {
    match (forced_getter, url.scheme()) {
        (Some("s3"), "http" | "https") | (Some("s3") | None, "s3") => true,
        (None, "https") => {
            options.contains_key("aws_access_key_id")
                && url.host_str().and_then(AmazonHost::parse).is_some()
        }
        _ => false,
    }
}

fn is_git_url(url: &Url) -> bool {
    Path::new(url.path()).extension().is_some_and(|end| end == "git")
}

fn forced_getter(text: &str) -> (Option<&str>, &str) {
    match text.split_once("::") {
        Some((getter, rest))
            if !getter.is_empty() && getter.chars().all(|c| c.is_ascii_alphanumeric()) =>
        {
            (Some(getter), rest)
        }
        Some(_) | None => (None, text),
    }
}

/// Hosts for which go-getter accepts the shorthand `host/owner/name`.
const SHORTHAND_HOSTS: [&str; 3] = ["github.com", "gitlab.com", "bitbucket.org"];

/// Expands a shorthand address. Returns whether it denotes a Git repository, and the full URL.
fn expand_shorthand(text: &str) -> Result<(bool, String), SourceError> {
    if text.contains("://") {
        return Ok((false, text.to_owned()));
    }
    let (path, query) = text.split_at(text.find('?').unwrap_or(text.len()));
    let parts: Vec<&str> = path.splitn(4, '/').collect();
    if parts.first().copied().and_then(AmazonHost::parse).is_some() {
        return Ok((false, format!("s3://{text}")));
    }
    if let [host, owner, name, rest @ ..] = &parts[..]
        && SHORTHAND_HOSTS.contains(host)
    {
        let inner = rest.first().map(|rest| format!("//{}", rest.trim_start_matches('/')));
        let name = name.trim_end_matches(".git");
        let inner = inner.unwrap_or_default();
        return Ok((true, format!("https://{host}/{owner}/{name}.git{inner}{query}")));
    }
    // scp(1) syntax.
    match text.split_once(':') {
        Some((host, path)) if host.contains('@') && !host.contains('/') => {
            Ok((true, format!("ssh://{host}/{path}")))
        }
        Some(_) | None => Err(SourceError::Scheme),
    }
}

/// Splits a source at `//` into the address and the subdirectory components.
fn split_subdir(text: &str) -> (String, Vec<String>) {
    let (path, query) = text.split_at(text.find('?').unwrap_or(text.len()));
    let start = path.find("://").map_or(0, |at| at + 3);
    let Some(at) = path[start..].find("//") else { return (text.to_owned(), Vec::new()) };
    let part = path[start + at..].split('/').filter(|name| !matches!(*name, "" | "."));
    (format!("{}{query}", &path[..start + at]), part.map(str::to_owned).collect())
}

fn git(options: &BTreeMap<&str, &str>) -> Result<Getter, SourceError> {
    let reference = options.get("ref").copied().filter(|reference| !reference.is_empty());
    if reference.is_some_and(|reference| reference.starts_with('-')) {
        let reason = "must not start with `-`".to_owned();
        return Err(SourceError::Option { name: "ref", reason });
    }
    let key = options.get("sshkey").copied().map(|key| {
        // go-getter accepts both the standard and the URL-safe base64 alphabet.
        let key = key.trim().replace('-', "+").replace('_', "/");
        data_encoding::BASE64.decode(key.as_bytes())
    });
    let key = key.transpose().map_err(|error| SourceError::Option {
        name: "sshkey",
        reason: format!("not valid base64: {error}"),
    })?;
    Ok(Getter::Git { reference: reference.map(str::to_owned), key })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Source, SourceError> {
        Source::parse(text, &BTreeMap::new())
    }

    #[test]
    fn a_file_is_fetched_from_its_url() {
        let source = parse("https://example.com/a%20b.bin?token=x%2Fy").unwrap();
        assert_eq!(source.url.as_str(), "https://example.com/a%20b.bin?token=x%2Fy");
        assert_eq!((source.name.as_deref(), source.format), (Some("a b.bin"), None));
        let options = [("filename", "b"), ("archive", "false"), ("version", "1")];
        let options = options.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let source = Source::parse("http::https://example.com/a.zip?x=1", &options).unwrap();
        assert_eq!(source.url.as_str(), "https://example.com/a.zip?version=1&x=1");
        assert_eq!((source.name.as_deref(), source.format), (Some("b"), None));
    }

    #[test]
    fn double_slash_selects_a_subdirectory() {
        let source = parse("https://example.com/a-1.0.tar.gz//a-*/bin/?archive=tgz").unwrap();
        assert_eq!(source.url.as_str(), "https://example.com/a-1.0.tar.gz");
        assert_eq!(
            (source.part, source.format),
            (vec!["a-*".into(), "bin".into()], Some(Format::Tar))
        );
    }

    #[test]
    fn mode_and_destination_determine_the_file_name() {
        for (source, mode, destination, expected) in [
            ("https://a/b.bin", "any", "local/", Ok(("local/", Some("b.bin")))),
            ("https://a/b.gz", "any", "local/x", Ok(("local/x", Some("b")))),
            ("https://a/b.zip", "any", "local/x", Ok(("local/x", None))),
            ("https://a/b.bin", "file", "local/x", Ok(("local", Some("x")))),
            ("https://a/b.bin", "file", "local/", Ok(("local/", Some("b.bin")))),
            ("https://a/b.zip", "file", "local/x", Ok(("local", Some("x")))),
            ("https://a/b.bin", "dir", "local/x", Err(SourceError::NoDirectory)),
            ("https://a/", "any", "local/", Err(SourceError::NoName)),
        ] {
            let found = parse(source).unwrap().resolve_destination(mode, Path::new(destination));
            let expected = expected.map(|(path, name)| (path.into(), name.map(Into::into)));
            assert_eq!(found, expected, "{source} {mode} {destination}");
        }
    }

    #[test]
    fn repository_shorthands_are_expanded() {
        for (text, url, part) in [
            ("git::https://example.com/a", "https://example.com/a", ""),
            ("https://example.com/a.git?ref=v1", "https://example.com/a.git", ""),
            ("github.com/owner/name", "https://github.com/owner/name.git", ""),
            (
                "github.com/owner/name//sub/dir?ref=v1",
                "https://github.com/owner/name.git",
                "sub/dir",
            ),
            ("git::git@github.com:owner/name", "ssh://git@github.com/owner/name", ""),
        ] {
            let source = parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
            assert_eq!(
                (source.url.as_str(), source.part.join("/")),
                (url, part.to_owned()),
                "{text}"
            );
            let Getter::Git { reference, .. } = source.getter else { panic!("{text}") };
            assert_eq!(reference.is_some(), text.contains("ref="), "{text}");
        }
    }

    #[test]
    fn unsupported_sources_are_rejected() {
        for (text, expected) in [
            ("local.txt", "has no scheme"),
            ("file:///etc/shadow", "getter `file`"),
            ("gcs::https://example.com/a/b", "getter `gcs`"),
            ("git::https://a/b?ref=--upload-pack=x", "`ref`: must not start"),
            ("https://a/b?checksum=sha256:00", "`checksum`"),
            ("https://a/b?archive=rar", "archive format `rar`"),
            ("https://", "host"),
        ] {
            let error = parse(text).err().unwrap_or_else(|| panic!("{text}")).to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn credentials_are_redacted() {
        for (text, expected) in [
            ("https://me:secret@example.com/a?token=x", "https://example.com/a"),
            ("git::https://me@example.com", "git::https://example.com"),
            ("git@github.com:a/b", "git@github.com:a/b"),
        ] {
            assert_eq!(redact(text), expected);
        }
    }
}
