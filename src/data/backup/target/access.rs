//! Adds the credentials on the operator's host to a target URL.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use stead_sys::text_file;

use super::location::Location;
use super::{Target, TargetError, s3, sftp};

/// Sources of a target's credentials.
#[derive(Clone, Default)]
pub struct Access {
    /// File of `AWS_*=value` lines, or an AWS credentials file. It replaces the keys in `env`.
    pub credentials_file: Option<PathBuf>,
    /// PEM file with the CA or the self-signed certificate of an S3 server.
    pub ca_file: Option<PathBuf>,
    /// SSH private key. The default is the first key in `~/.ssh` that the server accepts.
    pub identity_file: Option<PathBuf>,
    /// File with the SSH password, which is then used instead of a key.
    pub ssh_password_file: Option<PathBuf>,
    /// Required fingerprint of the SSH host key, as `SHA256:…`.
    pub host_key: Option<String>,
    /// The caller's environment, for `HOME` and the `AWS_*` variables.
    pub env: BTreeMap<String, String>,
}

stead_sys::redacted_debug!(Access);

/// Result of [`complete`].
#[derive(Debug, Clone)]
pub struct Completed {
    /// The target with its credentials.
    pub target: Target,
    /// Sentences for the operator, such as the fingerprint of a newly trusted host key.
    pub notes: Vec<String>,
}

/// Parses `url` and adds its credentials. For SFTP, it connects to the server to pin the host key
/// and test the login, and may generate a key in `~/.ssh`. Blocks, so it must not be called in an
/// async task.
pub fn complete(url: &str, access: &Access) -> Result<Completed, TargetError> {
    let mut variables = access.env.clone();
    if let Some(path) = &access.credentials_file {
        let profile = access.env.get("AWS_PROFILE").map_or("default", String::as_str);
        let parsed = parse_credentials(&read_file(path)?, profile).map_err(|line| {
            let path = path.display();
            TargetError::invalid(format!("invalid line {line} in {path}: expected `NAME=value`"))
        })?;
        variables.retain(|name, _| !name.contains("ACCESS_KEY") && name != "AWS_SESSION_TOKEN");
        variables.extend(parsed);
    }
    let variable = |names: &[&str]| {
        names.iter().find_map(|name| variables.get(*name).filter(|it| !it.is_empty()).cloned())
    };
    let endpoint = variable(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]);
    let location = Location::parse(url, endpoint.as_deref())?;
    location.reject_bucket_in_host()?;
    reject_unused_options(&location, access)?;
    let (mut target, mut notes) =
        (Target { location, s3: None, ssh: None, append_only: false }, Vec::new());
    match &target.location {
        Location::Directory(_) => {}
        Location::S3(_) => {
            let keys = s3::Credentials {
                access_key_id: variable(&["AWS_ACCESS_KEY_ID"]).unwrap_or_default(),
                secret_access_key: variable(&["AWS_SECRET_ACCESS_KEY"]).unwrap_or_default(),
                session_token: variable(&["AWS_SESSION_TOKEN"]).unwrap_or_default(),
                region: variable(&["AWS_REGION", "AWS_DEFAULT_REGION"]).unwrap_or_default(),
                ca_certificates: access
                    .ca_file
                    .as_deref()
                    .map_or(Ok(String::new()), certificates)?,
            };
            if !keys.session_token.is_empty() {
                notes.push("Backups will fail when AWS_SESSION_TOKEN expires.".to_owned());
            }
            target.s3 = Some(keys);
        }
        Location::Sftp(at) => target.ssh = Some(sftp::enroll::enroll(at, access, &mut notes)?),
    }
    target.validate()?;
    Ok(Completed { target, notes })
}

fn reject_unused_options(location: &Location, access: &Access) -> Result<(), TargetError> {
    let has_s3 = access.credentials_file.is_some() || access.ca_file.is_some();
    let (has_key, has_password) =
        (access.identity_file.is_some(), access.ssh_password_file.is_some());
    let has_ssh = has_key || has_password || access.host_key.is_some();
    let message = if has_s3 && !matches!(location, Location::S3(_)) {
        "-credentials-file and -target-ca-file apply only to an S3 target"
    } else if has_ssh && !matches!(location, Location::Sftp(_)) {
        "-ssh-key, -ssh-password-file and -ssh-host-key apply only to an SFTP target"
    } else if has_key && has_password {
        "-ssh-key and -ssh-password-file cannot be combined"
    } else {
        return Ok(());
    };
    Err(TargetError::invalid(message))
}

pub(super) fn read_file(path: &Path) -> Result<String, TargetError> {
    text_file::read(path).map_err(|error| {
        TargetError::invalid(format!("failed to read {}: {error}", path.display()))
    })
}

fn certificates(path: &Path) -> Result<String, TargetError> {
    pem_certificates(&read_file(path)?, &path.to_string_lossy())
}

/// Returns the certificates in PEM text, without any private key that it also holds.
pub(super) fn pem_certificates(text: &str, source: &str) -> Result<String, TargetError> {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    let blocks = text.split(BEGIN).skip(1).filter_map(|rest| rest.split_once(END));
    let blocks: Vec<String> = blocks.map(|(data, _)| format!("{BEGIN}{data}{END}\n")).collect();
    if blocks.is_empty() {
        return Err(TargetError::invalid(format!("{source} holds no PEM certificate")));
    }
    Ok(blocks.concat())
}

/// Parses an environment file, or the section `profile` of an AWS credentials file, into variables
/// with upper-case names. The error is the number of an invalid line.
pub(super) fn parse_credentials(
    text: &str,
    profile: &str,
) -> Result<BTreeMap<String, String>, usize> {
    let (mut variables, mut is_selected) = (BTreeMap::new(), true);
    for (index, line) in text.lines().map(str::trim).enumerate() {
        if let Some(section) = line.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
            is_selected = section.trim_start_matches("profile ").trim() == profile;
        } else if is_selected && !line.is_empty() && !line.starts_with(['#', ';']) {
            let (name, value) =
                line.trim_start_matches("export ").split_once('=').ok_or(index + 1)?;
            let value = value.trim();
            let unquote = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
            let value = unquote('"').or_else(|| unquote('\'')).unwrap_or(value);
            let name = name.trim().to_ascii_uppercase();
            let name = if name.starts_with("AWS_") { name } else { format!("AWS_{name}") };
            variables.insert(name, value.to_owned());
        }
    }
    Ok(variables)
}
