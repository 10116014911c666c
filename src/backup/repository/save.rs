//! Creation of snapshots.

use std::fs::File;
use std::io::{self, BufReader, Read, Take};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use nix::fcntl::OFlag;
use rustic_core::repofile::{Node, NodeType, SnapshotFile};
use rustic_core::{
    BackupOptions, ReadSource, ReadSourceEntry, ReadSourceOpen, RusticResult, SnapshotOptions,
};
use stead_sys::clock;
use stead_sys::mount_table::open_without_symlinks;

use super::Repository;
use super::attributes::{self, timestamp};
use super::store::{Store, refusal};
use super::walk::{Root, Walk, unreadable};
use crate::error::{EngineError, Failure, Result};
use crate::{Excludes, Label, Origin, Saved, Source};

/// The chunker reads 4 KiB at a time.
const READ_BUFFER_BYTES: u64 = 128 * 1024;
/// Start of every tree blob.
const TREE_PREFIX: &[u8] = br#"{"nodes":["#;

/// State that the threads of one backup share.
struct Shared {
    store: Arc<Store>,
    read_files: AtomicU64,
    /// Whether a file was abandoned before its end.
    is_incomplete: AtomicBool,
}

/// The entries of a snapshot.
struct Input {
    shared: Arc<Shared>,
    /// Path in the snapshot.
    path: PathBuf,
    node: Node,
    content: Content,
}

enum Content {
    Directory(Root),
    File(Arc<File>),
}

impl Repository {
    pub(crate) fn save(&mut self, label: &Label, source: &Source) -> Result<Saved> {
        let (dir, excludes, origin) = match source {
            Source::File(path) => {
                let (file, node) = open_root(label, path, NodeType::File)?;
                return self.archive(label, node, Content::File(file));
            }
            Source::Directory { dir, excludes, origin } => (dir, Excludes::new(excludes)?, origin),
        };
        let (file, node) = open_root(label, dir, NodeType::Dir)?;
        let (origin, since) = match origin {
            Some(Origin { dir, copied_at }) => {
                (open_without_symlinks(dir).ok().map(File::from).map(Arc::new), *copied_at)
            }
            None => (Some(Arc::clone(&file)), clock::unix_nanos()),
        };
        let root = Root { path: dir.clone(), dir: file, origin, since, excludes };
        self.archive(label, node, Content::Directory(root))
    }

    /// Saves a buffered stream as a file of root, with mode 0600 and the current time.
    pub(crate) fn save_file(&mut self, label: &Label, file: &File) -> Result<Saved> {
        let failed = |error: io::Error| unreadable(Path::new(&label.path), &error);
        let now = clock::unix_nanos();
        let time = timestamp(now / 1_000_000_000, now % 1_000_000_000);
        let name = file_name(&label.path)?;
        let mut node = attributes::synthetic(name.as_ref(), NodeType::File, 0o600, time);
        node.meta.size = file.metadata().map_err(failed)?.len();
        self.archive(label, node, Content::File(Arc::new(file.try_clone().map_err(failed)?)))
    }

