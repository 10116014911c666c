//! The format of a segment file.
//!
//! ```text
//! segment = MAGIC frame*
//! frame   = length:u32le crc32:u32le payload
//! payload = time duration first_slot source_count source* row*
//! source  = (length text)×6 host_network limit×3
//! row     = slot length:u8 mask:u8 value*
//! ```
//!
//! Numbers without a type are unsigned LEB128. A frame is one sample of the whole node. Sources are
//! numbered from `first_slot`, and rows refer to them by that slot until a frame starts at slot 0
//! again. Bit `n` of `mask` is set if the row has metric `n`; a reader ignores unknown metrics.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};
use stead_model::job_alias;

/// Start of every segment. The last character is the version.
pub(super) const MAGIC: &[u8; 8] = b"steadUH1";
pub(super) const FRAME_HEADER_BYTES: usize = 8;
pub(super) const MAX_PAYLOAD_BYTES: usize = 256 * 1024;
const MAX_NAME_BYTES: usize = 256;
/// Exceeds the size of a source with its row, and the payload's first numbers.
const MAX_ENTRY_BYTES: usize = 2 * 1024;

/// CPU, in kHz. Like the following constants, an index into [`Values`].
pub(super) const CPU: usize = 0;
/// Bytes.
pub(super) const MEMORY: usize = 1;
/// Bytes per second, as are the next three.
pub(super) const DISK_READ: usize = 2;
pub(super) const DISK_WRITE: usize = 3;
pub(super) const NETWORK_IN: usize = 4;
pub(super) const NETWORK_OUT: usize = 5;
/// Bytes.
pub(super) const DISK_USED: usize = 6;
pub(super) const METRICS: usize = 7;
/// The metrics that [`Source::limits`] belong to.
pub(super) const LIMITED: [usize; 3] = [CPU, MEMORY, DISK_USED];

/// One sample of each metric, or `None` where it was not measured.
pub(super) type Values = [Option<u64>; METRICS];

/// A task, or the node if all names are empty. Names must have passed [`stored_name`].
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Source {
    pub alloc: String,
    pub task: String,
    pub namespace: String,
    pub job: String,
    /// The periodic or parameterized job that launched `job`, if any.
    pub parent: String,
    pub group: String,
    pub host_network: bool,
    /// The limit of each of [`LIMITED`], or 0.
    pub limits: [u64; 3],
}

/// The usage of the node and its tasks in one period.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Sample {
    /// End of the period, in Unix seconds.
    pub time: u64,
    /// Length of the period, in seconds.
    pub duration: u64,
    pub rows: Vec<(Source, Values)>,
}

/// Bounds the length of a name. Different names stay different, and a job's ID and its alias give
/// the same result.
pub(super) fn stored_name(name: &str) -> String {
    if name.len() <= MAX_NAME_BYTES {
        return name.to_owned();
    }
    job_alias::alias(name.as_bytes()).unwrap_or_else(|| {
        let start: String = name.chars().take(32).collect();
        format!("{start}…{:x}", Sha256::digest(name))
    })
}

/// Encodes the frames of one segment.
#[derive(Debug, Default)]
pub(super) struct Encoder {
    /// Slots of the sources in the previous frame.
    slots: BTreeMap<Source, u64>,
    next_slot: u64,
}

impl Encoder {
    /// Returns the frame for `sample`, without the last rows if it would be too large.
    pub(super) fn encode(&mut self, sample: Sample) -> Vec<u8> {
        let (first_slot, mut known) = (self.next_slot, std::mem::take(&mut self.slots));
        let (mut sources, mut rows) = (Vec::new(), Vec::new());
        for (source, values) in sample.rows {
            if sources.len() + rows.len() > MAX_PAYLOAD_BYTES - MAX_ENTRY_BYTES {
                break;
            }
            let slot = known.remove(&source).unwrap_or_else(|| {
                put_source(&mut sources, &source);
                self.next_slot += 1;
                self.next_slot - 1
            });
            put_row(&mut rows, slot, &values);
            self.slots.insert(source, slot);
        }
        let mut payload = Vec::new();
        for number in [sample.time, sample.duration, first_slot, self.next_slot - first_slot] {
            put_number(&mut payload, number);
        }
        payload.extend(sources);
        payload.extend(rows);
        let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
        [&length.to_le_bytes()[..], &checksum(&payload), &payload].concat()
    }
}

