//! Channel that carries a blob from its download to the unpacking thread.

use std::io::{self, Read};

use bytes::Bytes;
use tokio::sync::mpsc;

/// A chunk of a blob, or the marker for a complete download.
#[derive(Debug)]
pub(crate) enum Chunk {
    Bytes(Bytes),
    End,
}

/// Blocking reader over the receiving end of the channel.
#[derive(Debug)]
pub(crate) struct BlobReader {
    receiver: mpsc::Receiver<Chunk>,
    current: Bytes,
    ended: bool,
}

impl BlobReader {
    pub(crate) fn new(receiver: mpsc::Receiver<Chunk>) -> Self {
        Self { receiver, current: Bytes::new(), ended: false }
    }
}

impl Read for BlobReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() && !self.ended {
            match self.receiver.blocking_recv() {
                Some(Chunk::Bytes(bytes)) => self.current = bytes,
                Some(Chunk::End) => self.ended = true,
                // The sender was dropped: the pull was cancelled, or the download failed and
                // reports its own error.
                None => {
                    return Err(io::Error::new(
                        io::ErrorKind::BrokenPipe,
                        "download was cancelled",
                    ));
                }
            }
        }
        let read = buffer.len().min(self.current.len());
        buffer[..read].copy_from_slice(&self.current.split_to(read));
        Ok(read)
    }
}