    fn archive(&mut self, label: &Label, node: Node, content: Content) -> Result<Saved> {
        let mut options = BackupOptions::default();
        let mut total = node.meta.size;
        options.parent_opts.force = true;
        if matches!(content, Content::Directory(_)) {
            self.load_snapshots()?;
            let same = (self.known.iter()).filter(|(_, file)| {
                file.hostname == label.host && file.paths.contains(&label.path)
            });
            if let Some((id, parent)) = same.max_by_key(|(_, file)| file.time.timestamp()) {
                options.parent_opts.force = false;
                options.parent_opts.parents = vec![id.to_hex().to_string()];
                // The option is inverted in this version: set, it compares inode numbers.
                options.parent_opts.ignore_inode = true;
                // The parent's size is a good estimate, and saves a second traversal.
                options.no_scan = true;
                total = parent.summary.as_ref().map_or(0, |it| it.total_bytes_processed);
            }
        }
        let store = Arc::clone(&self.store);
        let shared = Arc::new(Shared { store, read_files: 0.into(), is_incomplete: false.into() });
        let input = Input { shared, path: PathBuf::from(&label.path), node, content };
        let mut snapshot = self.archive_once(label, &options, &input, total)?;
        let read_files = input.shared.read_files.swap(0, Ordering::Relaxed);
        let mut added_bytes = snapshot.summary.as_ref().map_or(0, |it| it.data_added_packed);
        if self.store.discard_snapshot.swap(false, Ordering::Relaxed) {
            self.store.take_warnings();
            // See `Reader::read`. With one of the two blobs in the index, this pass adds the other.
            self.store.is_second_pass.store(true, Ordering::Relaxed);
            snapshot = self.archive_once(label, &options, &input, total)?;
            added_bytes += snapshot.summary.as_ref().map_or(0, |it| it.data_added_packed);
        }
        let summary = snapshot.summary.unwrap_or_default();
        Ok(Saved {
            snapshot: snapshot.id.to_hex().to_string(),
            files: summary.total_files_processed,
            bytes: summary.total_bytes_processed,
            added_bytes,
            read_files,
            warnings: self.store.take_warnings(),
        })
    }

    fn archive_once(
        &mut self,
        label: &Label,
        options: &BackupOptions,
        input: &Input,
        total: u64,
    ) -> Result<SnapshotFile> {
        let index = self.indexed()?;
        self.meter.start(total);
        let mut describe = SnapshotOptions::default();
        describe.host = Some(label.host.clone());
        describe.command = Some("stead backup".to_owned());
        let mut snapshot = describe.to_snapshot().map_err(|error| self.store.explain(&error))?;
        for tag in &label.tags {
            snapshot.tags.add(tag.clone());
        }
        let saved = index.archive(options, input, snapshot, std::slice::from_ref(&input.path));
        let saved = saved.map_err(|error| self.store.explain(&error))?;
        if input.shared.is_incomplete.load(Ordering::Relaxed) {
            // Failed reads and writes have been returned. A failed allocation is the other cause.
            let message = format!("failed to save `{}`: out of memory", label.path);
            return Err(EngineError::new(Failure::OutOfMemory, message));
        }
        Ok(saved)
    }
}