pub(super) fn checksum(payload: &[u8]) -> [u8; 4] {
    let mut crc = flate2::Crc::new();
    crc.update(payload);
    crc.sum().to_le_bytes()
}

fn put_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    out.push(number.to_le_bytes()[0]);
}

fn put_source(out: &mut Vec<u8>, source: &Source) {
    let Source { alloc, task, namespace, job, parent, group, host_network, limits } = source;
    for name in [alloc, task, namespace, job, parent, group] {
        put_number(out, name.len() as u64);
        out.extend(name.as_bytes());
    }
    put_number(out, u64::from(*host_network));
    for limit in limits {
        put_number(out, *limit);
    }
}

fn put_row(out: &mut Vec<u8>, slot: u64, values: &Values) {
    put_number(out, slot);
    let start = out.len();
    out.extend([0, 0]);
    for (metric, value) in values.iter().enumerate() {
        if let Some(value) = value {
            out[start + 1] |= 1 << metric;
            put_number(out, *value);
        }
    }
    out[start] = u8::try_from(out.len() - start - 1).unwrap_or(u8::MAX);
}

/// The unread part of a payload.
#[derive(Debug, Clone, Copy)]
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn byte(&mut self) -> Option<u8> {
        let (first, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(*first)
    }

    fn bytes(&mut self, length: usize) -> Option<&'a [u8]> {
        let (bytes, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(bytes)
    }

    fn number(&mut self) -> Option<u64> {
        let (mut number, mut shift) = (0, 0);
        while shift < u64::BITS {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
            shift += 7;
        }
        None
    }

    fn size(&mut self) -> Option<usize> {
        self.number()?.try_into().ok()
    }

    fn name(&mut self) -> Option<String> {
        let length = self.size().filter(|length| *length <= MAX_NAME_BYTES)?;
        Some(str::from_utf8(self.bytes(length)?).ok()?.to_owned())
    }

    fn source(&mut self) -> Option<Source> {
        Some(Source {
            alloc: self.name()?,
            task: self.name()?,
            namespace: self.name()?,
            job: self.name()?,
            parent: self.name()?,
            group: self.name()?,
            host_network: self.number()? != 0,
            limits: [self.number()?, self.number()?, self.number()?],
        })
    }
}

/// A decoded payload. It iterates over its rows, each with its slot.
#[derive(Debug)]
pub(super) struct Frame<'a> {
    pub time: u64,
    pub duration: u64,
    pub first_slot: usize,
    pub sources: Vec<Source>,
    rows: Input<'a>,
}

impl<'a> Frame<'a> {
    pub(super) fn decode(payload: &'a [u8]) -> Option<Self> {
        let mut input = Input(payload);
        let (time, duration, first_slot) = (input.number()?, input.number()?, input.size()?);
        let sources = (0..input.size()?).map(|_| input.source()).collect::<Option<_>>()?;
        Some(Self { time, duration, first_slot, sources, rows: input })
    }
}

impl<'a> Iterator for Frame<'a> {
    type Item = (usize, Row<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        let (slot, length) = (self.rows.size()?, self.rows.byte()?);
        Some((slot, Row(Input(self.rows.bytes(length.into())?))))
    }
}

/// A row that is not decoded yet. Most queries skip most rows.
#[derive(Debug, Clone, Copy)]
pub(super) struct Row<'a>(Input<'a>);

impl Row<'_> {
    pub(super) fn values(mut self) -> Values {
        let mask = self.0.byte().unwrap_or(0);
        std::array::from_fn(|metric| if mask & (1 << metric) == 0 { None } else { self.0.number() })
    }
}
