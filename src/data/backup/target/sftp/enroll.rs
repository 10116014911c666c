//! Chooses the host key and the login of a new SFTP target.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use stead_sys::command::command;
use stead_sys::escape::{ShellQuoted, ShellWord};
use stead_sys::sort::Order as _;

use super::ssh::{self, LOGIN_REJECTED, MemoryFile};
use super::{Credentials, Sftp, is_public_key};
use crate::target::access::read_file;
use crate::target::backend::StoreResult;
use crate::target::location::{SSH_PORT, SftpLocation, is_storage_box};
use crate::target::{Access, Failure, TargetError};

/// Key in `~/.ssh` that is generated if the server accepts no other.
const OWN_KEY: &str = "stead_backup_ed25519";
const DEFAULT_KEYS: [&str; 4] = [OWN_KEY, "id_ed25519", "id_ecdsa", "id_rsa"];

/// Returns credentials with which a login has succeeded.
pub(in crate::target) fn enroll(
    at: &SftpLocation,
    access: &Access,
    notes: &mut Vec<String>,
) -> StoreResult<Credentials> {
    let home = access.env.get("HOME").map_or("/root", String::as_str);
    let dir = Path::new(home).join(".ssh");
    let host_keys = host_keys(at, access.host_key.as_deref(), &dir, notes)?;
    let pinned = Credentials { host_keys, ..Credentials::default() };
    if let Some(path) = &access.ssh_password_file {
        let password = read_file(path)?.trim_end_matches(['\r', '\n']).to_owned();
        return log_in(at, Credentials { password, ..pinned })?.ok_or_else(|| {
            rejected(at).with_hint("check the password, and that the server allows password logins")
        });
    }
    if let Some(path) = &access.identity_file {
        let credentials = Credentials { private_key: private_key(path)?, ..pinned };
        return log_in(at, credentials)?.ok_or_else(|| unauthorized(at, path));
    }
    for path in DEFAULT_KEYS.map(|name| dir.join(name)) {
        let Ok(private_key) = private_key(&path) else { continue };
        if let Some(credentials) = log_in(at, Credentials { private_key, ..pinned.clone() })? {
            notes.push(format!("Using the SSH key {}.", path.display()));
            return Ok(credentials);
        }
    }
    Err(unauthorized(at, &generate_key(&dir)?))
}

/// Returns `credentials` if the server accepts them.
fn log_in(at: &SftpLocation, credentials: Credentials) -> StoreResult<Option<Credentials>> {
    credentials.validate()?;
    match Sftp::new(at, &credentials)?.session() {
        Ok(_) => Ok(Some(credentials)),
        Err(error) if error.message == LOGIN_REJECTED => Ok(None),
        Err(error) => {
            let message = format!("failed to connect to {}: {error}", at.host);
            Err(TargetError { message, ..error })
        }
    }
}

fn rejected(at: &SftpLocation) -> TargetError {
    let message = format!("failed to log in as {}@{}: {LOGIN_REJECTED}", at.user, at.host);
    TargetError::new(Failure::Denied, message)
}

fn unauthorized(at: &SftpLocation, key: &Path) -> TargetError {
    let SftpLocation { user, host, port, .. } = at;
    if is_storage_box(host) && *port == SSH_PORT {
        return rejected(at).with_hint(
            "use port 23; on port 22, a Storage Box accepts only keys in the format of RFC 4716",
        );
    }
    // A Storage Box has no shell, so the key is installed through SFTP.
    let mode = if is_storage_box(host) { " -s" } else { "" };
    let (key, login) = (key.to_string_lossy(), format!("{user}@{host}"));
    let (key, login) = (ShellQuoted(&key), ShellWord(&login));
    rejected(at).with_hint(format!(
        "run `ssh-copy-id{mode} -p {port} -i {key} {login}` and repeat this command, or \
         pass -ssh-key or -ssh-password-file"
    ))
}

fn no_server(SftpLocation { host, port, .. }: &SftpLocation) -> TargetError {
    let message = format!("failed to reach {host}: no SSH server responds on port {port}");
    TargetError::new(Failure::Unreachable, message).with_hint(if is_storage_box(host) {
        "enable SSH support for the Storage Box in Hetzner's console, and external reachability \
         for nodes outside Hetzner"
    } else {
        "check the host name and the port; aliases in ~/.ssh/config are not used"
    })
}

/// Reads a private key, and checks that it needs no passphrase.
fn private_key(path: &Path) -> StoreResult<String> {
    let key = read_file(path)?.replace("\r\n", "\n");
    public_key(&key, &path.to_string_lossy())?;
    Ok(key)
}

/// Returns the public half of a private key, which must have no passphrase.
pub(in crate::target) fn public_key(key: &str, source: &str) -> StoreResult<String> {
    let file = MemoryFile::new(key)?;
    let public = run("ssh-keygen", &["-y", "-P", "", "-f", &file.path()])?;
    if public.is_empty() {
        let message =
            format!("invalid SSH key {source}: expected a private key without a passphrase");
        return Err(TargetError::invalid(message).with_hint("omit -ssh-key to generate a key"));
    }
    Ok(public.trim().to_owned())
}