/// Opens the directory or file to save, and returns it with its node. A task that writes a parent
/// could have replaced it with a symlink.
fn open_root(label: &Label, path: &Path, kind: NodeType) -> Result<(Arc<File>, Node)> {
    let name = file_name(&label.path)?;
    let opened = open_without_symlinks(path).map(File::from).and_then(|file| {
        let stat = file.metadata()?;
        let mut node = attributes::node(name.as_ref(), kind, &stat);
        if node.is_dir() && !stat.is_dir() {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        attributes::read_xattrs(&file, &mut node)?;
        Ok((Arc::new(file), node))
    });
    opened.map_err(|error| unreadable(path, &error))
}

/// Validates a path in a snapshot, and returns its last component.
fn file_name(path: &str) -> Result<&str> {
    let is_name = |name: &str| !matches!(name, "" | "." | "..") && !name.contains('\0');
    let names = path.strip_prefix('/').filter(|names| names.split('/').all(is_name));
    names.and_then(|names| names.rsplit('/').next()).ok_or_else(|| {
        let message = format!("invalid snapshot path `{path}`: expected a clean absolute path");
        EngineError::new(Failure::Invalid, message)
    })
}

impl ReadSource for Input {
    type Open = Opener;
    type Iter = Box<dyn Iterator<Item = RusticResult<ReadSourceEntry<Opener>>> + Send>;

    fn size(&self) -> RusticResult<Option<u64>> {
        let Content::Directory(root) = &self.content else { return Ok(Some(self.node.meta.size)) };
        let store = &self.shared.store;
        let walk = Walk::new(Root { origin: None, ..root.clone() }, Arc::clone(store));
        let entries = walk.into_iter().flatten().flatten().take_while(|_| store.proceed().is_ok());
        Ok(Some(entries.fold(0, |sum: u64, entry| sum.saturating_add(entry.node.meta.size))))
    }

    fn entries(&self) -> Self::Iter {
        let shared = Arc::clone(&self.shared);
        let entry = move |path: PathBuf, node: Node, file: Option<Arc<File>>| {
            let (shared, size) = (Arc::clone(&shared), node.meta.size);
            let open = file.map(|file| Opener { shared, path: path.clone(), file, size });
            ReadSourceEntry { path, node, open }
        };
        let mut first = Vec::new();
        for path in self.path.ancestors().skip(1) {
            if let Some(Component::Normal(name)) = path.components().next_back() {
                let node = attributes::synthetic(name, NodeType::Dir, 0o755, timestamp(0, 0));
                first.insert(0, entry(path.to_owned(), node, None));
            }
        }
        let store = Arc::clone(&self.shared.store);
        let (file, walk) = match &self.content {
            Content::File(file) => (Some(Arc::clone(file)), None),
            Content::Directory(root) => {
                let walk = Walk::new(root.clone(), Arc::clone(&store));
                (None, walk.map_err(|error| store.fail(error)).ok())
            }
        };
        first.push(entry(self.path.clone(), self.node.clone(), file));
        let base = self.path.clone();
        let rest = walk.into_iter().flatten().map_while(move |found| {
            store.proceed().ok()?;
            let found = found.map_err(|error| store.fail(error)).ok()?;
            Some(entry(base.join(found.relative), found.node, Some(found.file)))
        });
        Box::new(first.into_iter().chain(rest).map(Ok))
    }
}

/// A file that is opened for reading only if it has changed.
struct Opener {
    shared: Arc<Shared>,
    path: PathBuf,
    file: Arc<File>,
    size: u64,
}

impl ReadSourceOpen for Opener {
    type Reader = Reader;

    fn open(self) -> RusticResult<Reader> {
        let Self { shared, path, file, size } = self;
        let reopen = |flags| stead_sys::fs::reopen_regular_file(&file, OFlag::O_RDONLY | flags);
        // Only the owner and root may use `O_NOATIME`.
        let fd = reopen(OFlag::O_NOATIME).or_else(|_| reopen(OFlag::empty())).map_err(|error| {
            shared.store.fail(unreadable(&path, &error));
            refusal()
        })?;
        shared.read_files.fetch_add(1, Ordering::Relaxed);
        let capacity = usize::try_from(size.min(READ_BUFFER_BYTES)).unwrap_or_default();
        // Data that is appended meanwhile is left out, so that the content has the stored size.
        let data = BufReader::with_capacity(capacity, File::from(fd)).take(size);
        Ok(Reader { shared, path, data, size, is_complete: false })
    }
}

/// Fails the backup unless it is read to its end.
struct Reader {
    shared: Arc<Shared>,
    path: PathBuf,
    data: Take<BufReader<File>>,
    size: u64,
    is_complete: bool,
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let store = &self.shared.store;
        let is_first = self.data.limit() == self.size;
        let length = self.data.read(buffer).inspect_err(|error| {
            if error.kind() != io::ErrorKind::Interrupted {
                store.fail(unreadable(&self.path, error));
            }
        })?;
        // Within one pass, `rustic_core` stores a hash once, even if it is both a file and a tree.
        // A file such as `{"nodes":[]}` equals the tree of an empty directory.
        if is_first
            && buffer[..length].starts_with(TREE_PREFIX)
            && !store.is_second_pass.load(Ordering::Relaxed)
        {
            store.discard_snapshot.store(true, Ordering::Relaxed);
        }
        if length == 0 && !buffer.is_empty() && !self.is_complete {
            self.is_complete = true;
            if self.data.limit() > 0 {
                store.warn(&format!("`{}` shrank while it was read", self.path.display()));
            }
        }
        Ok(length)
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        if !self.is_complete {
            self.shared.is_incomplete.store(true, Ordering::Relaxed);
            self.shared.store.discard_snapshot.store(true, Ordering::Relaxed);
        }
    }
}
