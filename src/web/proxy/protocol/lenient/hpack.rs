//! Repairs `:path` in HPACK header blocks (RFC 7541), without decoding the other values.
//!
//! A repaired path is longer. In hyper's dynamic table it would evict entries that the client still
//! uses, so it is withheld from that table. Later references to it become literals, and those to
//! older entries are renumbered. hyper's table has fewer entries, and so never evicts one earlier.
//!
//! Pure: no I/O, clock or randomness.

use std::borrow::Cow;
use std::collections::VecDeque;

use httlib_huffman::DecoderSpeed;

use super::escape;
use crate::limits::MAX_BUFFER_BYTES;

/// The default of `SETTINGS_HEADER_TABLE_SIZE`, which the proxy keeps. It allows 128 entries.
const TABLE_BYTES: usize = 4096;
const FIRST_DYNAMIC_INDEX: usize = 62;
/// The first of the two static entries with the name `:path`.
const PATH_INDEX: u8 = 4;

// The representations of a field, as the masks of the integer in their first byte.
const INDEXED: u8 = 0x7f;
const INSERTED: u8 = 0x3f;
const SIZE_UPDATE: u8 = 0x1f;
const LITERAL: u8 = 0x0f;
/// The mask of a string's length. The bit above it selects the Huffman code.
const STRING: u8 = 0x7f;

/// The facts about the client's dynamic table. Bit 0 of each set stands for the newest entry.
#[derive(Default)]
pub(super) struct Table {
    /// The entries with the name `:path`.
    paths: u128,
    /// The entries that hyper lacks.
    withheld: u128,
    /// Their repaired values, newest first.
    values: VecDeque<Vec<u8>>,
    /// A buffer for decoding.
    decoded: Vec<u8>,
}

/// A string as it is sent.
#[derive(Clone, Copy)]
pub(super) struct Text<'a> {
    bytes: &'a [u8],
    is_huffman: bool,
}

impl<'a> Text<'a> {
    pub(super) fn read(input: &mut &'a [u8], mask: u8) -> Option<Self> {
        let is_huffman = input.first()? & (mask + 1) != 0;
        let length = read_integer(input, mask)?;
        Some(Self { bytes: input.split_off(..length)?, is_huffman })
    }

    pub(super) fn decode(self, buffer: &'a mut Vec<u8>) -> Option<&'a [u8]> {
        if !self.is_huffman {
            return Some(self.bytes);
        }
        buffer.clear();
        buffer.shrink_to(TABLE_BYTES);
        httlib_huffman::decode(self.bytes, buffer, DecoderSpeed::FourBits).ok()?;
        Some(buffer.as_slice())
    }

    pub(super) fn is_path_name(self, buffer: &'a mut Vec<u8>) -> bool {
        self.bytes.len() <= 5 && matches!(self.decode(buffer), Some(b":path"))
    }
}

pub(super) fn read_integer(input: &mut &[u8], mask: u8) -> Option<usize> {
    let mut value = usize::from(input.split_off_first()? & mask);
    if value < usize::from(mask) {
        return Some(value);
    }
    for shift in [0, 7, 14, 21] {
        let byte = *input.split_off_first()?;
        value += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Encodes `value` in the bits of `mask`, after the other bits of `first`.
pub(super) fn integer(first: u8, mask: u8, value: usize) -> Vec<u8> {
    let Some(mut rest) = value.checked_sub(usize::from(mask)) else {
        return vec![first & !mask | value.to_le_bytes()[0]];
    };
    let mut bytes = vec![first | mask];
    while rest >= 0x80 {
        bytes.push(rest.to_le_bytes()[0] | 0x80);
        rest >>= 7;
    }
    bytes.push(rest.to_le_bytes()[0]);
    bytes
}

/// Encodes a field whose name is the byte `reference`.
pub(super) fn literal(reference: u8, value: &[u8]) -> Vec<u8> {
    [&[reference][..], &integer(0, STRING, value.len()), value].concat()
}

impl Table {
    /// Returns whether the client's indexes are also hyper's.
    pub(super) fn is_shared(&self) -> bool {
        self.withheld == 0
    }

    /// Returns the block for hyper, or `None` if it is invalid or too large.
    pub(super) fn repair<'a>(&mut self, block: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        let (mut rest, mut output, mut copied) = (block, Vec::new(), 0);
        let withheld = self.withheld;
        while !rest.is_empty() {
            let start = block.len() - rest.len();
            match self.field(&mut rest).filter(|_| output.len() <= MAX_BUFFER_BYTES) {
                Some(Cow::Borrowed(_)) => {}
                Some(Cow::Owned(field)) => {
                    output.extend_from_slice(&block[copied..start]);
                    output.extend(field);
                    copied = block.len() - rest.len();
                }
                None => {
                    // hyper has seen nothing of this block.
                    self.withheld = withheld;
                    return None;
                }
            }
        }
        if copied == 0 {
            return Some(Cow::Borrowed(block));
        }
        output.extend_from_slice(&block[copied..]);
        Some(Cow::Owned(output))
    }

    /// Reads one field, and returns it as hyper must get it.
    fn field<'a>(&mut self, input: &mut &'a [u8]) -> Option<Cow<'a, [u8]>> {
        let (start, first) = (*input, *input.first()?);
        let masks = [INDEXED, INSERTED, SIZE_UPDATE];
        let mask = masks.into_iter().find(|mask| first > *mask).unwrap_or(LITERAL);
        let index = read_integer(input, mask)?;
        let strings = *input;
        let entry = match index.checked_sub(FIRST_DYNAMIC_INDEX).filter(|_| mask != SIZE_UPDATE) {
            Some(age) => 1_u128.checked_shl(u32::try_from(age).ok()?)?,
            None => 0,
        };
        let newer = (self.withheld & entry.saturating_sub(1)).count_ones() as usize;
        let is_withheld = self.withheld & entry != 0;
        if mask == INDEXED && is_withheld {
            return Some(literal(PATH_INDEX, self.values.get(newer)?).into());
        }
        if matches!(mask, INSERTED | LITERAL) {
            let is_path = match index {
                0 => Text::read(input, STRING)?.is_path_name(&mut self.decoded),
                4 | 5 => true,
                _ => self.paths & entry != 0,
            };
            let value = Text::read(input, STRING)?;
            let repaired = if is_path { escape(value.decode(&mut self.decoded)?) } else { None };
            if mask == INSERTED {
                self.insert(is_path, repaired.as_deref());
            }
            if let Some(path) = repaired {
                return Some(literal(PATH_INDEX, &path).into());
            }
        }
        let renumbered = if is_withheld { usize::from(PATH_INDEX) } else { index - newer };
        if renumbered == index {
            return Some(Cow::Borrowed(&start[..start.len() - input.len()]));
        }
        let mut field = integer(first, mask, renumbered);
        field.extend_from_slice(&strings[..strings.len() - input.len()]);
        Some(field.into())
    }

    fn insert(&mut self, is_path: bool, repaired: Option<&[u8]>) {
        self.paths = self.paths << 1 | u128::from(is_path);
        self.withheld = self.withheld << 1 | u128::from(repaired.is_some());
        let Some(path) = repaired else { return };
        self.values.push_front(path.to_vec());
        self.values.truncate(self.withheld.count_ones() as usize);
        // A repair at most triples a value, so the client has evicted the others.
        let mut bytes = 0;
        self.values.retain(|value| {
            bytes += value.len();
            bytes <= 3 * TABLE_BYTES
        });
    }
}
