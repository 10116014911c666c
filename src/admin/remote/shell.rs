//! A root shell on a remote host.
//!
//! Commands, files and the password for sudo travel on the session's stdin, so no secret appears in
//! a process list or in sudo's log. Each command is one line. Its output ends with a random marker
//! and the exit code.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::process::Child;
use std::time::Duration;

use stead_sys::escape::ShellQuoted;

use crate::ssh::{SET_PATH, Session};
use crate::{Destination, RemoteError};

const READY: &str = "stead-shell-ready\n";
const PROMPT: &str = "stead-password:";
/// Evaluates complete lines that have the prefix, so that the bytes of a file never run. `$dir` is
/// deleted however the session ends.
const INTERPRETER: &str = "dir=; clean() { [ -z \"$dir\" ] || rm -rf \"$dir\"; }; trap clean EXIT; \
    trap exit HUP PIPE TERM; cd /; umask 022; \
    for name in ADDR TOKEN REGION; do unset STEAD_$name NOMAD_$name; done; \
    echo stead-shell-$0; \
    while read -r prefix line && [ \"$prefix\" = stead-run ]; do eval \"$line\"; done";
/// Covers an archive of plugins.
const MAX_OUTPUT_BYTES: u64 = 512 * 1024 * 1024;
/// Longest time without output from a command, or without progress of an upload.
const SILENCE_TIMEOUT: Duration = Duration::from_mins(30);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// An open shell. A command that has started runs to its end even if the connection is lost.
#[derive(Debug)]
pub struct Shell {
    stream: BufReader<UnixStream>,
    process: Child,
    marker: String,
}

impl Shell {
    /// Logs in, and uses sudo unless the user is root. Calls `password` each time that sudo prompts.
    pub fn open(
        destination: &Destination,
        password: &dyn Fn() -> io::Result<String>,
    ) -> Result<Self, RemoteError> {
        Self::become_root(&|script| Session::start(destination, script), password)
    }

    /// Like [`Self::open`], on this host.
    #[doc(hidden)]
    pub fn local(password: &dyn Fn() -> io::Result<String>) -> Result<Self, RemoteError> {
        Self::become_root(&Session::local, password)
    }

    fn become_root(
        start: &dyn Fn(&str) -> io::Result<Session>,
        password: &dyn Fn() -> io::Result<String>,
    ) -> Result<Self, RemoteError> {
        let script = format!(
            "[ \"$(id -u)\" = 0 ] || set -- sudo -S -p {PROMPT}; exec \"$@\" sh -c {} ready",
            ShellQuoted(&format!("{SET_PATH}; {INTERPRETER}"))
        );
        let failed = RemoteError::io("run ssh");
        let mut session = start(&script).map_err(&failed)?;
        while session.read_until(&[READY, PROMPT], RemoteError::NotRoot)? == PROMPT {
            let typed = password().map_err(|error| RemoteError::NotRoot(error.to_string()))?;
            writeln!(session.stream, "{}", typed.trim_end_matches('\n')).map_err(&failed)?;
        }
        let Session { stream, process } = session;
        stream.set_read_timeout(Some(SILENCE_TIMEOUT)).map_err(&failed)?;
        stream.set_write_timeout(Some(SILENCE_TIMEOUT)).map_err(&failed)?;
        Ok(Self { stream: BufReader::new(stream), process, marker: stead_sys::ids::uuid() })
    }

    /// Runs `script`, passes each line of its stdout and stderr to `print`, and returns its exit code.
    pub fn run(&mut self, script: &str, print: &mut dyn FnMut(&str)) -> Result<u8, RemoteError> {
        self.start(&format!("exec </dev/null; {script}"))?;
        self.finish(print)
    }

    /// Returns the trimmed output of `script`, which must succeed. `action` completes "failed to".
    pub fn output(&mut self, action: &'static str, script: &str) -> Result<String, RemoteError> {
        self.start(&format!("exec </dev/null; {script}"))?;
        self.collect(action)
    }

