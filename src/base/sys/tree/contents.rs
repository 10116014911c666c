//! Reads and copies the data of one regular file, which may be changing.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;

use nix::errno::Errno;
use nix::unistd::{Whence, lseek};

/// Bytes between two calls of the callback.
const STEP_BYTES: u64 = 32 << 20;
const BLOCK_BYTES: u64 = 128 << 10;

/// Receives the number of bytes that were processed, and can stop the copy.
pub type OnBytes<'a> = &'a mut dyn FnMut(u64) -> io::Result<()>;

/// Returns the next offset of data or of a hole, or `None` at the end of the file.
pub fn seek(file: &File, offset: u64, whence: Whence) -> io::Result<Option<u64>> {
    match lseek(file, offset.cast_signed(), whence) {
        Ok(found) => Ok(Some(found.cast_unsigned())),
        Err(Errno::ENXIO) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

/// Returns whether the first `length` bytes of a file have a hole.
pub fn is_sparse(file: &File, length: u64) -> io::Result<bool> {
    Ok(seek(file, 0, Whence::SeekHole)?.is_some_and(|hole| hole < length))
}

/// Replaces the data of `to`, and keeps the holes. The kernel shares the blocks where it can.
pub fn copy(from: &File, to: &File, length: u64, on_bytes: OnBytes<'_>) -> io::Result<()> {
    if to.metadata()?.len() > 0 {
        to.set_len(0)?;
    }
    let mut offset = 0;
    while let Some(start) = seek(from, offset, Whence::SeekData)?.filter(|start| *start < length) {
        let hole = seek(from, start, Whence::SeekHole)?.unwrap_or(length).min(length);
        offset = start;
        while offset < hole {
            let copied = copy_range(from, to, offset, (hole - offset).min(STEP_BYTES))?;
            if copied == 0 {
                // The file has shrunk.
                return to.set_len(length);
            }
            offset += copied;
            on_bytes(copied)?;
        }
        offset = offset.max(start + 1).min(length);
        if offset == length {
            break;
        }
    }
    to.set_len(length)
}

/// For files, `io::copy` uses `copy_file_range(2)`, which creates reflinks.
fn copy_range(mut from: &File, mut to: &File, offset: u64, length: u64) -> io::Result<u64> {
    from.seek(SeekFrom::Start(offset))?;
    to.seek(SeekFrom::Start(offset))?;
    io::copy(&mut from.take(length), &mut to)
}

/// Writes only the blocks of `to` that differ.
pub fn update(from: &File, to: &File, length: u64, on_bytes: OnBytes<'_>) -> io::Result<()> {
    to.set_len(length)?;
    let step = size(length.clamp(1, BLOCK_BYTES));
    let (mut new, mut old) = (vec![0; step], vec![0; step]);
    for offset in (0..length).step_by(step) {
        let block = read_block(from, &mut new, offset)?;
        if block != read_block(to, &mut old, offset)? {
            to.write_all_at(block, offset)?;
        }
        on_bytes(block.len() as u64)?;
    }
    Ok(())
}

/// Fills `buffer`, unless the file ends first.
pub fn read_block<'a>(file: &File, buffer: &'a mut [u8], offset: u64) -> io::Result<&'a [u8]> {
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read_at(&mut buffer[filled..], offset + filled as u64)? {
            0 => break,
            read => filled += read,
        }
    }
    Ok(&buffer[..filled])
}

fn size(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}
