//! Restore of a snapshot into an empty directory.
//!
//! One thread walks the trees and creates the entries; others download and write the content.
//! Snapshots are untrusted. Each name must be one path component, and is created exclusively in a
//! directory that the restore created, so nothing outside the destination is reachable. Only its
//! owner can enter the destination until the restore is complete.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};

use nix::fcntl::{AtFlags, OFlag, PosixFadviseAdvice, openat, posix_fadvise};
use nix::sys::stat::{Mode, SFlag, mkdirat, mknodat};
use nix::unistd::{linkat, symlinkat, syncfs};
use rustic_core::repofile::{Node, NodeType};

use super::attributes::{self, fd_path};
use super::cipher::Cipher;
use super::content::{Blob, Fetcher, ranges};
use super::store::Store;
use super::walk::{MAX_DEPTH, open_entry};
use super::{Indexed, Meter, Repository, read_tree};
use crate::Restored;
use crate::error::{EngineError, Failure, Result};

const THREADS: usize = 4;
/// Blobs that are sorted into requests together. Each may hold a file open.
const BATCH_BLOBS: usize = 128;
/// A block of zeros of this size becomes a hole.
const HOLE_BYTES: usize = 32 * 1024;
/// Writeback of larger blobs starts at once, which shortens the final sync.
const WRITEBACK_BYTES: usize = 256 * 1024;

/// A file whose content is being written. Its last holder applies the attributes.
struct Output {
    file: File,
    path: PathBuf,
    node: Node,
    size: u64,
}

/// A file, and the offset of a blob in it.
type Place = (Arc<Output>, u64);
type Range = Vec<(Blob, Place)>;

struct Planner<'a> {
    store: &'a Store,
    index: &'a Indexed,
    root: &'a File,
    writers: SyncSender<Range>,
    batch: Range,
    /// First path of each file with several links, by device and inode number.
    links: HashMap<(u64, u64), PathBuf>,
    restored: Restored,
}

impl Repository {
    pub(crate) fn restore(&mut self, snapshot: &str, path: &str, to: &Path) -> Result<Restored> {
        let (index, node, total) = self.find(snapshot, path)?;
        let cipher = Cipher::new(&self.master_key)?;
        let (store, meter, cipher) = (&*self.store, &*self.meter, &cipher);
        let root = prepare(to).map_err(|error| unwritable(to, &error))?;
        meter.start(total);
        let (writers, queue) = sync_channel(THREADS);
        let queue = &Mutex::new(queue);
        let mut restored = std::thread::scope(|scope| {
            for _ in 0..THREADS {
                scope.spawn(move || write_ranges(queue, store, cipher, meter));
            }
            let mut planner = Planner {
                store,
                index: &index,
                root: &root,
                writers,
                batch: Vec::new(),
                links: HashMap::new(),
                restored: Restored::default(),
            };
            let planned = if node.is_dir() {
                planner.fill(&root, Path::new(""), &node, 0)
            } else {
                planner.create(&root, Path::new(""), node.clone(), 0)
            };
            planned.unwrap_or_else(|error| store.fail(error));
            planner.flush();
            planner.restored
        });
        store.status()?;
        if node.is_dir() {
            set_attributes(store, &root, to, &node)?;
        }
        syncfs(&root).map_err(|errno| unwritable(to, &errno.into()))?;
        restored.warnings = store.take_warnings();
        Ok(restored)
    }
}

fn prepare(destination: &Path) -> io::Result<File> {
    fs::create_dir_all(destination)?;
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let root = File::from(nix::fcntl::open(destination, flags, Mode::empty())?);
    if fs::read_dir(fd_path(&root))?.next().is_some() {
        return Err(io::ErrorKind::DirectoryNotEmpty.into());
    }
    // Some network file systems have fixed modes.
    drop(root.set_permissions(Permissions::from_mode(0o700)));
    Ok(root)
}