    /// Sets an environment variable for all later commands.
    pub fn export(&mut self, name: &'static str, value: &str) -> Result<(), RemoteError> {
        self.send(&format!("export {name}={}", ShellQuoted(value)))
    }

    /// Sets `$dir` to a new private directory on a file system that allows execution.
    #[doc(hidden)]
    pub fn create_dir(&mut self) -> Result<(), RemoteError> {
        self.send(
            "for base in /var/tmp /usr/local/bin /usr/lib; do clean; \
             dir=$(mktemp -d $base/.stead-setup.XXXXXX) && touch \"$dir/probe\" && \
             chmod 700 \"$dir/probe\" && \"$dir/probe\" && break; done 2>/dev/null",
        )?;
        let check = "[ -n \"$dir\" ] && \"$dir/probe\" || \
                     { echo /var/tmp and /usr are full, read-only or noexec; exit 1; }";
        self.output("create a temporary directory", check).map(drop)
    }

    /// Writes `bytes` to the file `name` in `$dir`.
    pub(crate) fn upload(&mut self, name: &str, bytes: &[u8]) -> Result<(), RemoteError> {
        // All bytes are consumed even if the disk is full.
        self.start(&format!(
            "head -c {} | {{ cat >\"$dir/{name}\" || {{ cat >/dev/null; exit 1; }}; }}",
            bytes.len()
        ))?;
        self.write(bytes)?;
        self.collect("upload the file").map(drop)
    }

    /// Runs `script` with `bytes` as its stdin. It must succeed, and starts only once all bytes have
    /// arrived in `$dir`.
    #[doc(hidden)]
    pub fn feed(
        &mut self,
        action: &'static str,
        script: &str,
        bytes: &[u8],
    ) -> Result<(), RemoteError> {
        self.upload("input", bytes)?;
        self.output(action, &format!("exec <\"$dir/input\"; {script}")).map(drop)
    }

    fn start(&mut self, script: &str) -> Result<(), RemoteError> {
        // The second `cat` protects the script from SIGPIPE.
        let line = format!(
            "{{ ( {script} ) 2>&1; echo {}$?; }} | {{ cat || cat >/dev/null; }}",
            self.marker
        );
        self.send(&line)
    }

    fn send(&mut self, line: &str) -> Result<(), RemoteError> {
        if line.contains(char::is_control) {
            let output = "a value contains a control character".to_owned();
            return Err(RemoteError::Command { action: "send the command", output });
        }
        self.write(format!("stead-run {line}\n").as_bytes())
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), RemoteError> {
        self.stream.get_mut().write_all(bytes).map_err(|_| RemoteError::Disconnected)
    }

    fn collect(&mut self, action: &'static str) -> Result<String, RemoteError> {
        let mut output = String::new();
        let code = self.finish(&mut |line| output.extend([line, "\n"]))?;
        let output = output.trim().to_owned();
        if code == 0 { Ok(output) } else { Err(RemoteError::Command { action, output }) }
    }

    fn finish(&mut self, print: &mut dyn FnMut(&str)) -> Result<u8, RemoteError> {
        let lines = (&mut self.stream).take(MAX_OUTPUT_BYTES).split(b'\n');
        for bytes in lines.map_while(Result::ok) {
            let line = String::from_utf8_lossy(&bytes);
            if let Some((rest, code)) = line.split_once(self.marker.as_str()) {
                if !rest.is_empty() {
                    print(rest);
                }
                return code.parse().map_err(|_| RemoteError::Disconnected);
            }
            print(line.trim_end_matches('\r'));
        }
        // Late output must not count as the result of the next command.
        drop(self.stream.get_ref().shutdown(Shutdown::Both));
        Err(RemoteError::Disconnected)
    }
}

impl Drop for Shell {
    /// Waits briefly for the host to delete `$dir`.
    fn drop(&mut self) {
        let stream = self.stream.get_mut();
        drop(stream.shutdown(Shutdown::Write));
        drop(stream.set_read_timeout(Some(CLOSE_TIMEOUT)));
        drop(stream.read_exact(&mut [0]));
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
