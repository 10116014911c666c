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

use super::confined_dir::ConfinedDir;
use super::format::Format;

/// Memory limit for the dictionary of an xz archive, in KiB. Sufficient for `xz -9`.
const XZ_MEMORY_LIMIT_KIB: u32 = 128 << 10;

/// `PATH_MAX`, the longest possible symlink target.
const MAX_LINK_TARGET_BYTES: u64 = 4096;

/// Selects the entries to extract.
#[derive(Debug)]
pub(super) struct ExtractOptions<'a> {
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
    pub cancelled: Arc<AtomicBool>,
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
    #[error(
        "mode `file` expects one file, but the archive has several; hint: use mode `any` or `dir`"
    )]
    Several,
    /// The archive exceeds the file count limit.
    #[error(
        "archive has too many files; hint: raise client {{ artifact {{ \
         decompression_file_count_limit }} }}"
    )]
    Entries,
}

/// Reader that fails once the byte budget is exhausted or the extraction is cancelled.
pub(super) struct BudgetReader<'a, R> {
    pub data: R,
    pub budget: &'a mut Budget,
}

impl<R: Read> Read for BudgetReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.budget.cancelled.load(Ordering::Relaxed) {
            return Err(io::Error::other("extraction was cancelled"));
        }
        let read = self.data.read(buffer)?;
        let remaining = self.budget.bytes.checked_sub(u64::try_from(read).unwrap_or(u64::MAX));
        self.budget.bytes = remaining.ok_or_else(|| {
            io::Error::other(
                "unpacked size exceeds the free disk space or client { artifact { \
                 decompression_size_limit } }",
            )
        })?;
        Ok(read)
    }
}

/// Maps archive entries to destination paths and counts them.
struct Extractor<'a> {
    options: &'a ExtractOptions<'a>,
    remaining: u64,
    extracted: u64,
}

impl Extractor<'_> {
    /// Returns the destination of an entry, or `None` to skip it.
    fn destination(&mut self, path: &[u8], is_file: bool) -> Result<Option<PathBuf>, ArchiveError> {
        self.remaining = self.remaining.checked_sub(1).ok_or(ArchiveError::Entries)?;
        let Some(destination) = self.relative_path(path)? else { return Ok(None) };
        let destination = match self.options.only {
            Some(_) if !is_file => return Ok(None),
            Some(_) if self.extracted > 0 => return Err(ArchiveError::Several),
            Some(only) => only.into(),
            None => destination,
        };
        self.extracted += 1;
        Ok(Some(destination).filter(|destination| !destination.as_os_str().is_empty()))
    }

    /// Returns the path relative to the selected subdirectory, or `None` if it lies outside.
    fn relative_path(&self, path: &[u8]) -> Result<Option<PathBuf>, ArchiveError> {
        let names: Vec<&[u8]> =
            path.split(|byte| *byte == b'/').filter(|name| !matches!(*name, b"" | b".")).collect();
        if names.contains(&b"..".as_slice()) || path.contains(&0) {
            return Err(ArchiveError::Escape(printable(path)));
        }
        let part = self.options.part;
        let component_matches = |(pattern, name): (&String, &&[u8])| {
            std::str::from_utf8(name).is_ok_and(|name| glob::matches(pattern, name))
        };
        if names.len() < part.len() || !part.iter().zip(&names).all(component_matches) {
            return Ok(None);
        }
        // If the selection names a file, the file keeps its name.
        let is_file = names.len() == part.len() && !path.ends_with(b"/");
        let from = part.len().saturating_sub(usize::from(is_file));
        Ok(Some(names[from..].iter().map(|name| OsStr::from_bytes(name)).collect()))
    }
}

fn printable(path: &[u8]) -> String {
    String::from_utf8_lossy(path).chars().map(|c| if c.is_control() { '?' } else { c }).collect()
}

/// Rewinds `file` and unpacks it into the destination.
pub(super) fn unpack(
    mut file: File,
    format: Format,
    options: &ExtractOptions<'_>,
    budget: &mut Budget,
    dir: &ConfinedDir,
) -> Result<(), ArchiveError> {
    file.rewind().map_err(ArchiveError::Read)?;
    let mut extractor = Extractor { options, remaining: budget.entries, extracted: 0 };
    match format {
        Format::Tar => {
            untar(BudgetReader { data: decompress(file)?, budget }, &mut extractor, dir)?;
        }
        Format::Zip => unzip(file, budget, &mut extractor, dir)?,
        Format::File => {
            let data = BudgetReader { data: decompress(file)?, budget };
            return write(dir, Path::new(options.only.unwrap_or_default()), 0o755, data)
                .map_err(ArchiveError::Read);
        }
    }
    if extractor.extracted == 0 && !options.part.is_empty() {
        return Err(ArchiveError::Nothing(options.part.join("/")));
    }
    Ok(())
}

/// Creates a file with the given mode and contents.
pub(super) fn write(
    dir: &ConfinedDir,
    path: &Path,
    mode: u32,
    mut data: impl Read,
) -> io::Result<()> {
    let mut file = dir.create(path)?;
    io::copy(&mut data, &mut file)?;
    dir.finish(&file, mode)
}

