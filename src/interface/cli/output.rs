//! All terminal output of the CLI. Data goes to stdout, and diagnostics to stderr.
//!
//! Names, metadata and events come from other users, so [`line()`] and [`note`] escape control
//! characters. [`raw`] writes requested content, such as logs, unchanged.
//!
//! A failed write to stdout does not interrupt a command that changes something. It is recorded,
//! and [`finish`] reports it. A closed pipe is not a failure.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io::{self, BufRead as _, IsTerminal as _, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock};

use stead_sys::text;
use tokio::sync::Notify;

use super::exit::Failure;

/// The first error of a write to stdout.
static WRITE_ERROR: OnceLock<io::Error> = OnceLock::new();
/// Notified when [`raw`] fails.
static STREAM_FAILED: Notify = Notify::const_new();
/// Whether the user's own template formats the output.
static IS_TEMPLATED: AtomicBool = AtomicBool::new(false);

/// Whether the reader of stdout has closed the pipe.
static IS_CLOSED: AtomicBool = AtomicBool::new(false);
/// Whether lines go to stderr instead of stdout.
static IS_DIVERTED: AtomicBool = AtomicBool::new(false);

/// The notes that were written since [`omit_repeated_notes`].
static NOTES: OnceLock<Mutex<BTreeSet<String>>> = OnceLock::new();

/// Has [`note`] write each text once, for a command that runs other commands.
pub(super) fn omit_repeated_notes() {
    NOTES.get_or_init(Mutex::default);
}

/// Counts a note as written, and returns whether it is new.
pub(super) fn omit_note(text: String) -> bool {
    NOTES.get().and_then(|notes| notes.lock().ok()).is_none_or(|mut notes| notes.insert(text))
}

/// Sends the output of [`line()`] to stderr until it is dropped.
pub(super) struct Diversion;

pub(super) fn divert() -> Diversion {
    IS_DIVERTED.store(true, Ordering::Relaxed);
    Diversion
}

impl Drop for Diversion {
    fn drop(&mut self) {
        IS_DIVERTED.store(false, Ordering::Relaxed);
    }
}

/// Whether a write has found the pipe closed.
pub(super) fn is_closed() -> bool {
    IS_CLOSED.load(Ordering::Relaxed)
}

/// Stops [`line()`] from escaping, because the command prints through the user's template.
pub(super) fn set_templated() {
    IS_TEMPLATED.store(true, Ordering::Relaxed);
}

/// Writes a line to stdout. Control characters other than newlines and tabs are escaped.
pub fn line(text: impl AsRef<str>) {
    let text = text.as_ref();
    if IS_TEMPLATED.load(Ordering::Relaxed) {
        write_line(text);
    } else {
        write_line(&text::escape_controls(text, &['\n', '\t']));
    }
}

/// Like [`line()`], but keeps color sequences. User text in `text` must not contain ESC.
pub(super) fn colored(text: impl AsRef<str>) {
    write_line(&text::escape_controls(text.as_ref(), &['\n', '\t', '\u{1b}']));
}

/// Writes a stored document and a newline: escaped on a terminal, and unchanged otherwise.
pub(super) fn document(text: &str) {
    if is_terminal() { line(text.replace("\r\n", "\n")) } else { write_line(text) }
}

fn write_line(text: &str) {
    if IS_DIVERTED.load(Ordering::Relaxed) {
        return note(text);
    }
    let mut out = io::stdout().lock();
    record(writeln!(out, "{text}"));
}

/// Writes bytes to stdout unchanged, and flushes.
pub(super) fn raw(bytes: &[u8]) {
    let mut out = io::stdout().lock();
    record(out.write_all(bytes).and_then(|()| out.flush()));
    if WRITE_ERROR.get().is_some() {
        STREAM_FAILED.notify_one();
    }
}

fn record(result: io::Result<()>) {
    let Err(error) = result else { return };
    if error.kind() == io::ErrorKind::BrokenPipe {
        IS_CLOSED.store(true, Ordering::Relaxed);
    } else {
        WRITE_ERROR.get_or_init(|| error);
    }
}

/// Waits until [`raw`] fails, so that a command stops following a stream that it cannot write.
pub(super) async fn stream_failed() {
    STREAM_FAILED.notified().await;
}

/// Flushes stdout. Fails if any output was lost.
pub(super) fn finish() -> Result<(), Failure> {
    record(io::stdout().flush());
    WRITE_ERROR
        .get()
        .map_or(Ok(()), |error| Err(Failure::with_context("failed to write to stdout", error)))
}

/// Writes bytes to stderr and flushes. Used for a task's stderr.
pub(super) fn raw_error(bytes: &[u8]) {
    let mut out = io::stderr().lock();
    out.write_all(bytes).and_then(|()| out.flush()).unwrap_or_default();
}

