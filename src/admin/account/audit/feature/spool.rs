//! The entries that the leader has not stored yet, in memory and in a file of JSON lines.
//!
//! The file is not fsynced, so it survives a crash of the agent, but maybe not one of the host.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use stead_model::audit::{Entry, Event};

use super::leader::Ring;

/// Time for which a repeated read is not recorded again, in nanoseconds. Programs poll.
const READ_INTERVAL: i64 = 600_000_000_000;
const MAX_RECENT_READS: usize = 128;
const OVERFLOW: &str = "Send more requests than the audit log can describe";

#[derive(Debug)]
pub(super) struct Spool {
    path: PathBuf,
    entries: Vec<Entry>,
    /// Number of leading entries that the leader may have, and that must not change.
    sent: usize,
    /// Number of `entries` for each ring.
    waiting: BTreeMap<Ring, usize>,
    recent_reads: Vec<(i64, Event)>,
}

impl Spool {
    /// Reads the file, without any line that a crash has damaged.
    pub(super) fn open(path: PathBuf) -> Self {
        let bytes = fs::read(&path).unwrap_or_default();
        let lines = bytes.split(|byte| *byte == b'\n');
        let entries: Vec<Entry> =
            lines.filter_map(|it| stead_sys::json::from_slice(it).ok()).collect();
        Self {
            path,
            sent: entries.len(),
            waiting: count_by_ring(&entries),
            entries,
            recent_reads: Vec::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn push(&mut self, mut entry: Entry) {
        if entry.event.is_read && self.is_repeated_read(&entry) {
            return;
        }
        let last = self.entries[self.sent..].last_mut();
        if let Some(last) = last.filter(|last| last.event == entry.event) {
            last.count += 1;
            return;
        }
        let ring = Ring::of(&entry.event);
        let waiting = self.waiting.get(&ring).copied().unwrap_or_default();
        if waiting >= ring.max_waiting() {
            let is_own =
                |it: &&mut Entry| it.event.action == OVERFLOW && it.event.user == entry.event.user;
            if let Some(overflow) = self.entries.iter_mut().rfind(is_own) {
                overflow.count += 1;
                return;
            }
            if waiting >= 2 * ring.max_waiting() {
                return;
            }
            OVERFLOW.clone_into(&mut entry.event.action);
        }
        warn(append(&self.path, std::slice::from_ref(&entry)));
        self.entries.push(entry);
        self.waiting.insert(ring, waiting + 1);
    }

    fn is_repeated_read(&mut self, entry: &Entry) -> bool {
        self.recent_reads.retain(|(time, _)| (0..READ_INTERVAL).contains(&(entry.time - time)));
        let is_repeated = self.recent_reads.iter().any(|(_, event)| *event == entry.event);
        if !is_repeated && self.recent_reads.len() < MAX_RECENT_READS {
            self.recent_reads.push((entry.time, entry.event.clone()));
        }
        is_repeated
    }

    /// Returns the entries to send.
    pub(super) fn batch(&mut self) -> Vec<Entry> {
        self.sent = self.entries.len();
        self.entries.clone()
    }

    /// Deletes the entries of the last batch.
    pub(super) fn acknowledge(&mut self) {
        self.entries = self.entries.split_off(std::mem::take(&mut self.sent));
        self.waiting = count_by_ring(&self.entries);
        let next = self.path.with_extension("new");
        warn(if self.entries.is_empty() {
            fs::remove_file(&self.path)
        } else {
            append(&next, &self.entries).and_then(|()| fs::rename(&next, &self.path))
        });
    }
}

fn count_by_ring(entries: &[Entry]) -> BTreeMap<Ring, usize> {
    let mut counts = BTreeMap::new();
    for entry in entries {
        *counts.entry(Ring::of(&entry.event)).or_insert(0) += 1;
    }
    counts
}

fn append(path: &Path, entries: &[Entry]) -> io::Result<()> {
    let mut lines = Vec::new();
    for entry in entries {
        // A leading line break ends a partial line.
        lines.push(b'\n');
        serde_json::to_writer(&mut lines, entry)?;
    }
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)?.write_all(&lines)
}

/// The entries are still sent from memory.
fn warn(result: io::Result<()>) {
    if let Some(error) = result.err().filter(|it| it.kind() != io::ErrorKind::NotFound) {
        tracing::warn!(%error, "failed to write the spool of the audit log");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(user: &str, action: &str) -> Entry {
        Entry { count: 1, event: Event::new(user, action), ..Entry::default() }
    }

    #[test]
    fn entries_after_a_batch_survive_a_crash_in_the_middle_of_a_line() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("spool");
        let mut spool = Spool::open(path.clone());
        spool.push(entry("anna", "a"));
        assert_eq!(spool.batch().len(), 1);
        spool.push(entry("anna", "a"));
        spool.acknowledge();
        OpenOptions::new().append(true).open(&path).unwrap().write_all(b"\n{\"ID").unwrap();
        Spool::open(path.clone()).push(entry("anna", "b"));
        assert_eq!(Spool::open(path).batch(), [entry("anna", "a"), entry("anna", "b")]);
    }

    #[test]
    fn anonymous_requests_are_counted_and_displace_no_change() {
        let dir = tempfile::tempdir().unwrap();
        let mut spool = Spool::open(dir.path().join("spool"));
        for number in 0..5000 {
            spool.push(entry("", &number.to_string()));
        }
        spool.push(entry("anna", "a"));
        let batch = spool.batch();
        assert_eq!(batch.len(), Ring::Rejected.max_waiting() + 2);
        assert_eq!(batch.iter().map(|it| it.count).sum::<u64>(), 5001);
        assert_eq!(batch.last(), Some(&entry("anna", "a")));
        spool.acknowledge();
        spool.push(entry("", "b"));
        assert_eq!(spool.batch(), [entry("", "b")]);
    }
}