/// Returns a decompressing reader. The compression is detected from the magic bytes.
fn decompress(file: File) -> Result<Box<dyn Read>, ArchiveError> {
    let mut reader = BufReader::with_capacity(256 << 10, file);
    let start = reader.fill_buf().map_err(ArchiveError::Read)?;
    Ok(match start {
        [0x1f, 0x8b, ..] => Box::new(flate2::bufread::MultiGzDecoder::new(reader)),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => {
            Box::new(zstd::Decoder::with_buffer(reader).map_err(ArchiveError::Read)?)
        }
        [b'B', b'Z', b'h', ..] => Box::new(bzip2::bufread::MultiBzDecoder::new(reader)),
        [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => {
            Box::new(lzma_rust2::XzReader::new_mem_limit(reader, true, XZ_MEMORY_LIMIT_KIB))
        }
        _ => Box::new(reader),
    })
}

fn untar(
    data: impl Read,
    extractor: &mut Extractor<'_>,
    dir: &ConfinedDir,
) -> Result<(), ArchiveError> {
    let mut entries = Entries::new(data);
    while let Some(entry) = entries.next()? {
        let Some(destination) = extractor.destination(&entry.path, entry.kind == Kind::File)?
        else {
            continue;
        };
        let written = match entry.kind {
            Kind::File => write_entry(dir, &destination, &entry, &mut entries),
            Kind::Directory => dir.directory(&destination, entry.mode),
            Kind::Symlink => dir.symlink(&destination, OsStr::from_bytes(&entry.link)),
            Kind::HardLink => match extractor.relative_path(&entry.link)? {
                Some(target) => dir.hard_link(&destination, &target),
                None => {
                    Err(io::Error::other("hard link target is outside the selected subdirectory"))
                }
            },
            Kind::Char { .. } | Kind::Block { .. } | Kind::Fifo => {
                return Err(ArchiveError::Device(printable(&entry.path)));
            }
        };
        written.map_err(|source| ArchiveError::Entry { path: printable(&entry.path), source })?;
    }
    Ok(())
}

fn write_entry(
    dir: &ConfinedDir,
    destination: &Path,
    entry: &Entry,
    data: &mut impl Read,
) -> io::Result<()> {
    let Some(map) = &entry.map else { return write(dir, destination, entry.mode, data) };
    let mut file = dir.create(destination)?;
    for extent in map {
        file.seek(SeekFrom::Start(extent.offset))?;
        io::copy(&mut data.take(extent.length), &mut file)?;
    }
    // Holes in a sparse file use no disk space, so they do not count against the budget.
    file.set_len(entry.size)?;
    dir.finish(&file, entry.mode)
}

fn unzip(
    mut file: File,
    budget: &mut Budget,
    extractor: &mut Extractor<'_>,
    dir: &ConfinedDir,
) -> Result<(), ArchiveError> {
    // The `zip` crate loads the whole central directory into memory, so check its size first.
    if max_zip_entries(&mut file).map_err(ArchiveError::Read)? > extractor.remaining {
        return Err(ArchiveError::Entries);
    }
    let read_error = |error: zip::result::ZipError| ArchiveError::Read(error.into());
    let mut archive = ZipArchive::new(BufReader::new(file)).map_err(read_error)?;
    for at in 0..archive.len() {
        let mut entry = archive.by_index(at).map_err(read_error)?;
        let path = entry.name_raw().to_vec();
        let is_file = !entry.is_dir() && !entry.is_symlink();
        let Some(destination) = extractor.destination(&path, is_file)? else { continue };
        // Archives created on systems without Unix modes have none.
        let mode = entry.unix_mode().filter(|mode| mode & 0o777 != 0);
        let written = if entry.is_dir() {
            dir.directory(&destination, mode.unwrap_or(0o755))
        } else if entry.is_symlink() {
            let mut target = Vec::new();
            let read = entry.by_ref().take(MAX_LINK_TARGET_BYTES).read_to_end(&mut target);
            read.and_then(|_| dir.symlink(&destination, &OsString::from_vec(target)))
        } else {
            // The size that the entry declares is untrusted.
            let data = BudgetReader { data: &mut entry, budget: &mut *budget };
            write(dir, &destination, mode.unwrap_or(0o644), data)
        };
        written.map_err(|source| ArchiveError::Entry { path: printable(&path), source })?;
    }
    Ok(())
}

/// Returns an upper bound on the number of entries in a zip archive. It is derived from the size of
/// the central directory, read from the end record or its Zip64 variant (APPNOTE.TXT, 4.3.14 to
/// 4.3.16).
fn max_zip_entries(file: &mut File) -> io::Result<u64> {
    /// Minimum size of a central directory header.
    const MIN_HEADER_BYTES: u64 = 46;
    /// Size of the end record with the longest possible comment.
    const MAX_END_RECORD_BYTES: u64 = 22 + 0xffff;
    let length = file.seek(SeekFrom::End(0))?;
    file.seek(SeekFrom::Start(length.saturating_sub(MAX_END_RECORD_BYTES)))?;
    let mut end = Vec::new();
    file.by_ref().take(MAX_END_RECORD_BYTES).read_to_end(&mut end)?;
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
    Ok(size.min(length) / MIN_HEADER_BYTES)
}
