//! Splits a file at the same content-defined boundaries as `rustic_core`.

use std::fs::File;
use std::io;

use rustic_cdc::{Rabin64, RollingHash64 as _};
use rustic_core::RusticResult;
use rustic_core::repofile::ConfigFile;
use stead_sys::tree::contents::read_block;

const WINDOW_BITS: u32 = 6;
const WINDOW_BYTES: usize = 1 << WINDOW_BITS;
/// The search for a boundary reads this much at a time.
const STEP_BYTES: usize = 128 << 10;

pub(super) struct Chunker {
    rabin: Rabin64,
    mask: u64,
    /// A run of zeros is split into chunks of this size.
    pub min_bytes: usize,
    max_bytes: usize,
}

impl Chunker {
    pub(super) fn new(config: &ConfigFile) -> RusticResult<Self> {
        let min_bytes = config.chunk_min_size().max(WINDOW_BYTES);
        Ok(Self {
            rabin: Rabin64::new_with_polynom(WINDOW_BITS, &config.poly()?),
            mask: config.chunk_size().next_power_of_two() as u64 - 1,
            min_bytes,
            max_bytes: config.chunk_max_size().max(min_bytes),
        })
    }

    /// Returns the chunks from `offset` up to `end`, or up to the end of a file that has shrunk.
    pub(super) fn split(
        &self,
        file: &File,
        mut offset: u64,
        end: u64,
    ) -> impl Iterator<Item = io::Result<Vec<u8>>> {
        let limit = (end - offset).div_ceil(self.min_bytes as u64);
        let chunks = (0..limit).map_while(move |_| match self.chunk_at(file, offset, end) {
            Ok(chunk) => {
                offset += chunk.len() as u64;
                (!chunk.is_empty()).then_some(Ok(chunk))
            }
            Err(error) => Some(Err(error)),
        });
        chunks.fuse()
    }

    fn chunk_at(&self, file: &File, offset: u64, end: u64) -> io::Result<Vec<u8>> {
        let limit = usize::try_from(end - offset).unwrap_or(usize::MAX).min(self.max_bytes);
        let mut chunk = vec![0; limit];
        let mut length = read_block(file, &mut chunk[..limit.min(self.min_bytes)], offset)?.len();
        if length == self.min_bytes {
            let mut rabin = self.rabin.clone();
            rabin.reset_and_prefill_window(&mut chunk[length - WINDOW_BYTES..].iter().copied());
            while rabin.hash & self.mask != 0 {
                let space = &mut chunk[length..limit.min(length + STEP_BYTES)];
                let block = read_block(file, space, offset + length as u64)?;
                if block.is_empty() {
                    break;
                }
                length += advance(&mut rabin, block, self.mask);
            }
        }
        chunk.truncate(length);
        Ok(chunk)
    }
}

/// Returns the number of bytes up to the first boundary, or else all.
fn advance(rabin: &mut Rabin64, block: &[u8], mask: u64) -> usize {
    let mut length = 0;
    while length < block.len() && rabin.hash & mask != 0 {
        rabin.slide(block[length]);
        length += 1;
    }
    length
}
