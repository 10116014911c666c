//! Converts between a target and the fields of a form. `access` does the same for flags and files.

use std::path::Path;

use stead_view::BackupTargetForm;

use super::location::{Location, SftpLocation};
use super::sftp::enroll;
use super::{Target, TargetError, access, s3, sftp};

/// The result of [`complete`].
#[derive(Debug)]
pub(crate) struct Filled {
    pub target: Target,
    /// Fingerprint of a host key that neither the form nor the stored target has.
    pub new_host_key: String,
    /// The public half of the leader's own SSH key, if the login uses that.
    pub public_key: String,
}

/// Returns the fields of a target, without its secrets.
pub(crate) fn describe(target: &Target) -> BackupTargetForm {
    let keys = target.s3.clone().unwrap_or_default();
    let (kind, server, path, user) = match target.location.clone() {
        Location::Directory(path) => ("directory", String::new(), path, String::new()),
        Location::S3(at) => {
            let path = format!("{}/{}", at.bucket, at.prefix).trim_end_matches('/').to_owned();
            ("s3", at.endpoint.origin().ascii_serialization(), path, keys.access_key_id)
        }
        Location::Sftp(SftpLocation { user, host, port, path }) => {
            let host = if host.contains(':') { format!("[{host}]") } else { host };
            ("sftp", format!("{host}:{port}"), path, user)
        }
    };
    BackupTargetForm {
        kind: kind.to_owned(),
        server,
        path,
        user,
        region: keys.region,
        certificates: keys.ca_certificates,
        append_only: target.append_only,
        ..BackupTargetForm::default()
    }
}

/// Builds a target. The secrets of `stored` are never sent to another server. For SFTP, it may
/// fetch the host key, and generate a key in `key_dir`. Blocks.
pub(crate) fn complete(
    form: &BackupTargetForm,
    stored: Option<&Target>,
    key_dir: &Path,
) -> Result<Filled, TargetError> {
    let location = locate(form)?;
    let target =
        Target { location: location.clone(), s3: None, ssh: None, append_only: form.append_only };
    let stored = stored.filter(|it| describe(it).server == describe(&target).server);
    let mut filled = Filled { target, new_host_key: String::new(), public_key: String::new() };
    match &location {
        Location::Directory(_) => {}
        Location::S3(_) => filled.target.s3 = Some(s3_keys(form, stored)?),
        Location::Sftp(at) => {
            let mut login: sftp::Credentials =
                stored.and_then(|it| it.ssh.clone()).unwrap_or_default();
            let expected = Some(form.host_key.as_str()).filter(|it| !it.is_empty());
            if expected.is_some() || login.host_keys.is_empty() {
                login.host_keys = enroll::host_keys(at, expected, key_dir, &mut Vec::new())?;
                if let Some(key) = login.host_keys.first().filter(|_| expected.is_none()) {
                    filled.new_host_key = enroll::fingerprint(key)?;
                }
            }
            (login.private_key, login.password) =
                match (form.private_key.reveal(), form.secret.reveal()) {
                    ("", "") if stored.is_some() => {
                        (login.private_key.clone(), login.password.clone())
                    }
                    ("", "") => {
                        let key = access::read_file(&enroll::generate_key(key_dir)?)?;
                        filled.public_key = enroll::public_key(&key, "of this server")?;
                        (key, String::new())
                    }
                    ("", password) => (String::new(), password.to_owned()),
                    (key, "") => {
                        let key = key.replace("\r\n", "\n");
                        enroll::public_key(&key, "in the form")?;
                        (key, String::new())
                    }
                    _ => {
                        return Err(TargetError::invalid(
                            "expected a password or a private key, not both",
                        ));
                    }
                };
            filled.target.ssh = Some(login);
        }
    }
    filled.target.validate()?;
    Ok(filled)
}

fn locate(form: &BackupTargetForm) -> Result<Location, TargetError> {
    let BackupTargetForm { kind, path, user, .. } = form;
    let server = form.server.trim_end_matches('/');
    let url = match kind.as_str() {
        "directory" => format!("local:{path}"),
        "s3" if server.contains("://") => format!("s3:{server}/{path}"),
        "s3" => format!("s3:https://{server}/{path}"),
        "sftp" if server.contains(['/', '@']) || user.contains('/') => {
            return Err(TargetError::invalid("invalid server: expected `host` or `host:port`"));
        }
        "sftp" => format!("sftp://{user}@{server}/{path}"),
        _ => {
            return Err(TargetError::invalid("invalid kind: expected `directory`, `s3` or `sftp`"));
        }
    };
    // The hints describe URLs.
    let location =
        Location::parse(&url, None).and_then(|it| it.reject_bucket_in_host().map(|()| it));
    location.map_err(|error| TargetError { hint: None, ..error })
}

fn s3_keys(
    form: &BackupTargetForm,
    stored: Option<&Target>,
) -> Result<s3::Credentials, TargetError> {
    let secret = form.secret.reveal().trim();
    let kept = stored
        .and_then(|it| it.s3.clone())
        .filter(|it| secret.is_empty() && it.access_key_id == form.user);
    let keys = kept.unwrap_or_else(|| s3::Credentials {
        access_key_id: form.user.clone(),
        secret_access_key: secret.to_owned(),
        ..s3::Credentials::default()
    });
    let ca_certificates = match form.certificates.as_str() {
        "" => String::new(),
        text => access::pem_certificates(&text.replace("\r\n", "\n"), "the CA field")?,
    };
    Ok(s3::Credentials { region: form.region.clone(), ca_certificates, ..keys })
}
