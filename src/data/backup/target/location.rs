//! Parses and prints target URLs. The printed form is also valid for restic.
//! Pure: no I/O, clock or randomness.

use std::fmt;
use std::net::Ipv6Addr;

use serde::{Deserialize, Serialize};
use url::Url;

use super::TargetError;

const MAX_URL_BYTES: usize = 1024;
const FORMS: &str = "use `/directory`, `s3:https://host/bucket/prefix`, `s3://bucket/prefix`, \
                     `sftp:user@host:path` or `sftp://user@host:port/path`";
pub(super) const BUCKET_HINT: &str =
    "put the bucket in the path, not in the host name: `s3:https://host/bucket/prefix`";
const AMAZON: &str = "https://s3.amazonaws.com";
pub(super) const SSH_PORT: u16 = 22;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) enum Location {
    /// An absolute path.
    Directory(String),
    S3(S3Location),
    Sftp(SftpLocation),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct S3Location {
    /// Scheme, host and port.
    pub endpoint: Url,
    pub bucket: String,
    /// Has no slash at either end, and can be empty.
    pub prefix: String,
}

/// The user and the host are safe as arguments of `ssh`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SftpLocation {
    pub user: String,
    /// An IPv6 address has no brackets.
    pub host: String,
    pub port: u16,
    /// Absolute, or relative to the login directory, which is `.`.
    pub path: String,
}

impl Location {
    /// `endpoint` is the server for `s3://bucket/prefix`; the default is Amazon S3.
    ///
    /// No error quotes the URL, because it could hold a password.
    pub(super) fn parse(url: &str, endpoint: Option<&str>) -> Result<Self, TargetError> {
        let too_long = || invalid("expected at most 1024 bytes");
        if url.len() > MAX_URL_BYTES {
            return Err(too_long());
        }
        if url.contains(char::is_control) {
            return Err(invalid("it contains a control character"));
        }
        let location = match url.split_once(':') {
            _ if url.starts_with('/') => Self::directory(url)?,
            Some(("local", path)) => Self::directory(path)?,
            Some(("s3", rest)) => Self::S3(S3Location::parse(rest, endpoint.unwrap_or(AMAZON))?),
            Some(("sftp", rest)) => Self::Sftp(SftpLocation::parse(rest)?),
            Some(_) => return Err(invalid("expected a directory, `s3:` or `sftp:`")),
            None => return Err(invalid("a directory needs an absolute path")),
        };
        // The printed form is stored, and parsed again.
        if location.to_string().len() > MAX_URL_BYTES { Err(too_long()) } else { Ok(location) }
    }

    /// Fails for a known provider's URL with the bucket in the host name. Stored URLs are not checked.
    pub(super) fn reject_bucket_in_host(&self) -> Result<(), TargetError> {
        let Self::S3(S3Location { endpoint, bucket, prefix }) = self else { return Ok(()) };
        bucket_in_host(endpoint, &format!("{bucket}/{prefix}")).map_or(Ok(()), Err)
    }

    fn directory(path: &str) -> Result<Self, TargetError> {
        match clean(path)? {
            _ if !path.starts_with('/') => Err(invalid("a directory needs an absolute path")),
            path if path.is_empty() => Err(invalid("expected a directory other than `/`")),
            path => Ok(Self::Directory(format!("/{path}"))),
        }
    }
}

