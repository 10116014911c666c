//! The segment files: one per hour of the wall clock, named by the hours since the Unix epoch.
//!
//! Frames are appended without fsync. Readers stop at the first damaged frame, and the writer
//! truncates the file there before it continues. The number and the size of the files are bounded
//! independently of the clock.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use stead_sys::sort::Order as _;

use super::format::{self, Encoder, FRAME_HEADER_BYTES, MAGIC, MAX_PAYLOAD_BYTES, Sample};

pub(super) const SEGMENT_SECS: u64 = 3_600;
/// 24 hours, the current hour, and one for a wrong clock at boot.
pub(super) const MAX_SEGMENTS: usize = 26;
pub(super) const MAX_SEGMENT_BYTES: u64 = 2 * 1024 * 1024;
/// Size that a segment may reach at the start of its hour.
const BURST_BYTES: u64 = MAX_PAYLOAD_BYTES as u64;
const EXTENSION: &str = "seg";

/// Appends samples. It holds no file open.
#[derive(Debug)]
pub(super) struct Writer {
    dir: PathBuf,
    /// `None` before the first write and after a failed one.
    current: Option<Segment>,
}

#[derive(Debug)]
struct Segment {
    hour: u64,
    length: u64,
    encoder: Encoder,
}

impl Writer {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self { dir, current: None }
    }

    /// Returns whether a sample is due at `time`, or would use up the hour's space too early. A
    /// node with very many tasks therefore samples less often.
    pub(super) fn has_space(&self, time: u64) -> bool {
        let spread = (MAX_SEGMENT_BYTES - 2 * BURST_BYTES) * (time % SEGMENT_SECS) / SEGMENT_SECS;
        self.current.as_ref().is_none_or(|segment| {
            segment.hour != time / SEGMENT_SECS || segment.length <= BURST_BYTES + spread
        })
    }

    /// Appends a sample, or drops it if its segment is full.
    pub(super) fn append(&mut self, sample: Sample) -> io::Result<()> {
        let hour = sample.time / SEGMENT_SECS;
        let current = self.current.take().filter(|segment| segment.hour == hour);
        if current.is_none() {
            if !self.dir.is_dir() {
                DirBuilder::new().mode(0o700).create(&self.dir)?;
            }
            prune(&self.dir, hour)?;
        }
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let file = options.open(path(&self.dir, hour))?;
        let length = file.metadata()?.len();
        let mut segment = match current {
            Some(segment) if segment.length == length => segment,
            Some(_) | None => Segment { hour, length: repair(&file)?, encoder: Encoder::default() },
        };
        let frame = segment.encoder.encode(sample);
        let end = segment.length + frame.len() as u64;
        if end <= MAX_SEGMENT_BYTES {
            file.write_all_at(&frame, segment.length)?;
            segment.length = end;
        } else {
            segment.encoder = Encoder::default();
        }
        self.current = Some(segment);
        Ok(())
    }
}

fn path(dir: &Path, hour: u64) -> PathBuf {
    dir.join(format!("{hour}.{EXTENSION}"))
}

/// Deletes the segments farthest from `hour`, so that there is space for that one.
fn prune(dir: &Path, hour: u64) -> io::Result<()> {
    let hour_of = |entry: fs::DirEntry| -> Option<u64> {
        entry.file_name().to_str()?.strip_suffix(EXTENSION)?.strip_suffix('.')?.parse().ok()
    };
    let hours = fs::read_dir(dir)?.flatten().filter_map(hour_of);
    let mut others: Vec<u64> = hours.filter(|other| *other != hour).collect();
    others.order_by_key(|other| (other.abs_diff(hour), *other));
    for other in others.into_iter().skip(MAX_SEGMENTS - 1) {
        match fs::remove_file(path(dir, other)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

/// Truncates a segment after its last intact frame, and returns its length. A file that is empty or
/// of another version starts over.
fn repair(file: &File) -> io::Result<u64> {
    let length = scan(file, |_| {})?;
    file.set_len(length)?;
    if length == 0 {
        file.write_all_at(MAGIC, 0)?;
    }
    Ok(length.max(MAGIC.len() as u64))
}

/// Passes the payloads of one hour to `visit`. A missing or unreadable segment is a gap.
pub(super) fn read(dir: &Path, hour: u64, visit: impl FnMut(&[u8])) {
    drop(File::open(path(dir, hour)).and_then(|file| scan(file, visit)));
}

/// Passes each intact payload to `visit`, and returns the length of the intact part.
pub(super) fn scan(segment: impl Read, mut visit: impl FnMut(&[u8])) -> io::Result<u64> {
    let mut input = BufReader::new(segment.take(MAX_SEGMENT_BYTES));
    let mut fill = |buffer: &mut [u8]| match input.read_exact(buffer) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(error),
    };
    let (mut magic, mut header) = ([0; MAGIC.len()], [0; FRAME_HEADER_BYTES]);
    if !fill(&mut magic)? || magic != *MAGIC {
        return Ok(0);
    }
    let (mut intact, mut payload) = (MAGIC.len(), Vec::new());
    while fill(&mut header)? {
        let length = u32::from_le_bytes([header[0], header[1], header[2], header[3]]) as usize;
        // A power loss can leave zeros, which are an empty frame with a correct checksum.
        if !(1..=MAX_PAYLOAD_BYTES).contains(&length) {
            break;
        }
        payload.resize(length, 0);
        if !fill(&mut payload)? || header[4..] != format::checksum(&payload) {
            break;
        }
        visit(&payload);
        intact += FRAME_HEADER_BYTES + length;
    }
    Ok(intact as u64)
}
