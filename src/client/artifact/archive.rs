//! Unpacks an untrusted archive into a `ConfinedDir`, within limits on size and file count.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read, Seek as _, SeekFrom};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use stead_image::tar::{Entries, Entry, Kind, TarError};
use stead_model::glob;
use zip::ZipArchive;

use super::confined_dir::Tree;
use super::format::Format;

/// Memory limit for the dictionary of an xz archive, in KiB. Sufficient for `xz -9`.
const XZ_MEMORY: u32 = 128 << 10;

/// `PATH_MAX`, the longest possible symlink target.
const LONGEST_LINK: u64 = 4096;

/// Selects the entries to extract.
#[derive(Debug)]
pub(super) struct Wanted<'a> {
    /// Path components of the subdirectory to extract. Each may contain `*` wildcards.
    pub part: &'a [String],
    /// If set, the archive must contain exactly one file, which gets this name.
    pub only: Option<&'a OsStr>,
}

/// Remaining limits of an extraction, and its cancellation flag.
#[derive(Debug)]
pub(super) struct Budget {
    /// Unpacked bytes that may still be read.
    pub bytes: u64,
    /// Maximum number of files and directories.
    pub entries: u64,
    /// Set when the caller cancels the extraction.
    pub given_up: Arc<AtomicBool>,
}

/// Failure to unpack an archive.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The archive is corrupt or in another format.
    #[error("failed to read the archive")]
    Read(#[source] io::Error),
    /// The tar stream is invalid.
    #[error(transparent)]
    Tar(#[from] TarError),
    /// An entry could not be written.
    #[error("failed to extract `{path}`")]
    Entry {
        /// Path within the archive.
        path: String,
        /// Underlying error.
        #[source]
        source: io::Error,
    },
    /// An entry's path escapes the destination.
    #[error("archive entry `{0}` escapes the destination")]
    Escape(String),
    /// An entry is a device or a FIFO.
    #[error("archive entry `{0}` is a device or FIFO")]
    Device(String),
    /// The requested subdirectory is not in the archive.
    #[error("no archive entry matches `{0}`")]
    Nothing(String),
    /// The archive has several files where one was expected.
    #[error("mode `file` expects one file, but the archive has several; hint: use mode `any` or `dir`")]
    Several,
    /// The archive exceeds the file count limit.
    #[error(
        "archive has too many files; hint: raise client {{ artifact {{ \
         decompression_file_count_limit }} }}"
    )]
    Entries,
}

/// Reader that fails once the byte budget is exhausted or the extraction is cancelled.
pub(super) struct Limited<'a, R> {
    pub data: R,
    pub budget: &'a mut Budget,
}

impl<R: Read> Read for Limited<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.budget.given_up.load(Ordering::Relaxed) {
            return Err(io::Error::other("extraction was cancelled"));
        }
        let read = self.data.read(buffer)?;
        let left = self.budget.bytes.checked_sub(u64::try_from(read).unwrap_or(u64::MAX));
        self.budget.bytes = left.ok_or_else(|| {
            io::Error::other(
                "unpacked size exceeds the free disk space or client { artifact { \
                 decompression_size_limit } }",
            )
        })?;
        Ok(read)
    }
}

/// Maps archive entries to destination paths and counts them.
struct Placing<'a> {
    wanted: &'a Wanted<'a>,
    left: u64,
    placed: u64,
}