impl S3Location {
    fn parse(text: &str, default_endpoint: &str) -> Result<Self, TargetError> {
        let (endpoint, path) = if let Some(path) = text.strip_prefix("//") {
            let first = path.split('/').next().unwrap_or_default();
            // restic reads the first part as a host, and the AWS CLI as a bucket.
            if first.contains([':', '@']) || is_provider(first) {
                split_endpoint(path)
            } else {
                (default_endpoint.to_owned(), path)
            }
        } else {
            split_endpoint(text)
        };
        if endpoint.contains('@') {
            return Err(invalid("the URL must not contain credentials")
                .with_hint("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"));
        }
        let endpoint = Url::parse(&endpoint).ok().filter(|url| {
            let is_bare = url.path() == "/" && url.query().is_none() && url.fragment().is_none();
            is_bare && matches!(url.scheme(), "http" | "https")
        });
        let endpoint = endpoint.ok_or_else(|| invalid("expected an HTTP or HTTPS endpoint"))?;
        if path.contains(['?', '#', '%', '\\']) {
            return Err(invalid("an S3 path must not contain `?`, `#`, `%` or `\\`"));
        }
        let path = clean(path)?;
        let (bucket, prefix) = path.split_once('/').unwrap_or((&path, ""));
        if bucket.is_empty() {
            let missing = || invalid("expected a bucket name").with_hint(BUCKET_HINT);
            return Err(bucket_in_host(&endpoint, "").unwrap_or_else(missing));
        }
        if !is_name(bucket, "._-") {
            return Err(invalid("expected a bucket name of letters, digits, `.`, `_` and `-`"));
        }
        Ok(Self { endpoint, bucket: bucket.to_owned(), prefix: prefix.to_owned() })
    }

    /// Returns the region that the host name of a known provider contains.
    pub(super) fn region(&self) -> Option<&str> {
        let host = self.endpoint.host_str()?;
        if let Some(name) = host.strip_suffix(".your-objectstorage.com") {
            return name.rsplit('.').next();
        }
        let mut providers = [".amazonaws.com", ".backblazeb2.com", ".wasabisys.com"].into_iter();
        let label = providers.find_map(|it| host.strip_suffix(it))?.rsplit('.').next()?;
        (label != "s3").then(|| label.strip_prefix("s3-").unwrap_or(label))
    }
}

impl SftpLocation {
    fn parse(text: &str) -> Result<Self, TargetError> {
        let (text, is_url) = text.strip_prefix("//").map_or((text, false), |rest| (rest, true));
        let login = text.split('/').next().and_then(|authority| authority.rfind('@'));
        let (user, rest) = login.map_or(("root", text), |at| (&text[..at], &text[at + 1..]));
        if user.contains(':') {
            return Err(invalid("the URL must not contain a password")
                .with_hint("pass the password in a file with -ssh-password-file"));
        }
        if !is_name(user, "._-@") {
            return Err(invalid("expected a user name of letters, digits, `.`, `_`, `-` and `@`"));
        }
        let (host, rest) = split_host(rest)?;
        // A Storage Box accepts OpenSSH keys only on port 23.
        let default_port = if is_storage_box(host) { 23 } else { SSH_PORT };
        let (port, path) = if is_url {
            let (port, path) = rest.split_once('/').unwrap_or((rest, ""));
            let number = port.strip_prefix(':').and_then(|it| it.parse().ok());
            let number = if port.is_empty() { Some(default_port) } else { number };
            let number = number.filter(|number| *number != 0);
            (number.ok_or_else(|| invalid("expected a port from 1 to 65535"))?, path)
        } else {
            let path = rest.strip_prefix(':');
            let path = path.ok_or_else(|| invalid("expected `:` and a path after the host"))?;
            (default_port, path)
        };
        if is_url && path.contains(['?', '#', '%']) {
            return Err(invalid("the path of an `sftp://` URL must not contain `?`, `#` or `%`"));
        }
        let path = match (path.starts_with('/'), clean(path)?) {
            (true, path) => format!("/{path}"),
            (false, path) if path.starts_with('~') => {
                return Err(invalid("SFTP does not expand `~`")
                    .with_hint("omit it; a relative path starts in the home directory"));
            }
            (false, path) if path.is_empty() => ".".to_owned(),
            (false, path) => path,
        };
        let location = Self { user: user.to_owned(), host: host.to_owned(), port, path };
        if location.needs_url_form() && location.path.contains(['?', '#', '%']) {
            return Err(invalid("the path must not contain `?`, `#` or `%`"));
        }
        Ok(location)
    }

