//! Starts `ssh` with a script, and reads the script's greeting.

use std::io::{self, Read as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command};
use std::sync::atomic::{AtomicBool, Ordering};

use stead_sys::command::command;
use stead_sys::escape::ShellQuoted;

use crate::{Destination, RemoteError};

/// A session without a terminal may have a minimal `PATH`.
pub(crate) const SET_PATH: &str = "export PATH=/usr/local/bin:$PATH:/usr/sbin:/sbin";
/// Output of the login shell's start-up files that is skipped.
const MAX_GREETING_BYTES: usize = 64 * 1024;
/// Turns off the settings that suit only interactive logins, and detects a dead connection.
const OPTIONS: [&str; 7] = [
    "-T",
    "-a",
    "-x",
    "-oRemoteCommand=none",
    "-oClearAllForwardings=yes",
    "-oPermitLocalCommand=no",
    "-oServerAliveInterval=20",
];
/// A command may send requests after Ctrl+C, so `ssh` ignores that signal, and exits with its
/// session instead.
const LAUNCHER: &str = "command -v ssh >/dev/null || { echo 'ssh is not installed' >&2; exit 255; }
trap '' INT; exec ssh \"$@\"";
/// The exit code of `ssh` for its own errors.
const SSH_FAILED: i32 = 255;

static IS_BATCH: AtomicBool = AtomicBool::new(false);

/// Makes this process's later logins fail instead of prompting, as shell completion requires.
pub fn never_prompt() {
    IS_BATCH.store(true, Ordering::Relaxed);
}

/// A running `ssh`. Its stderr and its prompts go to the user.
#[derive(Debug)]
pub(crate) struct Session {
    /// The script's stdin, stdout and stderr.
    pub(crate) stream: UnixStream,
    pub(crate) process: Child,
}

impl Session {
    /// Runs `script` in `sh`. It must be one line without `!`, because the login shell may be csh.
    pub(crate) fn start(destination: &Destination, script: &str) -> io::Result<Self> {
        // `SendEnv` could pass tokens on.
        let environment = std::env::vars_os().filter(|(name, _)| {
            !["NOMAD_", "STEAD_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix))
        });
        let script = format!("exec 2>&1; {SET_PATH}; {script}");
        Self::spawn(
            command("/bin/sh")
                .args(["-c", LAUNCHER, "ssh"])
                .args(OPTIONS)
                .args(IS_BATCH.load(Ordering::Relaxed).then_some("-qoBatchMode=yes"))
                .args(destination.user().map(|user| format!("-l{user}")))
                .args(destination.port().map(|port| format!("-p{port}")))
                .args(["--", destination.host()])
                .arg(format!("exec sh -c {}", ShellQuoted(&script)))
                .envs(environment),
        )
    }

    /// Runs `script` on this host, without `ssh`.
    pub(crate) fn local(script: &str) -> io::Result<Self> {
        Self::spawn(command("/bin/sh").arg("-c").arg(format!("exec 2>&1; {SET_PATH}; {script}")))
    }

    fn spawn(program: &mut Command) -> io::Result<Self> {
        let (stream, other) = UnixStream::pair()?;
        let process = program
            .stdin(OwnedFd::from(other.try_clone()?))
            .stdout(OwnedFd::from(other))
            .spawn()?;
        Ok(Self { stream, process })
    }

    /// Reads to the end of the first of `markers`, and no further. If the script exits instead,
    /// `failed` builds the error from its output.
    pub(crate) fn read_until(
        &mut self,
        markers: &[&'static str],
        failed: fn(String) -> RemoteError,
    ) -> Result<&'static str, RemoteError> {
        let (mut output, mut byte) = (Vec::new(), [0_u8]);
        while self.stream.read_exact(&mut byte).is_ok() {
            output.push(byte[0]);
            if let Some(marker) = markers.iter().copied().find(|it| output.ends_with(it.as_bytes()))
            {
                return Ok(marker);
            }
            if output.len() > MAX_GREETING_BYTES {
                return Err(failed("the login shell prints too much output".to_owned()));
            }
        }
        if self.process.wait().is_ok_and(|status| status.code() == Some(SSH_FAILED)) {
            return Err(RemoteError::Login);
        }
        Err(failed(String::from_utf8_lossy(&output).trim().to_owned()))
    }
}
