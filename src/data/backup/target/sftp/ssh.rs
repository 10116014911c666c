//! Runs the programs of OpenSSH, and explains their errors.
//!
//! `ssh` reads no configuration file and no agent, so a target works the same on every node. Keys
//! and passwords are in memory files, which the program opens through this process's entry in
//! `/proc`. They are never on a disk, in an argument or in the environment.

use std::fs::{File, Permissions};
use std::io::{self, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use nix::sys::memfd::{MFdFlags, memfd_create};
use stead_sys::command::command;
use stead_sys::text::escape_controls;

use super::Credentials;
use crate::target::backend::StoreResult;
use crate::target::location::SftpLocation;
use crate::target::{Failure, TargetError};

/// Name under which the pinned host keys are listed.
const HOST_ALIAS: &str = "backup-target";
const OPTIONS: [&str; 11] = [
    "StrictHostKeyChecking=yes",
    "GlobalKnownHostsFile=/dev/null",
    "CheckHostIP=no",
    "UpdateHostKeys=no",
    "IdentitiesOnly=yes",
    "IdentityAgent=none",
    "NumberOfPasswordPrompts=1",
    "ConnectTimeout=15",
    "ServerAliveInterval=15",
    "ServerAliveCountMax=8",
    "LogLevel=ERROR",
];

/// A file in memory that only this user can open.
pub(super) struct MemoryFile(File);

impl MemoryFile {
    pub(super) fn new(text: &str) -> StoreResult<Self> {
        let create = || -> io::Result<File> {
            let mut file = File::from(memfd_create(c"stead-ssh", MFdFlags::MFD_CLOEXEC)?);
            file.set_permissions(Permissions::from_mode(0o600))?;
            writeln!(file, "{}", text.trim_end_matches('\n'))?;
            Ok(file)
        };
        create().map(Self).map_err(|error| {
            TargetError::new(Failure::Other, format!("failed to create a memory file: {error}"))
        })
    }

    /// Returns a path for a child process. `ssh` closes the descriptors that it inherits.
    pub(super) fn path(&self) -> String {
        // In a PID namespace, `/proc` can show this process under another ID.
        let id = std::fs::read_link("/proc/self").unwrap_or_default();
        format!("/proc/{}/fd/{}", id.display(), self.0.as_raw_fd())
    }
}

/// Returns the command that starts the SFTP subsystem, and the files that it needs until the
/// connection is closed.
pub(super) fn sftp_command(
    location: &SftpLocation,
    credentials: &Credentials,
) -> StoreResult<(Command, Vec<MemoryFile>)> {
    let hosts = credentials.host_keys.iter().map(|key| format!("{HOST_ALIAS} {key}"));
    let hosts = MemoryFile::new(&hosts.collect::<Vec<_>>().join("\n"))?;
    let mut ssh = command("ssh");
    ssh.args(["-F", "/dev/null", "-T", "-x", "-a"]).args(OPTIONS.map(|it| format!("-o{it}")));
    ssh.arg(format!("-oHostKeyAlias={HOST_ALIAS}"));
    ssh.arg(format!("-oUserKnownHostsFile={}", hosts.path()));
    let mut files = vec![hosts];
    if credentials.private_key.is_empty() {
        let password = MemoryFile::new(&credentials.password)?;
        let askpass = MemoryFile::new(&format!("#!/bin/sh\nexec cat {}", password.path()))?;
        // A program cannot be run while it is open for writing.
        let askpass = File::open(askpass.path())
            .and_then(|it| it.set_permissions(Permissions::from_mode(0o500)).map(|()| it))
            .map(MemoryFile)
            .map_err(|error| {
                TargetError::new(Failure::Other, format!("failed to set up the password: {error}"))
            })?;
        ssh.env("SSH_ASKPASS", askpass.path()).env("SSH_ASKPASS_REQUIRE", "force");
        ssh.arg("-oPreferredAuthentications=password,keyboard-interactive");
        files.extend([password, askpass]);
    } else {
        let key = MemoryFile::new(&credentials.private_key)?;
        ssh.args(["-oBatchMode=yes", "-oPreferredAuthentications=publickey", "-i", &key.path()]);
        files.push(key);
    }
    ssh.args(["-p", &location.port.to_string(), "-l", &location.user]);
    ssh.args(["-s", "--", &location.host, "sftp"]);
    ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    Ok((ssh, files))
}

pub(super) fn spawn_error(program: &str, error: &io::Error) -> TargetError {
    TargetError::new(Failure::Other, format!("failed to run `{program}`: {error}"))
        .with_hint("install the package openssh-client on every node")
}

/// Explains why `ssh` did not start a session, from its error output.
pub(super) fn explain(stderr: &str) -> TargetError {
    if stderr.contains("Host key verification failed") {
        return TargetError::new(Failure::Denied, "the server's host key has changed").with_hint(
            "if the change is expected, run `stead backup init` with -ssh-host-key and the new \
             fingerprint",
        );
    }
    if stderr.contains("Permission denied (") || stderr.contains("authentication failures") {
        return TargetError::new(Failure::Denied, LOGIN_REJECTED).with_hint(
            "authorize the key on the server, or set new credentials with `stead backup init`",
        );
    }
    if stderr.contains("subsystem request failed") {
        return TargetError::new(Failure::Other, "the server does not offer SFTP")
            .with_hint("enable `Subsystem sftp` in its sshd_config");
    }
    match stderr.lines().map(str::trim).rfind(|line| !line.is_empty()) {
        Some(line) => {
            let line: String = line.trim_start_matches("ssh: ").chars().take(200).collect();
            TargetError::new(Failure::Unreachable, escape_controls(&line, &[]))
        }
        None => TargetError::new(Failure::Unreachable, "the server did not start an SFTP session")
            .with_hint("check that the account's shell prints nothing at login"),
    }
}

/// Message of the error for a wrong key or password.
pub(super) const LOGIN_REJECTED: &str = "the server rejected the login";
