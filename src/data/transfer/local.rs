//! A transfer between two directories of one host.

use std::io;
use std::path::PathBuf;

use crate::message::{Control, Message};
use crate::receiver::Receiver;
use crate::sender::Sender;

/// Receives the bytes that a pass has read. An error ends the pass.
pub type OnProgress<'a> = &'a mut dyn FnMut(u64) -> io::Result<()>;

/// Returns the disk space that each tree occupies. The paths have no symlinks.
pub fn measure(paths: &[PathBuf]) -> io::Result<Vec<u64>> {
    Sender::open(paths)?.measure()
}

/// Copies of trees. All methods block.
#[derive(Debug)]
pub struct Mirror {
    sender: Sender,
    receiver: Receiver,
}

impl Mirror {
    /// Opens the trees, and an empty directory for each. The paths have no symlinks.
    pub fn open(from: &[PathBuf], to: &[PathBuf]) -> io::Result<Self> {
        Ok(Self { sender: Sender::open(from)?, receiver: Receiver::open(to)? })
    }

    /// Copies the changes since the last pass, durably. The final pass fails unless the copies equal
    /// the trees.
    pub fn pass(&mut self, is_final: bool, on_progress: OnProgress<'_>) -> io::Result<()> {
        let mut done = 0;
        self.sender.pass(is_final, &mut |message| {
            match message {
                Message::Records(records) => self.receiver.apply(&records)?,
                Message::Control(Control::Progress(bytes)) => done = bytes,
                Message::Control(_) => {}
            }
            on_progress(done)
        })?;
        // After an earlier pass, this shortens the read-back of the final one.
        let copied = self.receiver.verify()?;
        if is_final && copied != self.sender.verify()? {
            return Err(io::Error::other("the copy differs from the original"));
        }
        Ok(())
    }
}