/// Writes a diagnostic line to stderr, escaped like [`line()`].
pub fn note(text: impl AsRef<str>) {
    let text = text::escape_controls(text.as_ref(), &['\n', '\t']);
    if omit_note(text.to_string()) {
        writeln!(io::stderr().lock(), "{text}").unwrap_or_default();
    }
}

/// Like [`note`], with the priority of an error in the systemd journal.
pub(super) fn error(text: impl AsRef<str>) {
    stead_sys::journal::error(&text::escape_controls(text.as_ref(), &['\n', '\t']));
}

/// Like [`note`], with the priority of a warning in the systemd journal.
pub(super) fn warning(text: impl AsRef<str>) {
    stead_sys::journal::warning(&text::escape_controls(text.as_ref(), &['\n', '\t']));
}

/// Prompts for a yes or no confirmation. Fails if stdin is not a terminal.
pub fn confirm(prompt: &str) -> Result<bool, Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::new(prompt).hint("stdin is not a terminal; pass -yes to confirm"));
    }
    note(prompt);
    let mut reply = String::new();
    let read = io::stdin().lock().read_line(&mut reply);
    read.map_err(|error| {
        Failure::with_context("failed to read the confirmation from stdin", &error)
    })?;
    Ok(matches!(reply.trim(), "y" | "Y" | "yes"))
}

/// Whether stdout is a terminal.
pub fn is_terminal() -> bool {
    io::stdout().is_terminal()
}

/// Whether stderr is a terminal.
pub(super) fn is_error_terminal() -> bool {
    io::stderr().is_terminal()
}

/// Formats aligned columns separated by at least two spaces. The first row is the header. As in
/// Nomad, a line has trailing spaces only if its last cell is empty.
pub(super) fn table<R: AsRef<[String]>>(rows: &[R]) -> String {
    let columns = rows.iter().map(|row| row.as_ref().len()).max().unwrap_or(0);
    let width = |column: usize| {
        rows.iter()
            .filter_map(|row| row.as_ref().get(column))
            .map(|c| c.chars().count())
            .max()
            .unwrap_or(0)
    };
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let render = |row: &R| {
        // A line break in a cell could forge a table row.
        let cells = row.as_ref().iter().map(|cell| sanitize(cell, " "));
        let cells: Vec<Cow<'_, str>> = cells.collect();
        let last = cells.len().saturating_sub(1);
        let mut text = String::new();
        for (at, cell) in cells.iter().enumerate() {
            text.push_str(cell);
            if at != last {
                let pad = widths[at].saturating_sub(cell.chars().count()) + 2;
                text.extend(std::iter::repeat_n(' ', pad));
            }
        }
        text
    };
    rows.iter().map(render).collect::<Vec<_>>().join("\n")
}

/// Formats `key = value` lines with the `=` aligned.
pub fn pairs(rows: &[(&str, String)]) -> String {
    // A formatting width above 65,535 would panic.
    let width = rows.iter().map(|(key, _)| key.len()).max().unwrap_or(0).min(1024);
    // Continuation lines are indented to the value column.
    let indent = format!("\n{:width$}   ", "");
    let line = |(key, value): &(&str, String)| {
        format!("{:width$} = {}", sanitize(key, " "), sanitize(value, &indent))
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Replaces control characters, and replaces newlines with `line_break`. Names come from other
/// users and must not inject terminal escape sequences.
fn sanitize<'a>(text: &'a str, line_break: &str) -> Cow<'a, str> {
    if !text.contains(char::is_control) {
        return text.into();
    }
    text.replace(|c: char| c.is_control() && c != '\n', "\u{fffd}").replace('\n', line_break).into()
}

/// Builds a table row.
pub fn row<const N: usize>(cells: [&str; N]) -> Vec<String> {
    cells.iter().map(|cell| (*cell).to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_with_two_spaces_between() {
        let rows = [row(["ID", "Status"]), row(["3f2a9c11", "running"])];
        assert_eq!(table(&rows), "ID        Status\n3f2a9c11  running");
        assert_eq!(pairs(&[("ID", "x".into()), ("Name", "y".into())]), "ID   = x\nName = y");
        assert_eq!(pairs(&[("ID", "a\u{1b}[31mb".into())]), "ID = a\u{fffd}[31mb");
        assert_eq!(pairs(&[("ID", "a\nStatus = b".into())]), "ID = a\n     Status = b");
        assert_eq!(pairs(&[("a\nb\u{7}", "c".into())]), "a b\u{fffd} = c");
        assert_eq!(table(&[row(["a\nb", "c"])]), "a b  c");
    }
}
