//! Reads images from local files: OCI layout directories, OCI archives and `docker save` archives.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use serde::Deserialize;
use stead_sys::fs::open_beneath;

use super::digest::Digest;
use super::go_json::Go;
use super::layers::zstd_decoder;
use super::manifest::{Descriptor, Manifest, ManifestError, Platform};
use super::reserve::DiskReserve;
use super::upload::create_tmpfile;
use crate::tar::{Entries, Kind, TarError};

/// Maximum size of a manifest or config, in bytes.
pub(crate) const MAX_JSON_BYTES: u64 = 8 << 20;

/// Maximum number of files in an image archive.
const MAX_FILES: usize = 100_000;

/// Bytes of a compressed archive that are written per charge to the disk reserve.
const DECOMPRESS_STEP_BYTES: u64 = 1 << 20;

const REF_NAME: &str = "org.opencontainers.image.ref.name";
const CONTAINERD_NAME: &str = "io.containerd.image.name";

/// Failure to read an image from local files.
#[derive(Debug, thiserror::Error)]
pub enum LocalError {
    #[error("failed to open `{0}`")]
    Open(PathBuf, #[source] io::Error),
    #[error("failed to decompress the archive")]
    Unpack(#[source] io::Error),
    #[error("not a tar archive")]
    Tar(#[source] TarError),
    #[error("the archive is truncated in `{0}`: copy or save it again")]
    Cut(String),
    #[error("not an image: found neither `index.json` nor `manifest.json`")]
    NotAnImage,
    #[error("`{0}` is missing")]
    Missing(String),
    #[error("failed to read `{0}`")]
    Read(String, #[source] io::Error),
    #[error("`{0}` is larger than {MAX_JSON_BYTES} bytes")]
    TooLong(String),
    #[error("invalid JSON in `{0}`")]
    Json(String, #[source] serde_json::Error),
    #[error("digest mismatch: `{path}` has digest `{found}`")]
    Digest { path: String, found: Digest },
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    #[error("no image `{wanted}` found; available: {found}")]
    NoSuchImage { wanted: String, found: String },
    #[error("found several images; add one of these names to the reference: {0}")]
    Several(String),
    #[error("the archive has more than {MAX_FILES} files")]
    Files,
}

/// A byte range of a file.
#[derive(Debug, Clone)]
pub(crate) struct FileRange {
    file: Arc<File>,
    offset: u64,
    pub(crate) length: u64,
}

impl Read for FileRange {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let max_bytes = usize::try_from(self.length).unwrap_or(usize::MAX).min(buffer.len());
        let read = self.file.read_at(&mut buffer[..max_bytes], self.offset)?;
        if read == 0 && max_bytes > 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.offset += read as u64;
        self.length -= read as u64;
        Ok(read)
    }
}

/// An image found in local files. Its layers are not verified yet.
#[derive(Debug)]
pub(crate) struct LocalImage {
    /// Names recorded for the image: full references or bare tags.
    pub(crate) names: Vec<String>,
    pub(crate) manifest: Option<Digest>,
    pub(crate) config: Vec<u8>,
    /// Base layer first, each with the blob digest from the manifest, if there is one.
    /// A missing layer is an error only if the store lacks it too.
    pub(crate) layers: Vec<LocalLayer>,
}

type LocalLayer = (Option<Digest>, Result<FileRange, LocalError>);

/// A directory or tar archive that contains images.
#[derive(Debug)]
pub(crate) enum ArchiveSource {
    Directory(File),
    Archive { file: Arc<File>, index: BTreeMap<Vec<u8>, Member> },
}

/// A file in an archive.
#[derive(Debug)]
pub(crate) enum Member {
    Data { offset: u64, length: u64 },
    Link(Vec<u8>),
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerManifestEntry {
    config: String,
    #[serde(default)]
    repo_tags: Option<Vec<String>>,
    #[serde(default)]
    layers: Option<Vec<String>>,
}

impl ArchiveSource {
    /// Opens a layout directory or a tar archive. A compressed archive is first decompressed into
    /// the directory `scratch`, up to `max_bytes`. Blocking.
    pub(crate) fn open(path: &Path, scratch: &Path, max_bytes: u64) -> Result<Self, LocalError> {
        let open = |error| LocalError::Open(path.to_owned(), error);
        let metadata = std::fs::metadata(path).map_err(open)?;
        if metadata.is_dir() {
            return File::open(path).map(Self::Directory).map_err(open);
        }
        if !metadata.is_file() {
            return Err(open(io::Error::other("neither a file nor a directory")));
        }
        Self::archive(File::open(path).map_err(open)?, scratch, max_bytes)
    }

    /// Like [`Self::open`], for an archive that is already open.
    pub(crate) fn archive(
        mut file: File,
        scratch: &Path,
        max_bytes: u64,
    ) -> Result<Self, LocalError> {
        file.seek(SeekFrom::Start(0)).map_err(LocalError::Unpack)?;
        if let Some(plain) = decompress(&file, scratch, max_bytes).map_err(LocalError::Unpack)? {
            file = plain;
        }
        let index = index(&file)?;
        Ok(Self::Archive { file: Arc::new(file), index })
    }

    /// Returns all images for `platform`.
    pub(crate) fn images(&self, platform: &Platform) -> Result<Vec<LocalImage>, LocalError> {
        // Recent versions of `docker save` write both formats. Prefer Docker's, which has the full
        // names.
        if self.file_range("manifest.json").is_ok() {
            return self.saved()?.iter().map(|saved| self.read_docker_image(saved)).collect();
        }
        let index = self.index_json()?;
        let mut groups: BTreeMap<Option<&str>, Vec<Descriptor>> = BTreeMap::new();
        for entry in &index {
            groups.entry(name_of(entry)).or_default().push(entry.clone());
        }
        groups.values().map(|group| self.read_oci(group, platform)).collect()
    }

    /// Returns the image named `tag` in an OCI layout, or the only image if `tag` is `None`.
    pub(crate) fn oci_image(
        &self,
        tag: Option<&str>,
        platform: &Platform,
    ) -> Result<LocalImage, LocalError> {
        let index = self.index_json()?;
        let has_name = |entry: &&Descriptor| {
            let names = [REF_NAME, CONTAINERD_NAME]
                .map(|key| entry.annotations.get(key).map(String::as_str));
            tag.is_none() || names.contains(&tag)
        };
        let matching: Vec<Descriptor> = index.iter().filter(has_name).cloned().collect();
        let mut names: Vec<&str> = index.iter().filter_map(name_of).collect();
        names.sort_unstable();
        names.dedup();
        match tag {
            Some(tag) if matching.is_empty() => {
                Err(LocalError::NoSuchImage { wanted: tag.to_owned(), found: format_names(&names) })
            }
            None if names.len() > 1 => Err(LocalError::Several(format_names(&names))),
            Some(_) | None => self.read_oci(&matching, platform),
        }
    }

    /// Returns the image named `name` in a `docker save` archive, or the only image if `name` is
    /// `None`.
    pub(crate) fn docker_image(
        &self,
        name: Option<&str>,
        platform: &Platform,
    ) -> Result<LocalImage, LocalError> {
        if self.file_range("manifest.json").is_err() {
            return self.oci_image(name, platform);
        }
        let saved = self.saved()?;
        let names: Vec<&str> = saved
            .iter()
            .flat_map(|saved| saved.repo_tags.iter().flatten())
            .map(String::as_str)
            .collect();
        let has_name = |saved: &&DockerManifestEntry| match name {
            None => true,
            Some(name) => saved.repo_tags.iter().flatten().any(|tag| same_name(tag, name)),
        };
        let mut matching = saved.iter().filter(has_name);
        match (matching.next(), matching.next()) {
            (Some(saved), None) => self.read_docker_image(saved),
            (Some(_), Some(_)) => Err(LocalError::Several(format_names(&names))),
            (None, _) => Err(LocalError::NoSuchImage {
                wanted: name.unwrap_or("any").to_owned(),
                found: format_names(&names),
            }),
        }
    }

    fn file_range(&self, path: &str) -> Result<FileRange, LocalError> {
        match self {
            Self::Directory(dir) => {
                let read = |error| LocalError::Read(path.to_owned(), error);
                // `O_NONBLOCK` prevents the open from hanging on a FIFO.
                let flags = OFlag::O_RDONLY | OFlag::O_NONBLOCK;
                let fd =
                    open_beneath(dir, Path::new(path), flags, Mode::empty()).map_err(|error| {
                        match error.kind() {
                            io::ErrorKind::NotFound => LocalError::Missing(path.to_owned()),
                            _ => read(error),
                        }
                    })?;
                let file = File::from(fd);
                let metadata = file.metadata().map_err(read)?;
                if !metadata.is_file() {
                    return Err(read(io::Error::other("not a file")));
                }
                Ok(FileRange { file: Arc::new(file), offset: 0, length: metadata.len() })
            }
            Self::Archive { file, index } => {
                let mut name = normalize_path(path.as_bytes());
                // Older archives link layers to each other. The hop limit guards against link
                // loops.
                for _ in 0..4 {
                    match index.get(&name) {
                        Some(Member::Data { offset, length }) => {
                            return Ok(FileRange {
                                file: Arc::clone(file),
                                offset: *offset,
                                length: *length,
                            });
                        }
                        Some(Member::Link(target)) => name.clone_from(target),
                        None => break,
                    }
                }
                Err(LocalError::Missing(path.to_owned()))
            }
        }
    }

    fn bytes(&self, path: &str) -> Result<Vec<u8>, LocalError> {
        let mut file_range = self.file_range(path)?;
        if file_range.length > MAX_JSON_BYTES {
            return Err(LocalError::TooLong(path.to_owned()));
        }
        let mut bytes = Vec::new();
        file_range
            .read_to_end(&mut bytes)
            .map_err(|error| LocalError::Read(path.to_owned(), error))?;
        Ok(bytes)
    }

    fn blob_path(digest: &Digest) -> String {
        format!("blobs/sha256/{}", digest.hex())
    }

    fn blob(&self, digest: &Digest) -> Result<Vec<u8>, LocalError> {
        let path = Self::blob_path(digest);
        let bytes = self.bytes(&path)?;
        let found = Digest::of(&bytes);
        if found == *digest { Ok(bytes) } else { Err(LocalError::Digest { path, found }) }
    }

    fn index_json(&self) -> Result<Vec<Descriptor>, LocalError> {
        let bytes = self.bytes("index.json").map_err(|error| match error {
            LocalError::Missing(_) => LocalError::NotAnImage,
            error => error,
        })?;
        match Manifest::parse(&bytes)? {
            Manifest::Index(entries) => Ok(entries),
            Manifest::Image { .. } => Err(LocalError::NotAnImage),
        }
    }

    /// Reads the image for `platform` from index entries that share one name.
    fn read_oci(
        &self,
        entries: &[Descriptor],
        platform: &Platform,
    ) -> Result<LocalImage, LocalError> {
        let mut chosen = platform.choose(entries)?.clone();
        // A bare tag is not usable as an image name in the store.
        let names = name_of(&chosen)
            .filter(|name| name.contains(['/', ':']))
            .map(str::to_owned)
            .into_iter()
            .collect();
        let mut depth = 0;
        let (config, layers) = loop {
            match Manifest::parse(&self.blob(&chosen.digest)?)? {
                Manifest::Image { config, layers } => break (config, layers),
                Manifest::Index(_) if depth > 4 => return Err(LocalError::NotAnImage),
                Manifest::Index(entries) => chosen = platform.choose(&entries)?.clone(),
            }
            depth += 1;
        };
        let layers = layers
            .iter()
            .map(|layer| (Some(layer.digest), self.file_range(&Self::blob_path(&layer.digest))))
            .collect();
        Ok(LocalImage {
            names,
            manifest: Some(chosen.digest),
            config: self.blob(&config.digest)?,
            layers,
        })
    }

    fn saved(&self) -> Result<Vec<DockerManifestEntry>, LocalError> {
        let path = "manifest.json";
        let bytes = self.bytes(path)?;
        let entries: Vec<Go<DockerManifestEntry>> = serde_json::from_slice(&bytes)
            .map_err(|error| LocalError::Json(path.to_owned(), error))?;
        Ok(entries.into_iter().map(|Go(entry)| entry).collect())
    }

    fn read_docker_image(&self, saved: &DockerManifestEntry) -> Result<LocalImage, LocalError> {
        let layers = saved.layers.iter().flatten();
        Ok(LocalImage {
            names: saved.repo_tags.clone().unwrap_or_default(),
            manifest: None,
            config: self.bytes(&saved.config)?,
            layers: layers.map(|path| (None, self.file_range(path))).collect(),
        })
    }
}

fn name_of(entry: &Descriptor) -> Option<&str> {
    entry
        .annotations
        .get(CONTAINERD_NAME)
        .or_else(|| entry.annotations.get(REF_NAME))
        .map(String::as_str)
}

/// Whether two names refer to the same image after normalization.
fn same_name(a: &str, b: &str) -> bool {
    use super::reference::Reference;
    a == b || matches!((a.parse::<Reference>(), b.parse::<Reference>()), (Ok(a), Ok(b)) if a == b)
}

fn format_names(names: &[&str]) -> String {
    if names.is_empty() { "no named images".to_owned() } else { names.join(", ") }
}

/// Normalizes an archive path lexically: drops `.` and empty components, and resolves `..` without
/// going above the root.
fn normalize_path(path: &[u8]) -> Vec<u8> {
    let mut parts: Vec<&[u8]> = Vec::new();
    for part in path.split(|byte| *byte == b'/') {
        match part {
            b"" | b"." => {}
            b".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    parts.join(&b'/')
}

fn index(file: &File) -> Result<BTreeMap<Vec<u8>, Member>, LocalError> {
    let mut index = BTreeMap::new();
    let mut file = file;
    let read_error = |error| LocalError::Tar(TarError::Read(error));
    file.seek(SeekFrom::Start(0)).map_err(read_error)?;
    let size = file.metadata().map_err(read_error)?.len();
    let mut entries = Entries::seeking(file);
    while let Some(entry) = entries.next().map_err(LocalError::Tar)? {
        let name = normalize_path(&entry.path);
        let member = match entry.kind {
            Kind::File if entry.map.is_none() => {
                // Seeking past the end succeeds, so truncation would otherwise be mistaken for the
                // end of the archive.
                if entries.position().saturating_add(entry.size) > size {
                    return Err(LocalError::Cut(String::from_utf8_lossy(&name).into_owned()));
                }
                Member::Data { offset: entries.position(), length: entry.size }
            }
            Kind::Symlink => {
                let parent = name
                    .iter()
                    .rposition(|byte| *byte == b'/')
                    .map_or(&[][..], |slash| &name[..slash]);
                Member::Link(normalize_path(&[parent, b"/", &entry.link].concat()))
            }
            Kind::HardLink => Member::Link(normalize_path(&entry.link)),
            _ => continue,
        };
        if index.len() >= MAX_FILES {
            return Err(LocalError::Files);
        }
        index.insert(name, member);
    }
    Ok(index)
}

/// Decompresses an archive into an unlinked temporary file. Returns `None` if it is not compressed.
fn decompress(file: &File, scratch: &Path, max_bytes: u64) -> io::Result<Option<File>> {
    let mut magic = [0; 4];
    let read = file.read_at(&mut magic, 0)?;
    let mut reader: Box<dyn Read + '_> = match magic[..read] {
        [0x1f, 0x8b, ..] => Box::new(flate2::read::MultiGzDecoder::new(file)),
        [0x28, 0xb5, 0x2f, 0xfd] => Box::new(zstd_decoder(BufReader::new(file))?),
        _ => return Ok(None),
    };
    let mut plain = create_tmpfile(scratch)?;
    let (reserve, mut copied) = (DiskReserve::default(), 0);
    loop {
        reserve.charge(&plain, DECOMPRESS_STEP_BYTES)?;
        match io::copy(&mut reader.by_ref().take(DECOMPRESS_STEP_BYTES), &mut plain)? {
            0 => break,
            step => copied += step,
        }
        if copied > max_bytes {
            return Err(io::Error::other(format!("unpacks to more than {max_bytes} bytes")));
        }
    }
    plain.flush()?;
    Ok(Some(plain))
}
