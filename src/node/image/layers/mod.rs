//! Unpacks a layer blob into a directory, verifying it as it streams.
//!
//! ```text
//! blob → size, digest → gzip | zstd | uncompressed → limits, diff ID → entries → files
//! ```
//!
//! Compression is detected from the magic bytes, because media types are unreliable. The calling
//! thread decompresses and hashes, and a second one writes the entries. Together they buffer about
//! 2 MB and the decoder's window.

mod pipe;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::path::PathBuf;

use super::digest::{Digest, HashingReader};
use super::unpack::{EntryError, UnpackLimit, Unpacker};
use crate::tar::{Entries, TarError};

const BUFFER_BYTES: usize = 256 << 10;

/// Maximum zstd window, as a power of two: 512 MiB, as in Go's decoder.
const MAX_ZSTD_WINDOW_LOG: u32 = 29;

/// The compression ratio limit applies only above this uncompressed size.
const RATIO_CHECK_THRESHOLD_BYTES: u64 = 1 << 30;

/// Digests and size that a layer must match.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Expected {
    /// Digest and size of the blob, if the source declares them.
    pub(crate) blob: Option<(Digest, u64)>,
    /// Digest of the uncompressed archive, from the image config.
    pub(crate) diff_id: Digest,
}

/// Statistics of an unpacked layer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Unpacked {
    /// Uncompressed size in bytes.
    pub(crate) size: u64,
    pub(crate) entries: u64,
    /// Directories that the archive uses without listing them.
    pub(crate) implicit_dirs: BTreeSet<PathBuf>,
}

/// Failure to unpack a layer.
#[derive(Debug, thiserror::Error)]
pub enum LayerError {
    #[error("failed to read the blob")]
    Blob(#[source] io::Error),
    #[error("digest mismatch: blob has digest `{found}`")]
    Digest { found: Digest },
    #[error("blob is larger than the {stated} bytes declared in its manifest")]
    Length { stated: u64 },
    #[error(
        "diff ID mismatch: content has digest `{found}`, but the image config expects `{diff_id}`"
    )]
    DiffId { found: Digest, diff_id: Digest },
    #[error("archive")]
    Tar(#[source] TarError),
    #[error("entry `{path}`")]
    Entry {
        path: String,
        #[source]
        source: EntryError,
    },
    #[error("more than {0} entries: raise the image store's limit if you trust the image")]
    Entries(u64),
    #[error("more than {0} bytes unpacked: raise the image store's limit if you trust the image")]
    Bytes(u64),
    #[error(
        "unpacks to more than {0} times its compressed size: raise the image store's limit if \
         you trust the image"
    )]
    Ratio(u64),
    #[error("failed to use the temporary directory")]
    Store(#[source] io::Error),
}

/// The limit that a stream exceeded. Passed through the reader stack inside an `io::Error`.
#[derive(Debug, Clone, Copy, thiserror::Error)]
enum LimitExceeded {
    #[error("size limit exceeded")]
    Bytes,
    #[error("compression ratio limit exceeded")]
    Ratio,
    #[error("declared size exceeded")]
    Length,
}

/// The decompressed stream, with size and ratio limits enforced.
struct Inflated<R: Read> {
    decoder: Decoder<R>,
    limit: UnpackLimit,
    bytes: u64,
}

type Blob<R> = BufReader<io::Chain<Cursor<Vec<u8>>, HashingReader<SizeLimitedReader<R>>>>;

enum Decoder<R: Read> {
    Plain(Box<Blob<R>>),
    Gzip(Box<flate2::bufread::MultiGzDecoder<Blob<R>>>),
    Zstd(Box<zstd::stream::read::Decoder<'static, Blob<R>>>),
}

/// A reader that fails once the blob exceeds its declared size.
struct SizeLimitedReader<R> {
    reader: R,
    remaining: Option<u64>,
}

impl<R: Read> Read for SizeLimitedReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.reader.read(buffer)?;
        if let Some(remaining) = &mut self.remaining {
            *remaining = remaining
                .checked_sub(read as u64)
                .ok_or_else(|| io::Error::other(LimitExceeded::Length))?;
        }
        Ok(read)
    }
}

