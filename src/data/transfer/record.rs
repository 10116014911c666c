//! The changes that a sender requests, and their encoding. Paths are relative to the current tree,
//! whose root is the empty path.
//!
//! Pure: no I/O, clock or randomness.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use stead_sys::tree::{Attributes, Shape};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Record<'a> {
    /// Selects the tree with this index.
    Tree(u64),
    Create(&'a Path, Shape),
    Link {
        path: &'a Path,
        existing: &'a Path,
    },
    /// Removes an entry with everything below it.
    Remove(&'a Path),
    /// Selects the file that `Write` and `Punch` change, and sets its size.
    Open {
        path: &'a Path,
        size: u64,
        is_sparse: bool,
    },
    /// Replaces the data at this offset, within one block.
    Write(u64, &'a [u8]),
    /// Turns the block with this index into a hole.
    Punch(u64),
    Attributes(&'a Path, Attributes),
}

struct Encoder<'a>(&'a mut Vec<u8>);

impl Encoder<'_> {
    fn tag(&mut self, tag: u8) -> &mut Self {
        self.0.push(tag);
        self
    }

    fn number(&mut self, number: impl Into<u64>) -> &mut Self {
        self.0.extend_from_slice(&number.into().to_be_bytes());
        self
    }

    fn time(&mut self, (seconds, nanos): (i64, i64)) -> &mut Self {
        self.number(seconds.cast_unsigned()).number(nanos.cast_unsigned())
    }

    fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.number(bytes.len() as u64).0.extend_from_slice(bytes);
        self
    }

    fn path(&mut self, path: &Path) -> &mut Self {
        self.bytes(path.as_os_str().as_bytes())
    }
}

impl Record<'_> {
    pub(crate) fn encode(&self, buffer: &mut Vec<u8>) {
        let mut out = Encoder(buffer);
        match self {
            Self::Tree(index) => out.tag(0).number(*index),
            Self::Create(path, Shape::Directory) => out.tag(1).path(path),
            Self::Create(path, Shape::File) => out.tag(2).path(path),
            Self::Create(path, Shape::Symlink(target)) => out.tag(3).path(path).path(target),
            Self::Create(path, Shape::Special { format, device }) => {
                out.tag(4).path(path).number(*format).number(*device)
            }
            Self::Link { path, existing } => out.tag(5).path(path).path(existing),
            Self::Remove(path) => out.tag(6).path(path),
            Self::Open { path, size, is_sparse } => {
                out.tag(7).path(path).number(*size).tag(u8::from(*is_sparse))
            }
            Self::Write(offset, data) => out.tag(8).number(*offset).bytes(data),
            Self::Punch(block) => out.tag(9).number(*block),
            Self::Attributes(path, it) => {
                out.tag(10).path(path).number(it.uid).number(it.gid).number(it.mode);
                out.time(it.accessed).time(it.modified).number(it.extended.len() as u64);
                it.extended.iter().fold(&mut out, |out, (name, value)| out.bytes(name).bytes(value))
            }
        };
    }
}

/// The records in a buffer.
#[derive(Debug)]
pub(crate) struct Decoder<'a>(pub &'a [u8]);

impl<'a> Decoder<'a> {
    /// Returns the next record, or `None` at the end.
    pub(crate) fn read(&mut self) -> io::Result<Option<Record<'a>>> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let invalid = || io::Error::new(io::ErrorKind::InvalidData, "invalid record");
        self.record().map(Some).ok_or_else(invalid)
    }

    fn record(&mut self) -> Option<Record<'a>> {
        Some(match self.tag()? {
            0 => Record::Tree(self.number()?),
            1 => Record::Create(self.path()?, Shape::Directory),
            2 => Record::Create(self.path()?, Shape::File),
            3 => {
                let (path, target) = (self.path()?, OsStr::from_bytes(self.bytes()?));
                Record::Create(path, Shape::Symlink(target.into()))
            }
            4 => {
                let (path, format, device) = (self.path()?, self.small()?, self.number()?);
                Record::Create(path, Shape::Special { format, device })
            }
            5 => Record::Link { path: self.path()?, existing: self.path()? },
            6 => Record::Remove(self.path()?),
            7 => Record::Open {
                path: self.path()?,
                size: self.number()?,
                is_sparse: self.tag()? != 0,
            },
            8 => Record::Write(self.number()?, self.bytes()?),
            9 => Record::Punch(self.number()?),
            10 => Record::Attributes(self.path()?, self.attributes()?),
            _ => return None,
        })
    }

    fn attributes(&mut self) -> Option<Attributes> {
        let (uid, gid, mode) = (self.small()?, self.small()?, self.small()?);
        let (accessed, modified, mut extended) = (self.time()?, self.time()?, Vec::new());
        for _ in 0..self.number()? {
            extended.push((self.bytes()?.to_vec(), self.bytes()?.to_vec()));
        }
        Some(Attributes { uid, gid, mode, accessed, modified, extended })
    }

    fn tag(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    fn number(&mut self) -> Option<u64> {
        self.0.split_off(..8)?.try_into().ok().map(u64::from_be_bytes)
    }

    fn small(&mut self) -> Option<u32> {
        self.number()?.try_into().ok()
    }

    fn time(&mut self) -> Option<(i64, i64)> {
        Some((self.number()?.cast_signed(), self.number()?.cast_signed()))
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.number()?).ok()?;
        self.0.split_off(..length)
    }

    /// Accepts only a path that stays in the tree.
    fn path(&mut self) -> Option<&'a Path> {
        let bytes = self.bytes()?;
        let mut names = bytes.split(|byte| *byte == b'/');
        let is_plain = bytes.is_empty() || names.all(|name| !matches!(name, b"" | b"." | b".."));
        is_plain.then(|| Path::new(OsStr::from_bytes(bytes)))
    }
}

/// Entry point for the fuzzer and the property tests. Panics if a record changes when it is encoded
/// and decoded again.
#[doc(hidden)]
pub fn fuzz(bytes: &[u8]) {
    let mut records = Decoder(bytes);
    while let Ok(Some(record)) = records.read() {
        let mut encoded = Vec::new();
        record.encode(&mut encoded);
        assert_eq!(Decoder(&encoded).record(), Some(record));
    }
}