    fn needs_url_form(&self) -> bool {
        // In the short form, `host:a@b` would look like a user with a password.
        let is_ambiguous = self.path.split('/').next().is_some_and(|first| first.contains('@'));
        self.port != SSH_PORT
            || self.host.contains(':')
            || is_storage_box(&self.host)
            || is_ambiguous
    }
}

pub(super) fn is_storage_box(host: &str) -> bool {
    host.ends_with(".your-storagebox.de")
}

fn is_provider(host: &str) -> bool {
    [".amazonaws.com", ".backblazeb2.com", ".wasabisys.com", ".your-objectstorage.com"]
        .iter()
        .any(|domain| host.ends_with(domain))
}

/// Returns the error for a known provider's host name that starts with a bucket.
fn bucket_in_host(endpoint: &Url, path: &str) -> Option<TargetError> {
    let host = endpoint.host_str()?;
    // These endpoints are one label, such as a region, and the domain.
    let regional = [".your-objectstorage.com", ".digitaloceanspaces.com", ".linodeobjects.com"];
    let end = match regional.iter().find_map(|domain| host.strip_suffix(domain)) {
        Some(labels) => labels.rfind('.')?,
        None if is_provider(host) && !host.ends_with(".vpce.amazonaws.com") => {
            host.rfind(".s3.").max(host.rfind(".s3-"))?
        }
        None => return None,
    };
    let url = format!("s3:{}://{}/{}/{path}", endpoint.scheme(), &host[end + 1..], &host[..end]);
    let hint = format!("put the bucket in the path: `{}`", url.trim_end_matches('/'));
    Some(invalid("the bucket is in the host name").with_hint(hint))
}

/// Splits `[scheme://]host/path`.
fn split_endpoint(text: &str) -> (String, &str) {
    let (scheme, rest) = text.split_once("://").unwrap_or(("https", text));
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    (format!("{scheme}://{host}"), path)
}

/// Splits off a host name, or an IPv6 address in brackets.
fn split_host(text: &str) -> Result<(&str, &str), TargetError> {
    let split = match text.strip_prefix('[') {
        Some(rest) => rest.split_once(']').filter(|(host, _)| host.parse::<Ipv6Addr>().is_ok()),
        None => Some(text.split_at(text.find([':', '/']).unwrap_or(text.len())))
            .filter(|(host, _)| is_name(host, "._-")),
    };
    split.ok_or_else(|| invalid("expected a host name or an IP address"))
}

/// A name cannot start with `-`, so no program reads it as an option.
fn is_name(text: &str, punctuation: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

/// Returns `path` without empty and `.` components, and without a slash at either end.
fn clean(path: &str) -> Result<String, TargetError> {
    let parts: Vec<&str> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    if parts.contains(&"..") {
        return Err(invalid("the path must not contain `..`"));
    }
    Ok(parts.join("/"))
}

fn invalid(reason: &str) -> TargetError {
    TargetError::invalid(format!("invalid backup target: {reason}")).with_hint(FORMS)
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => f.write_str(path),
            Self::S3(S3Location { endpoint, bucket, prefix }) => {
                let slash = if prefix.is_empty() { "" } else { "/" };
                write!(f, "s3:{endpoint}{bucket}{slash}{prefix}")
            }
            Self::Sftp(at @ SftpLocation { user, host, port, path }) => {
                if host.contains(':') {
                    write!(f, "sftp://{user}@[{host}]:{port}/{path}")
                } else if at.needs_url_form() {
                    write!(f, "sftp://{user}@{host}:{port}/{path}")
                } else {
                    write!(f, "sftp:{user}@{host}:{path}")
                }
            }
        }
    }
}

impl TryFrom<String> for Location {
    type Error = TargetError;

    fn try_from(url: String) -> Result<Self, TargetError> {
        Self::parse(&url, None)
    }
}

impl From<Location> for String {
    fn from(location: Location) -> Self {
        location.to_string()
    }
}