/// Returns a decoder that also accepts the large windows of `zstd --long`.
pub(crate) fn zstd_decoder<R: BufRead>(
    reader: R,
) -> io::Result<zstd::stream::read::Decoder<'static, R>> {
    let mut decoder = zstd::stream::read::Decoder::with_buffer(reader)?;
    decoder.window_log_max(MAX_ZSTD_WINDOW_LOG)?;
    Ok(decoder)
}

impl<R: Read> Decoder<R> {
    fn new(mut blob: HashingReader<SizeLimitedReader<R>>) -> io::Result<Self> {
        let mut head = Vec::with_capacity(4);
        blob.by_ref().take(4).read_to_end(&mut head)?;
        let magic: [u8; 4] =
            std::array::from_fn(|index| head.get(index).copied().unwrap_or_default());
        let blob = BufReader::with_capacity(BUFFER_BYTES, Cursor::new(head).chain(blob));
        Ok(match magic {
            [0x1f, 0x8b, ..] => Self::Gzip(Box::new(flate2::bufread::MultiGzDecoder::new(blob))),
            // A zstd frame, or a skippable frame that may precede it.
            [0x28, 0xb5, 0x2f, 0xfd] | [0x50..=0x5f, 0x2a, 0x4d, 0x18] => {
                Self::Zstd(Box::new(zstd_decoder(blob)?))
            }
            _ => Self::Plain(Box::new(blob)),
        })
    }

    fn blob(&self) -> &HashingReader<SizeLimitedReader<R>> {
        let buffered = match self {
            Self::Plain(blob) => blob,
            Self::Gzip(gzip) => gzip.get_ref(),
            Self::Zstd(zstd) => zstd.get_ref(),
        };
        buffered.get_ref().get_ref().1
    }

    /// Returns the part of the blob that the decoder has not consumed.
    fn rest(&mut self) -> &mut Blob<R> {
        match self {
            Self::Plain(blob) => blob,
            Self::Gzip(gzip) => gzip.get_mut(),
            Self::Zstd(zstd) => zstd.get_mut(),
        }
    }
}

impl<R: Read> Read for Inflated<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = match &mut self.decoder {
            Decoder::Plain(blob) => blob.read(buffer)?,
            Decoder::Gzip(gzip) => gzip.read(buffer)?,
            Decoder::Zstd(zstd) => zstd.read(buffer)?,
        };
        self.bytes += read as u64;
        if self.bytes > self.limit.bytes {
            return Err(io::Error::other(LimitExceeded::Bytes));
        }
        let compressed = self.decoder.blob().bytes();
        if self.bytes > RATIO_CHECK_THRESHOLD_BYTES
            && self.bytes / self.limit.ratio.max(1) > compressed
        {
            return Err(io::Error::other(LimitExceeded::Ratio));
        }
        Ok(read)
    }
}

/// Unpacks `blob` below `root`. `discard` must be an empty directory on the same file system. On
/// error, the caller must remove the partial output. Blocking.
pub(crate) fn unpack<R: Read>(
    blob: R,
    expected: &Expected,
    root: File,
    discard: File,
    limit: UnpackLimit,
) -> Result<Unpacked, LayerError> {
    let stated = expected.blob.map(|(_, length)| length);
    let blob = HashingReader::new(SizeLimitedReader { reader: blob, remaining: stated });
    let decoder = Decoder::new(blob).map_err(|error| classify_read_error(error, limit, stated))?;
    let mut inflated = HashingReader::new(Inflated { decoder, limit, bytes: 0 });
    let write = |stream: pipe::Reader| -> Result<_, LayerError> {
        let mut entries = Entries::new(stream);
        let written = write_all(&mut entries, Unpacker::new(root, discard), limit, stated)?;
        // Bytes after the end of the archive count towards the digests.
        io::copy(entries.get_mut(), &mut io::sink())
            .map_err(|error| classify_read_error(error, limit, stated))?;
        Ok(written)
    };
    match pipe::run(&mut inflated, write).map_err(LayerError::Store)? {
        Ok((entries, implicit_dirs)) => {
            verify_blob(&inflated.get_ref().decoder, expected)?;
            if inflated.digest() != expected.diff_id {
                return Err(LayerError::DiffId {
                    found: inflated.digest(),
                    diff_id: expected.diff_id,
                });
            }
            Ok(Unpacked { size: HashingReader::bytes(&inflated), entries, implicit_dirs })
        }
        Err(error) => Err(prefer_digest_mismatch(error, &mut inflated.get_mut().decoder, expected)),
    }
}

