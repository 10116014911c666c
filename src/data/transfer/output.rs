//! Collects the records of a pass into messages, and reports its progress.

use std::io;
use std::time::{Duration, Instant};

use stead_sys::clock;

use crate::message::{Control, Message};
use crate::record::Record;

const BATCH_BYTES: usize = 2 << 20;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) struct Output<'a> {
    emit: &'a mut dyn FnMut(Message) -> io::Result<()>,
    batch: Vec<u8>,
    /// The tree that the next record selects first.
    tree: Option<u64>,
    sent: u64,
    done: u64,
    reported: Instant,
}

impl<'a> Output<'a> {
    pub(crate) fn new(emit: &'a mut dyn FnMut(Message) -> io::Result<()>) -> Self {
        Self { emit, batch: Vec::new(), tree: None, sent: 0, done: 0, reported: clock::monotonic() }
    }

    /// Sets the tree of the following records.
    pub(crate) fn select(&mut self, tree: u64) {
        self.tree = Some(tree);
    }

    pub(crate) fn done(&self) -> u64 {
        self.done
    }

    pub(crate) fn push(&mut self, record: &Record<'_>) -> io::Result<()> {
        if let Some(tree) = self.tree.take() {
            Record::Tree(tree).encode(&mut self.batch);
        }
        record.encode(&mut self.batch);
        if self.batch.len() >= BATCH_BYTES { self.flush() } else { Ok(()) }
    }

    /// Counts bytes of the source as done.
    pub(crate) fn advance(&mut self, bytes: u64) -> io::Result<()> {
        self.done = self.done.saturating_add(bytes);
        if self.reported.elapsed() < PROGRESS_INTERVAL {
            return Ok(());
        }
        self.reported = clock::monotonic();
        (self.emit)(Message::Control(Control::Progress(self.done)))
    }

    /// Returns the size of all records.
    pub(crate) fn finish(mut self) -> io::Result<u64> {
        self.flush().map(|()| self.sent)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.batch.is_empty() {
            return Ok(());
        }
        self.sent += self.batch.len() as u64;
        (self.emit)(Message::Records(std::mem::take(&mut self.batch)))
    }
}
