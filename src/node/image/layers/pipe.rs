//! Passes a stream to another thread, so that decompression and file creation overlap.

use std::io::{self, Cursor, Read};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

const CHUNK_BYTES: usize = 256 << 10;
/// Chunks that the source can be ahead of the consumer.
const MAX_QUEUED_CHUNKS: usize = 4;

/// The consumer's end. It returns the source's bytes, and then its error, if any.
pub(super) struct Reader {
    chunks: Receiver<io::Result<Vec<u8>>>,
    /// Returns buffers for reuse, since new ones would cause page faults.
    used: SyncSender<Vec<u8>>,
    current: Cursor<Vec<u8>>,
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.position() == self.current.get_ref().len() as u64 {
            let Ok(chunk) = self.chunks.recv() else { break };
            let used = std::mem::replace(&mut self.current, Cursor::new(chunk?));
            self.used.try_send(used.into_inner()).unwrap_or_default();
        }
        self.current.read(buffer)
    }
}

/// Reads `source` on this thread until it ends, fails, or `consume` returns on another. Fails only
/// if that thread cannot be started.
pub(super) fn run<T: Send>(
    source: &mut dyn Read,
    consume: impl FnOnce(Reader) -> T + Send,
) -> io::Result<T> {
    thread::scope(|scope| {
        let (sender, chunks) = sync_channel(MAX_QUEUED_CHUNKS);
        let (used, reusable) = sync_channel(MAX_QUEUED_CHUNKS + 2);
        let reader = Reader { chunks, used, current: Cursor::default() };
        let builder = thread::Builder::new().name("unpack".to_owned());
        let consumer = builder.spawn_scoped(scope, move || consume(reader))?;
        loop {
            let mut chunk = reusable.try_recv().unwrap_or_default();
            let filled = fill(source, &mut chunk);
            let is_last = chunk.len() < CHUNK_BYTES;
            if sender.send(Ok(chunk)).is_err() || is_last {
                if let Err(error) = filled {
                    sender.send(Err(error)).unwrap_or_default();
                }
                break;
            }
        }
        drop(sender);
        Ok(consumer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// Replaces `chunk` with the next bytes. It is short only at the end of `source` or after an error.
fn fill(source: &mut dyn Read, chunk: &mut Vec<u8>) -> io::Result<()> {
    chunk.resize(CHUNK_BYTES, 0);
    let (mut length, mut result) = (0, Ok(()));
    while length < CHUNK_BYTES && result.is_ok() {
        match source.read(&mut chunk[length..]) {
            Ok(0) => break,
            Ok(read) => length += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => result = Err(error),
        }
    }
    chunk.truncate(length);
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Broken;

    impl Read for Broken {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::ErrorKind::BrokenPipe.into())
        }
    }

    fn collect(mut reader: Reader) -> (Vec<u8>, Option<io::ErrorKind>) {
        let mut bytes = Vec::new();
        let error = reader.read_to_end(&mut bytes).err();
        (bytes, error.as_ref().map(io::Error::kind))
    }

    #[test]
    fn all_bytes_arrive_before_the_end_or_the_error() {
        for length in [0, 1, CHUNK_BYTES, 10 * CHUNK_BYTES + 1] {
            let bytes: Vec<u8> = (0..251).cycle().take(length).collect();
            let (found, error) = run(&mut bytes.as_slice(), collect).unwrap();
            assert_eq!((found == bytes, error), (true, None));
            let (found, error) = run(&mut bytes.as_slice().chain(Broken), collect).unwrap();
            assert_eq!((found == bytes, error), (true, Some(io::ErrorKind::BrokenPipe)));
        }
    }

    #[test]
    fn reading_stops_when_the_consumer_returns() {
        run(&mut io::repeat(0), drop).unwrap();
    }
}