/// Replaces a read or parse error with a digest mismatch if the blob is the wrong one, since that
/// is the root cause.
fn prefer_digest_mismatch<R: Read>(
    error: LayerError,
    decoder: &mut Decoder<R>,
    expected: &Expected,
) -> LayerError {
    let is_stream_error = matches!(error, LayerError::Tar(_) | LayerError::Blob(_));
    if !is_stream_error || expected.blob.is_none() {
        return error;
    }
    // The digest is known only if the rest of the blob can still be read.
    if io::copy(decoder.rest(), &mut io::sink()).is_err() {
        return error;
    }
    verify_blob(decoder, expected).err().unwrap_or(error)
}

fn verify_blob<R: Read>(decoder: &Decoder<R>, expected: &Expected) -> Result<(), LayerError> {
    match expected.blob {
        Some((digest, _)) if decoder.blob().digest() != digest => {
            Err(LayerError::Digest { found: decoder.blob().digest() })
        }
        Some(_) | None => Ok(()),
    }
}

/// Returns the number of entries and the implicit directories.
fn write_all<R: Read>(
    entries: &mut Entries<R>,
    mut unpacker: Unpacker,
    limit: UnpackLimit,
    stated: Option<u64>,
) -> Result<(u64, BTreeSet<PathBuf>), LayerError> {
    let (mut count, mut bytes) = (0, 0_u64);
    let name = |path: &[u8]| {
        String::from_utf8_lossy(&path[..path.len().min(512)]).escape_debug().to_string()
    };
    while let Some(entry) =
        entries.next().map_err(|error| classify_tar_error(error, limit, stated))?
    {
        count += 1;
        bytes = bytes.saturating_add(entry.size);
        if count > limit.entries {
            return Err(LayerError::Entries(limit.entries));
        }
        if bytes > limit.bytes {
            return Err(LayerError::Bytes(limit.bytes));
        }
        unpacker.entry(&entry, entries).map_err(|source| match source {
            EntryError::Data(error) => classify_read_error(error, limit, stated),
            source => LayerError::Entry { path: name(&entry.path), source },
        })?;
    }
    let finished = unpacker.finish();
    Ok((count, finished.map_err(|source| LayerError::Entry { path: ".".to_owned(), source })?))
}

fn classify_tar_error(error: TarError, limit: UnpackLimit, stated: Option<u64>) -> LayerError {
    match error {
        TarError::Read(error) => classify_read_error(error, limit, stated),
        error => LayerError::Tar(error),
    }
}

/// Converts a stream error to a `LayerError`, recognizing exceeded limits.
fn classify_read_error(error: io::Error, limit: UnpackLimit, stated: Option<u64>) -> LayerError {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<LimitExceeded>()) {
        Some(LimitExceeded::Bytes) => LayerError::Bytes(limit.bytes),
        Some(LimitExceeded::Ratio) => LayerError::Ratio(limit.ratio),
        Some(LimitExceeded::Length) => LayerError::Length { stated: stated.unwrap_or_default() },
        None => LayerError::Blob(error),
    }
}

#[cfg(test)]
mod tests;
