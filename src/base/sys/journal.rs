//! Writes diagnostics to stderr, with their priority if stderr is the systemd journal.
//!
//! journald reads the priority from a `<N>` prefix of each line; see sd-daemon(3). Every line gets
//! one, so no text that a user chose is ever at the start of a line.

use std::io::{self, Write as _};
use std::sync::LazyLock;

use nix::sys::socket::{UnixAddr, getpeername};
use nix::sys::stat::fstat;
use tracing::Level;

use crate::text;

/// Holds the device and inode of the stream that systemd connected to the journal.
pub(crate) const STREAM_VARIABLE: &str = "JOURNAL_STREAM";
const STREAM_SOCKET: &str = "/run/systemd/journal/stdout";
/// journald splits a line at 48 KiB, and would read a priority from the remainder.
const MAX_LINE_BYTES: usize = 32 << 10;

/// Returns whether stderr is the journal.
pub fn is_stderr() -> bool {
    static IS_JOURNAL: LazyLock<bool> = LazyLock::new(|| match std::env::var(STREAM_VARIABLE) {
        Ok(stream) => {
            fstat(io::stderr()).is_ok_and(|it| stream == format!("{}:{}", it.st_dev, it.st_ino))
        }
        // The agent's child processes inherit its stderr, but not its environment.
        Err(_) => getpeername::<UnixAddr>(libc::STDERR_FILENO)
            .is_ok_and(|peer| peer.path().is_some_and(|path| path.as_os_str() == STREAM_SOCKET)),
    });
    *IS_JOURNAL
}

/// Returns the syslog severity of `level`.
pub fn priority(level: Level) -> u8 {
    match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        _ => 7,
    }
}

/// Writes complete lines to stderr. They are unchanged unless stderr is the journal.
pub fn write(level: Level, lines: &str) -> io::Result<()> {
    if is_stderr() {
        io::stderr().write_all(prefixed(level, lines).as_bytes())
    } else {
        io::stderr().write_all(lines.as_bytes())
    }
}

/// Writes an error and a newline, for code that runs without the agent's logger.
pub fn error(message: &str) {
    write(Level::ERROR, &format!("{message}\n")).unwrap_or_default();
}

/// Like [`error`], for a warning.
pub fn warning(message: &str) {
    write(Level::WARN, &format!("{message}\n")).unwrap_or_default();
}

/// Reports panics as errors if stderr is the journal.
pub fn report_panics() {
    if !is_stderr() {
        return;
    }
    std::panic::set_hook(Box::new(|panic| {
        error(&format!("thread '{}' {panic}", std::thread::current().name().unwrap_or_default()));
        let backtrace = std::backtrace::Backtrace::capture();
        if backtrace.status() == std::backtrace::BacktraceStatus::Captured {
            error(&backtrace.to_string());
        }
    }));
}

fn prefixed(level: Level, lines: &str) -> String {
    let (prefix, mut output) = (format!("<{}>", priority(level)), String::new());
    // A NUL byte would also end a line.
    for mut rest in text::escape_controls(lines, &['\n', '\t']).lines() {
        while !rest.is_empty() {
            let (line, tail) = rest.split_at(rest.floor_char_boundary(MAX_LINE_BYTES));
            output.extend([prefix.as_str(), line, "\n"]);
            rest = tail;
        }
    }
    output
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_line_break_lets_text_choose_its_priority() {
        assert_eq!(prefixed(Level::WARN, "a\n\n<0>b\0<1>c\n"), "<4>a\n<4><0>b\\u0000<1>c\n");
        let long = "<0>€".repeat(MAX_LINE_BYTES);
        let output = prefixed(Level::INFO, &long);
        assert!(output.lines().all(|line| line.len() < 48 << 10));
        let texts = output.lines().map(|line| line.strip_prefix("<6>").unwrap());
        assert_eq!(texts.collect::<String>(), long);
    }
}
