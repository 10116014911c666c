//! The log outputs besides stderr: the log file and syslog.

use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;

use stead_config::Config;
use stead_sys::{clock, journal};
use tracing::Level;

use super::entry::Entry;
use super::file::LogFile;

const SYSLOG_SOCKET: &str = "/dev/log";

/// The configured outputs. Their methods never log, because they run inside the logger.
#[derive(Debug)]
pub(super) struct Outputs {
    file: Option<LogFile>,
    /// Whether the file gets JSON lines.
    is_json: bool,
    syslog: Option<Syslog>,
    /// Whether the last write to the file failed, so that a failure is reported once.
    is_failing: bool,
}

impl Outputs {
    /// Returns `None` if none is configured. An output that cannot be opened adds a warning.
    pub(super) fn open(config: &Config, warnings: &mut Vec<String>) -> Option<Self> {
        let file = config.process.log_file.as_ref().and_then(|file| {
            let opened = LogFile::open(file.clone(), clock::unix_nanos());
            let path = file.path.display();
            opened.map_err(|e| warnings.push(format!("failed to open `log_file` {path}: {e}"))).ok()
        });
        let syslog = config.process.syslog.and_then(|facility| {
            let opened = Syslog::open(SYSLOG_SOCKET.into(), facility);
            opened.map_err(|error| warnings.push(format!("failed to use syslog: {error}"))).ok()
        });
        if syslog.as_ref().is_some_and(|syslog| !syslog.path.exists()) {
            warnings.push(format!("`enable_syslog`: {SYSLOG_SOCKET} does not exist yet"));
        }
        let is_used = file.is_some() || syslog.is_some();
        is_used.then_some(Self { file, is_json: config.log_json, syslog, is_failing: false })
    }

    pub(super) fn file_path(&self) -> Option<PathBuf> {
        self.file.as_ref().map(|file| file.config.path.clone())
    }

    /// Writes one line, given in the format of stderr.
    pub(super) fn write(&mut self, level: Level, line: &str) {
        let entry = Entry::parse(level, line);
        if let Some(syslog) = &self.syslog {
            syslog.send(&entry);
        }
        let Some(file) = &mut self.file else { return };
        let line = if self.is_json { line.to_owned() } else { entry.line() };
        let written = file.write(line.as_bytes(), clock::unix_nanos());
        let was_failing = std::mem::replace(&mut self.is_failing, written.is_err());
        if let (Err(error), false) = (written, was_failing) {
            let path = file.config.path.display();
            journal::error(&format!("failed to write to `log_file` {path}: {error}"));
        }
    }
}

#[derive(Debug)]
struct Syslog {
    /// Unconnected, so that a restart of the syslog daemon needs no recovery.
    socket: UnixDatagram,
    path: PathBuf,
    facility: usize,
}

impl Syslog {
    fn open(path: PathBuf, facility: usize) -> io::Result<Self> {
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;
        Ok(Self { socket, path, facility })
    }

    /// Drops the line if the daemon is absent or slow. The line is still on stderr.
    fn send(&self, entry: &Entry) {
        let severity = usize::from(journal::priority(entry.level));
        let (priority, pid) = (self.facility * 8 + severity, std::process::id());
        let message = format!("<{priority}>stead[{pid}]: {}", entry.message);
        drop(self.socket.send_to(message.as_bytes(), &self.path));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syslog_gets_the_facility_and_the_severity() {
        let dir = tempfile::tempdir().unwrap();
        let syslog = Syslog::open(dir.path().join("log"), 16).unwrap();
        syslog.send(&Entry::parse(Level::INFO, "T  INFO stead: before the daemon starts\n"));
        let daemon = UnixDatagram::bind(&syslog.path).unwrap();
        syslog.send(&Entry::parse(Level::WARN, "T  WARN stead: low disk\n"));
        let mut buffer = [0; 100];
        let length = daemon.recv(&mut buffer).unwrap();
        let expected = format!("<132>stead[{}]: stead: low disk", std::process::id());
        assert_eq!(&buffer[..length], expected.as_bytes());
    }
}