impl Placing<'_> {
    /// Returns the destination of an entry, or `None` to skip it.
    fn place(&mut self, path: &[u8], is_file: bool) -> Result<Option<PathBuf>, ArchiveError> {
        self.left = self.left.checked_sub(1).ok_or(ArchiveError::Entries)?;
        let Some(place) = self.within(path)? else { return Ok(None) };
        let place = match self.wanted.only {
            Some(_) if !is_file => return Ok(None),
            Some(_) if self.placed > 0 => return Err(ArchiveError::Several),
            Some(only) => only.into(),
            None => place,
        };
        self.placed += 1;
        Ok(Some(place).filter(|place| !place.as_os_str().is_empty()))
    }

    /// Returns the path relative to the selected subdirectory, or `None` if it lies outside.
    fn within(&self, path: &[u8]) -> Result<Option<PathBuf>, ArchiveError> {
        let names: Vec<&[u8]> =
            path.split(|byte| *byte == b'/').filter(|name| !matches!(*name, b"" | b".")).collect();
        if names.contains(&b"..".as_slice()) || path.contains(&0) {
            return Err(ArchiveError::Escape(text(path)));
        }
        let part = self.wanted.part;
        let fits = |(pattern, name): (&String, &&[u8])| {
            std::str::from_utf8(name).is_ok_and(|name| glob::fits(pattern, name))
        };
        if names.len() < part.len() || !part.iter().zip(&names).all(fits) {
            return Ok(None);
        }
        // If the selection names a file, the file keeps its name.
        let is_file = names.len() == part.len() && !path.ends_with(b"/");
        let from = part.len().saturating_sub(usize::from(is_file));
        Ok(Some(names[from..].iter().map(|name| OsStr::from_bytes(name)).collect()))
    }
}

fn text(path: &[u8]) -> String {
    String::from_utf8_lossy(path).chars().map(|c| if c.is_control() { '?' } else { c }).collect()
}

/// Rewinds `file` and unpacks it into the destination.
pub(super) fn unpack(
    mut file: File,
    format: Format,
    wanted: &Wanted<'_>,
    budget: &mut Budget,
    tree: &Tree,
) -> Result<(), ArchiveError> {
    file.rewind().map_err(ArchiveError::Read)?;
    let mut placing = Placing { wanted, left: budget.entries, placed: 0 };
    match format {
        Format::Tar => untar(Limited { data: plain(file)?, budget }, &mut placing, tree)?,
        Format::Zip => unzip(file, budget, &mut placing, tree)?,
        Format::File => {
            let data = Limited { data: plain(file)?, budget };
            return write(tree, Path::new(wanted.only.unwrap_or_default()), 0o755, data)
                .map_err(ArchiveError::Read);
        }
    }
    if placing.placed == 0 && !wanted.part.is_empty() {
        return Err(ArchiveError::Nothing(wanted.part.join("/")));
    }
    Ok(())
}

/// Creates a file with the given mode and contents.
pub(super) fn write(tree: &Tree, path: &Path, mode: u32, mut data: impl Read) -> io::Result<()> {
    let mut file = tree.create(path)?;
    io::copy(&mut data, &mut file)?;
    tree.finish(&file, mode)
}

