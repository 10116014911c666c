//! Reads the sparse file maps of GNU tar. Pure: no I/O, clock or randomness.

use std::io::Read;

use tar::Header;

use super::{BLOCK_BYTES, Entries, Entry, Extent, TarError};

/// Maximum number of extents in a sparse file.
const MAX_EXTENTS: usize = 1 << 18;

impl<R: Read> Entries<R> {
    /// Reads the old GNU format: four extents in the header, and more in the following blocks.
    pub(super) fn gnu_sparse(
        &mut self,
        at: u64,
        header: &Header,
        entry: &mut Entry,
    ) -> Result<(), TarError> {
        let bad = |_| TarError::Sparse { at };
        let gnu = header.as_gnu().ok_or(TarError::Sparse { at })?;
        let mut map = Vec::new();
        let mut take = |extents: &[tar::GnuSparseHeader]| -> Result<(), TarError> {
            for extent in extents.iter().filter(|extent| !extent.is_empty()) {
                map.extend([extent.offset().map_err(bad)?, extent.length().map_err(bad)?]);
            }
            if map.len() > 2 * MAX_EXTENTS { Err(TarError::Sparse { at }) } else { Ok(()) }
        };
        take(&gnu.sparse)?;
        let mut more = gnu.is_extended();
        while more {
            let mut block = tar::GnuExtSparseHeader::new();
            if !self.block(block.as_mut_bytes())? {
                return Err(TarError::Truncated);
            }
            take(block.sparse())?;
            more = block.is_extended();
        }
        let real = gnu.real_size().map_err(bad)?;
        self.set_map(at, &map, real, entry)
    }

    /// Reads PAX format 1.0: decimal lines before the data, padded to a block boundary.
    pub(super) fn map_in_data(&mut self, at: u64) -> Result<Vec<u64>, TarError> {
        let mut numbers = Vec::new();
        let mut expected = None;
        let mut number: Option<u64> = None;
        let mut block = [0; BLOCK_BYTES];
        while expected.is_none_or(|expected| numbers.len() < expected) {
            self.read_exact(&mut block).map_err(|_| TarError::Sparse { at })?;
            for byte in block {
                match byte {
                    b'0'..=b'9' => {
                        let next = number
                            .unwrap_or(0)
                            .checked_mul(10)
                            .and_then(|n| n.checked_add(u64::from(byte - b'0')));
                        number = Some(next.ok_or(TarError::Sparse { at })?);
                    }
                    b'\n' => {
                        let value = number.take().ok_or(TarError::Sparse { at })?;
                        match expected {
                            None => {
                                let count = usize::try_from(value)
                                    .ok()
                                    .filter(|count| *count <= MAX_EXTENTS);
                                expected = Some(count.ok_or(TarError::Sparse { at })? * 2);
                            }
                            Some(_) => numbers.push(value),
                        }
                    }
                    // Padding after the last number.
                    0 if expected.is_some_and(|expected| numbers.len() == expected) => break,
                    _ => return Err(TarError::Sparse { at }),
                }
                if expected.is_some_and(|expected| numbers.len() == expected) {
                    break;
                }
            }
        }
        Ok(numbers)
    }

    /// Validates and stores the map. Extents must be in order, lie within the file, and add up to
    /// the stored size.
    pub(super) fn set_map(
        &mut self,
        at: u64,
        numbers: &[u64],
        real: u64,
        entry: &mut Entry,
    ) -> Result<(), TarError> {
        if !numbers.len().is_multiple_of(2) || numbers.len() > 2 * MAX_EXTENTS {
            return Err(TarError::Sparse { at });
        }
        let (mut end, mut stored) = (0_u64, 0_u64);
        let mut map = Vec::with_capacity(numbers.len() / 2);
        for pair in numbers.chunks_exact(2) {
            let (offset, length) = (pair[0], pair[1]);
            let next = offset.checked_add(length).filter(|next| offset >= end && *next <= real);
            end = next.ok_or(TarError::Sparse { at })?;
            stored += length;
            map.push(Extent { offset, length });
        }
        if stored != self.remaining {
            return Err(TarError::Sparse { at });
        }
        entry.size = real;
        entry.map = Some(map);
        Ok(())
    }
}
