//! A repository in a local or mounted directory.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use nix::errno::Errno;
use nix::fcntl::OFlag;

use super::backend::{self, Entry, MAX_FILE_BYTES, Store, StoreResult, found};
use super::error::FULL;
use super::{Failure, TargetError};

pub(super) struct Directory {
    root: PathBuf,
}

impl Directory {
    pub(super) fn new(root: &str) -> Self {
        Self { root: root.into() }
    }

    /// Creates the missing directories above a file. The root is never created here, so that an
    /// unmounted disk is an error.
    fn create_parents(&self, path: &str) -> io::Result<()> {
        path.match_indices('/').try_for_each(|(end, _)| create_dir(&self.root.join(&path[..end])))
    }

    fn write_through(&self, temporary: &str, path: &str, content: &[Bytes]) -> io::Result<()> {
        self.create_parents(temporary)?;
        self.create_parents(path)?;
        let (temporary, path) = (self.root.join(temporary), self.root.join(path));
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
        content.iter().try_for_each(|part| file.write_all(part))?;
        file.sync_all()?;
        drop(file);
        fs::rename(&temporary, &path)?;
        sync_parent(&path)
    }
}

impl Store for Directory {
    fn create(&self) -> StoreResult<()> {
        let missing: Vec<&Path> = self.root.ancestors().take_while(|it| !it.exists()).collect();
        missing.into_iter().rev().try_for_each(create_dir).map_err(explain)?;
        backend::directories().try_for_each(|it| create_dir(&self.root.join(it))).map_err(explain)
    }

    fn list(&self, dir: &str, is_nested: bool) -> StoreResult<Vec<Entry>> {
        let mut files = Vec::new();
        let entries = found(fs::read_dir(self.root.join(dir)).map_err(explain))?;
        for entry in entries.into_iter().flatten() {
            let entry = entry.map_err(explain)?;
            let Some(metadata) = found(fs::metadata(entry.path()).map_err(explain))? else {
                continue;
            };
            let name = entry.file_name().to_string_lossy().into_owned();
            if metadata.is_file() {
                files.push(Entry { name, size: metadata.len(), modified: Some(metadata.mtime()) });
            } else if is_nested && metadata.is_dir() && name.len() == 2 {
                files.extend(self.list(&format!("{dir}/{name}"), false)?);
            }
            backend::check_count(files.len())?;
        }
        Ok(files)
    }

    fn size(&self, path: &str) -> StoreResult<u64> {
        Ok(fs::metadata(self.root.join(path)).map_err(explain)?.len())
    }

    fn read(&self, path: &str, range: Option<Range<u64>>) -> StoreResult<Bytes> {
        // Without the flag, opening a FIFO would block.
        let flags = OFlag::O_NONBLOCK.bits();
        let file = File::options().read(true).custom_flags(flags).open(self.root.join(path));
        let mut file = file.map_err(explain)?;
        let range = match range {
            Some(range) => range,
            None => 0..file.metadata().map_err(explain)?.len(),
        };
        let length = range.end - range.start;
        let capacity = usize::try_from(length).ok().filter(|_| length <= MAX_FILE_BYTES);
        let capacity = capacity.ok_or_else(TargetError::too_long)?;
        let mut bytes = Vec::with_capacity(capacity);
        file.seek(SeekFrom::Start(range.start)).map_err(explain)?;
        file.take(length).read_to_end(&mut bytes).map_err(|error| {
            match error.raw_os_error().map(Errno::from_raw) {
                // A bad sector, or a wrong checksum on btrfs or ZFS.
                Some(Errno::EIO) if path.starts_with("data/") => {
                    TargetError::new(Failure::Damaged, error.to_string())
                }
                _ => explain(error),
            }
        })?;
        if bytes.len() < capacity { Err(TargetError::too_short()) } else { Ok(bytes.into()) }
    }

    fn write(&self, path: &str, content: &[Bytes]) -> StoreResult<()> {
        let temporary = backend::temporary_path();
        self.write_through(&temporary, path, content).map_err(|error| {
            fs::remove_file(self.root.join(&temporary)).unwrap_or_default();
            match explain(error) {
                error if error.failure == Failure::NotFound => {
                    error.with_hint("check that the target's disk is mounted")
                }
                error => error,
            }
        })
    }

    fn remove(&self, path: &str) -> StoreResult<()> {
        let path = self.root.join(path);
        // A power cut must not bring back an index after its packs were removed.
        fs::remove_file(&path).and_then(|()| sync_parent(&path)).map_err(explain)
    }
}

fn create_dir(path: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(path) {
        Ok(()) => sync_parent(path),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
    }
}

fn sync_parent(path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent() else { return Ok(()) };
    let Err(error) = File::open(parent)?.sync_all() else { return Ok(()) };
    match error.raw_os_error().map(Errno::from_raw) {
        // CIFS and some FUSE file systems cannot sync a directory.
        Some(Errno::EINVAL | Errno::EOPNOTSUPP | Errno::ENOSYS) => Ok(()),
        _ => Err(error),
    }
}

#[expect(clippy::needless_pass_by_value, reason = "it is the argument of `map_err`")]
fn explain(error: io::Error) -> TargetError {
    let with_cause = |failure| TargetError::new(failure, error.to_string());
    match error.kind() {
        ErrorKind::NotFound => TargetError::new(Failure::NotFound, "no such file or directory"),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => TargetError::new(Failure::Full, FULL),
        ErrorKind::ReadOnlyFilesystem => {
            TargetError::new(Failure::ReadOnly, "the file system is read-only")
                .with_hint("mount it read-write")
        }
        ErrorKind::PermissionDenied => with_cause(Failure::Denied)
            .with_hint("give the agent's user access; an NFS share may need `no_root_squash`"),
        ErrorKind::NotADirectory => {
            with_cause(Failure::Invalid).with_hint("the target must be a directory")
        }
        ErrorKind::StaleNetworkFileHandle | ErrorKind::TimedOut | ErrorKind::NotConnected => {
            with_cause(Failure::Unreachable)
        }
        _ => with_cause(Failure::Other),
    }
}