/// Returns a decompressing reader. The compression is detected from the magic bytes.
fn plain(file: File) -> Result<Box<dyn Read>, ArchiveError> {
    let mut reader = BufReader::with_capacity(256 << 10, file);
    let start = reader.fill_buf().map_err(ArchiveError::Read)?;
    Ok(match start {
        [0x1f, 0x8b, ..] => Box::new(flate2::bufread::MultiGzDecoder::new(reader)),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => {
            Box::new(zstd::Decoder::with_buffer(reader).map_err(ArchiveError::Read)?)
        }
        [b'B', b'Z', b'h', ..] => Box::new(bzip2::bufread::MultiBzDecoder::new(reader)),
        [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => {
            Box::new(lzma_rust2::XzReader::new_mem_limit(reader, true, XZ_MEMORY))
        }
        _ => Box::new(reader),
    })
}

fn untar(data: impl Read, placing: &mut Placing<'_>, tree: &Tree) -> Result<(), ArchiveError> {
    let mut entries = Entries::new(data);
    while let Some(entry) = entries.next()? {
        let Some(place) = placing.place(&entry.path, entry.kind == Kind::File)? else { continue };
        let written = match entry.kind {
            Kind::File => write_entry(tree, &place, &entry, &mut entries),
            Kind::Directory => tree.directory(&place, entry.mode),
            Kind::Symlink => tree.symlink(&place, OsStr::from_bytes(&entry.link)),
            Kind::HardLink => match placing.within(&entry.link)? {
                Some(target) => tree.hard_link(&place, &target),
                None => Err(io::Error::other("hard link target is outside the selected subdirectory")),
            },
            Kind::Char { .. } | Kind::Block { .. } | Kind::Fifo => {
                return Err(ArchiveError::Device(text(&entry.path)));
            }
        };
        written.map_err(|source| ArchiveError::Entry { path: text(&entry.path), source })?;
    }
    Ok(())
}

fn write_entry(tree: &Tree, place: &Path, entry: &Entry, data: &mut impl Read) -> io::Result<()> {
    let Some(map) = &entry.map else { return write(tree, place, entry.mode, data) };
    let mut file = tree.create(place)?;
    for extent in map {
        file.seek(SeekFrom::Start(extent.offset))?;
        io::copy(&mut data.take(extent.length), &mut file)?;
    }
    // Holes in a sparse file use no disk space, so they do not count against the budget.
    file.set_len(entry.size)?;
    tree.finish(&file, entry.mode)
}

fn unzip(
    mut file: File,
    budget: &mut Budget,
    placing: &mut Placing<'_>,
    tree: &Tree,
) -> Result<(), ArchiveError> {
    // The `zip` crate loads the whole central directory into memory, so check its size first.
    if zip_entries(&mut file).map_err(ArchiveError::Read)? > placing.left {
        return Err(ArchiveError::Entries);
    }
    let broken = |error: zip::result::ZipError| ArchiveError::Read(error.into());
    let mut archive = ZipArchive::new(BufReader::new(file)).map_err(broken)?;
    for at in 0..archive.len() {
        let mut entry = archive.by_index(at).map_err(broken)?;
        let path = entry.name_raw().to_vec();
        let is_file = !entry.is_dir() && !entry.is_symlink();
        let Some(place) = placing.place(&path, is_file)? else { continue };
        // Archives created on systems without Unix modes have none.
        let mode = entry.unix_mode().filter(|mode| mode & 0o777 != 0);
        let written = if entry.is_dir() {
            tree.directory(&place, mode.unwrap_or(0o755))
        } else if entry.is_symlink() {
            let mut target = Vec::new();
            let read = entry.by_ref().take(LONGEST_LINK).read_to_end(&mut target);
            read.and_then(|_| tree.symlink(&place, &OsString::from_vec(target)))
        } else {
            // The size that the entry declares is untrusted.
            let data = Limited { data: &mut entry, budget: &mut *budget };
            write(tree, &place, mode.unwrap_or(0o644), data)
        };
        written.map_err(|source| ArchiveError::Entry { path: text(&path), source })?;
    }
    Ok(())
}

/// Returns an upper bound on the number of entries in a zip archive. It is derived from the size of
/// the central directory, read from the end record or its Zip64 variant (APPNOTE.TXT, 4.3.14 to
/// 4.3.16).
fn zip_entries(file: &mut File) -> io::Result<u64> {
    /// Minimum size of a central directory header.
    const HEADER: u64 = 46;
    /// Size of the end record with the longest possible comment.
    const END: u64 = 22 + 0xffff;
    let length = file.seek(SeekFrom::End(0))?;
    file.seek(SeekFrom::Start(length.saturating_sub(END)))?;
    let mut end = Vec::new();
    file.by_ref().take(END).read_to_end(&mut end)?;
    let Some(at) = end.windows(22).rposition(|record| record.starts_with(b"PK\x05\x06")) else {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "not a zip archive"));
    };
    let number = |bytes: &[u8]| {
        bytes.iter().rev().fold(0_u64, |number, byte| number << 8 | u64::from(*byte))
    };
    let mut size = number(&end[at + 12..at + 16]);
    if size == u64::from(u32::MAX)
        && let Some(locator) = at.checked_sub(20).map(|from| &end[from..at])
    {
        file.seek(SeekFrom::Start(number(&locator[8..16])))?;
        let mut record = [0; 56];
        file.read_exact(&mut record)?;
        size = number(&record[40..48]);
    }
    Ok(size.min(length) / HEADER)
}