pub(in crate::target) fn generate_key(dir: &Path) -> StoreResult<PathBuf> {
    let path = dir.join(OWN_KEY);
    if !path.exists() {
        // A failure of either step is reported below.
        std::fs::DirBuilder::new().mode(0o700).create(dir).unwrap_or_default();
        let name = path.to_string_lossy();
        run("ssh-keygen", &["-q", "-t", "ed25519", "-N", "", "-C", "stead-backup", "-f", &name])?;
    }
    if !path.exists() {
        let message = format!("failed to create the SSH key {}", path.display());
        return Err(TargetError::new(Failure::Other, message)
            .with_hint("pass -ssh-key or -ssh-password-file"));
    }
    Ok(path)
}

/// Returns the host keys to pin: the one with the `expected` fingerprint, those in `known_hosts`, or
/// those that the server presents.
pub(in crate::target) fn host_keys(
    at: &SftpLocation,
    expected: Option<&str>,
    dir: &Path,
    notes: &mut Vec<String>,
) -> StoreResult<Vec<String>> {
    let SftpLocation { host, port, .. } = at;
    if expected.is_none() {
        let name = if *port == SSH_PORT { host.clone() } else { format!("[{host}]:{port}") };
        for file in [dir.join("known_hosts"), "/etc/ssh/ssh_known_hosts".into()] {
            let file = file.to_string_lossy();
            let keys = public_keys(&run("ssh-keygen", &["-F", &name, "-f", &file])?);
            if !keys.is_empty() {
                notes.push(format!("Using the host key of {host} in {file}."));
                return Ok(keys);
            }
        }
    }
    let port = port.to_string();
    let arguments = ["-T", "15", "-t", "ed25519,ecdsa,rsa", "-p", &port, "--", host];
    let mut keys = public_keys(&run("ssh-keyscan", &arguments)?);
    // The order is Ed25519, ECDSA, RSA, as in `ssh`.
    keys.order_by_key(|key| (!key.starts_with("ssh-ed25519"), key.clone()));
    if keys.is_empty() {
        return Err(no_server(at));
    }
    let mut offered = Vec::new();
    for key in keys {
        let fingerprint = fingerprint(&key)?;
        if expected.is_none() {
            notes.push(format!(
                "Trusting the host key {fingerprint} of {host}. Compare it with the server's \
                 fingerprint."
            ));
        }
        if expected.is_none_or(|it| it.trim().trim_end_matches('=') == fingerprint) {
            return Ok(vec![key]);
        }
        offered.push(fingerprint);
    }
    let message = format!("{host} has no host key with the given fingerprint");
    Err(TargetError::new(Failure::Denied, message)
        .with_hint(format!("the server presents {}", offered.join(", "))))
}

/// Returns the keys in lines of `known_hosts`, without revoked keys and certificate authorities.
fn public_keys(lines: &str) -> Vec<String> {
    let key = |line: &str, skipped| {
        line.split_whitespace().skip(skipped).take(2).collect::<Vec<_>>().join(" ")
    };
    let revoked = lines.lines().filter(|line| line.starts_with("@revoked"));
    let revoked: Vec<String> = revoked.map(|line| key(line, 2)).collect();
    let keys = lines.lines().filter(|line| !line.starts_with(['#', '@'])).map(|line| key(line, 1));
    keys.filter(|key| is_public_key(key) && !revoked.contains(key)).take(8).collect()
}

pub(in crate::target) fn fingerprint(key: &str) -> StoreResult<String> {
    let file = MemoryFile::new(key)?;
    let output = run("ssh-keygen", &["-l", "-E", "sha256", "-f", &file.path()])?;
    let fingerprint = output.split(' ').nth(1).map(str::to_owned);
    fingerprint.ok_or_else(|| TargetError::invalid("the server's host key is invalid"))
}

/// Returns the standard output of a program, which is empty if it finds nothing.
fn run(program: &str, arguments: &[&str]) -> StoreResult<String> {
    let output = command(program).args(arguments).output();
    let output = output.map_err(|error| ssh::spawn_error(program, &error))?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::location::Location;

    #[test]
    fn hints_for_a_storage_box_name_the_port_that_accepts_the_key() {
        for (port, expected) in [("", "ssh-copy-id -s -p 23 "), (":22", "use port 23")] {
            let url = format!("sftp://u1@u1.your-storagebox.de{port}/a");
            let Ok(Location::Sftp(at)) = Location::parse(&url, None) else { panic!() };
            assert!(unauthorized(&at, Path::new("key")).hint.unwrap().contains(expected));
            assert!(no_server(&at).hint.unwrap().contains("enable SSH"));
        }
    }
}