impl Planner<'_> {
    /// Creates the children of a directory.
    fn fill(&mut self, dir: &File, path: &Path, node: &Node, depth: usize) -> Result<()> {
        let tree = node.subtree.filter(|_| depth <= MAX_DEPTH).ok_or_else(|| {
            EngineError::damaged(format!("directory `{}` is invalid", path.display()))
        })?;
        for child in read_tree(self.store, self.index, tree)? {
            self.store.status()?;
            self.create(dir, path, child, depth + 1)?;
        }
        Ok(())
    }

    fn create(&mut self, dir: &File, parent: &Path, node: Node, depth: usize) -> Result<()> {
        let name = node.name().into_owned();
        if !is_component(&name) {
            let detail = format!("`{}` has an entry named `{}`", parent.display(), node.name);
            return Err(EngineError::damaged(detail));
        }
        let (name, path) = (name.as_os_str(), parent.join(&name));
        let failed = |error: io::Error| unwritable(&path, &error);
        let special = |kind, device| mknodat(dir, name, kind, Mode::S_IRUSR, device);
        let created = match &node.node_type {
            NodeType::Socket => return Ok(()),
            NodeType::File => return self.create_file(dir, name, &path, node),
            NodeType::Dir => mkdirat(dir, name, Mode::S_IRWXU),
            NodeType::Symlink { .. } => symlinkat(node.node_type.to_link(), dir, name),
            NodeType::Dev { device } => special(SFlag::S_IFBLK, *device),
            NodeType::Chardev { device } => special(SFlag::S_IFCHR, *device),
            NodeType::Fifo => special(SFlag::S_IFIFO, 0),
        };
        created.map_err(|errno| failed(errno.into()))?;
        let entry = open_entry(dir, name).map_err(failed)?;
        if node.is_dir() {
            self.fill(&entry, &path, &node, depth)?;
        } else {
            self.restored.files += 1;
        }
        set_attributes(self.store, &entry, &path, &node)
    }

    fn create_file(&mut self, dir: &File, name: &OsStr, path: &Path, mut node: Node) -> Result<()> {
        let failed = |errno: nix::Error| unwritable(path, &errno.into());
        let blobs =
            node.content.take().into_iter().flatten().map(|id| Blob::locate(self.index, id));
        let blobs = blobs.collect::<Result<Vec<_>>>()?;
        let size = blobs.iter().map(Blob::size).sum();
        self.restored.files += 1;
        self.restored.bytes += size;
        if node.meta.links > 1 {
            let identity = (node.meta.device_id, node.meta.inode);
            if let Some(first) = self.links.get(&identity) {
                return linkat(self.root, first, dir, name, AtFlags::empty()).map_err(failed);
            }
            self.links.insert(identity, path.to_owned());
        }
        let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_CLOEXEC;
        let file = openat(dir, name, flags, Mode::S_IRUSR | Mode::S_IWUSR).map_err(failed)?.into();
        let output = Arc::new(Output { file, path: path.to_owned(), node, size });
        let mut offset = 0;
        for blob in blobs {
            self.batch.push((blob, (Arc::clone(&output), offset)));
            offset += blob.size();
            if self.batch.len() >= BATCH_BLOBS {
                self.flush();
            }
        }
        release(self.store, output)
    }

    fn flush(&mut self) {
        self.batch.sort_by_key(|(blob, _)| *blob);
        for range in ranges(std::mem::take(&mut self.batch)) {
            // The queue outlives the planner.
            drop(self.writers.send(range));
        }
    }
}

/// Drains the queue even after a failure, so that the planner never blocks.
fn write_ranges(queue: &Mutex<Receiver<Range>>, store: &Store, cipher: &Cipher, meter: &Meter) {
    let mut fetcher = Fetcher::new(store, cipher).map_err(|error| store.fail(error));
    let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).recv();
    while let Ok(range) = next() {
        let (Ok(fetcher), Ok(())) = (&mut fetcher, store.status()) else { continue };
        let written = fetcher.fetch(range, |content, (output, offset)| {
            write_sparse(&output, content, offset).map_err(|it| unwritable(&output.path, &it))?;
            meter.add(content.len() as u64);
            release(store, output)
        });
        written.unwrap_or_else(|error| store.fail(error));
    }
}

fn write_sparse(output: &Output, content: &[u8], offset: u64) -> io::Result<()> {
    static ZEROS: [u8; HOLE_BYTES] = [0; HOLE_BYTES];
    let write =
        |from: usize, to: usize| output.file.write_all_at(&content[from..to], offset + from as u64);
    let mut start = 0;
    for (number, block) in content.chunks(HOLE_BYTES).enumerate() {
        if block == ZEROS {
            write(start, number * HOLE_BYTES)?;
            start = (number + 1) * HOLE_BYTES;
        }
    }
    write(start, content.len())?;
    if start == content.len() && offset + start as u64 == output.size {
        output.file.set_len(output.size)?;
    }
    if content.len() >= WRITEBACK_BYTES
        && let (Ok(offset), Ok(length)) = (offset.try_into(), content.len().try_into())
    {
        let advice = PosixFadviseAdvice::POSIX_FADV_DONTNEED;
        posix_fadvise(&output.file, offset, length, advice).unwrap_or_default();
    }
    Ok(())
}

fn release(store: &Store, output: Arc<Output>) -> Result<()> {
    Arc::into_inner(output).map_or(Ok(()), |it| set_attributes(store, &it.file, &it.path, &it.node))
}

fn set_attributes(store: &Store, file: &File, path: &Path, node: &Node) -> Result<()> {
    let warn = |what: &str, error: &io::Error| {
        store.warn(&format!("failed to set the {what} of `{}`: {error}", path.display()));
    };
    attributes::apply(file, node, warn).map_err(|error| unwritable(path, &error))
}

fn is_component(name: &OsStr) -> bool {
    let name = name.as_bytes();
    !matches!(name, b"" | b"." | b"..") && !name.contains(&b'/') && !name.contains(&0)
}

fn unwritable(path: &Path, error: &io::Error) -> EngineError {
    let message = format!("failed to restore `{}`: {error}", path.display());
    let failed = EngineError::new(Failure::Local, message);
    if error.kind() == io::ErrorKind::StorageFull {
        return failed.with_hint("free disk space on this host");
    }
    failed
}
