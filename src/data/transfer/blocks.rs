//! Reads and hashes the blocks of a regular file, which may be changing.

use std::collections::BTreeMap;
use std::fs::File;
use std::{io, thread};

use nix::unistd::Whence;
use stead_sys::tree::contents::{read_block, seek};

const BLOCK_LENGTH: usize = 64 << 10;
/// The unit in which files are compared.
pub(crate) const BLOCK_BYTES: u64 = BLOCK_LENGTH as u64;
pub(crate) static ZEROS: [u8; BLOCK_LENGTH] = [0; BLOCK_LENGTH];
const MIN_PARALLEL_BLOCKS: usize = 64;
const MAX_THREADS: usize = 8;

/// The first half of a BLAKE3 hash.
pub(crate) type Hash = [u8; 16];
/// The hash of every block of zeros, which a hole also stands for.
pub(crate) const ZERO_HASH: Hash = [0; 16];
/// The hashes of a file's blocks by their index, without holes.
pub(crate) type Hashes = BTreeMap<u64, Hash>;

/// The unit in which a changed block is sent. It is the page size of most databases.
pub(crate) const PIECE_LENGTH: usize = 8 << 10;
/// Short hashes of the pieces of a block. The block's own hash would reveal a collision.
pub(crate) type Pieces = [[u8; 8]; BLOCK_LENGTH / PIECE_LENGTH];

pub(crate) fn pieces(block: &[u8]) -> Pieces {
    let mut pieces = Pieces::default();
    for (short, piece) in pieces.iter_mut().zip(block.chunks(PIECE_LENGTH)) {
        short.copy_from_slice(&hash(piece)[..8]);
    }
    pieces
}

pub(crate) fn is_zero(data: &[u8]) -> bool {
    ZEROS.starts_with(data)
}

pub(crate) fn hash(data: &[u8]) -> Hash {
    let mut hash = ZERO_HASH;
    if !is_zero(data) {
        hash.copy_from_slice(&blake3::hash(data).as_bytes()[..size_of::<Hash>()]);
    }
    hash
}

/// Returns the length of a block in a file of `size` bytes, which is 0 beyond its end.
pub(crate) fn length(block: u64, size: u64) -> usize {
    let rest = size.saturating_sub(block.saturating_mul(BLOCK_BYTES));
    usize::try_from(rest).unwrap_or(usize::MAX).min(BLOCK_LENGTH)
}

/// Reads blocks into one buffer.
#[derive(Debug)]
pub(crate) struct Reader(Vec<u8>);

impl Reader {
    pub(crate) fn new() -> Self {
        Self(vec![0; BLOCK_LENGTH])
    }

    /// Reads a block of a file that had `size` bytes. If it has shrunk, the rest is zeros.
    pub(crate) fn read(&mut self, file: &File, block: u64, size: u64) -> io::Result<&[u8]> {
        let buffer = &mut self.0[..length(block, size)];
        let filled = read_block(file, buffer, block * BLOCK_BYTES)?.len();
        buffer[filled..].fill(0);
        Ok(buffer)
    }
}

/// Returns the blocks that are not entirely in a hole.
pub(crate) fn present(file: &File, size: u64) -> io::Result<Vec<u64>> {
    let (mut blocks, mut offset) = (Vec::new(), 0);
    while offset < size
        && let Some(start) = seek(file, offset, Whence::SeekData)?.filter(|it| *it < size)
    {
        let hole = seek(file, start, Whence::SeekHole)?.unwrap_or(size).clamp(start + 1, size);
        let end = hole.div_ceil(BLOCK_BYTES);
        blocks.extend(start / BLOCK_BYTES..end);
        offset = end * BLOCK_BYTES;
    }
    Ok(blocks)
}

/// Hashes blocks, on several threads if there are many. A database's large files are hashed again
/// while it is down.
pub(crate) fn hash_all(file: &File, size: u64, blocks: &[u64]) -> io::Result<Vec<Hash>> {
    let work = |part: &[u64]| -> io::Result<Vec<Hash>> {
        let mut reader = Reader::new();
        part.iter().map(|block| reader.read(file, *block, size).map(hash)).collect()
    };
    if blocks.len() < MIN_PARALLEL_BLOCKS {
        return work(blocks);
    }
    let threads = thread::available_parallelism().map_or(1, usize::from).min(MAX_THREADS);
    thread::scope(|scope| {
        let parts = blocks.chunks(blocks.len().div_ceil(threads));
        let spawn = |part| thread::Builder::new().spawn_scoped(scope, move || work(part));
        let mut hashes = Vec::with_capacity(blocks.len());
        for thread in parts.map(spawn).collect::<io::Result<Vec<_>>>()? {
            hashes.extend(thread.join().map_err(|_| io::Error::other("a thread panicked"))??);
        }
        Ok(hashes)
    })
}
