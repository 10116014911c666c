//! Restore of a snapshot into an empty directory, or of some entries into the tree of a patch.
//!
//! One thread walks the trees and creates the entries; others download and write the content.
//! Snapshots are untrusted. Each name must be one path component, and is created exclusively in a
//! directory that the restore created, so nothing outside the destination is reachable. Only its
//! owner can enter the destination until the restore is complete. A file with a damaged blob is
//! deleted at the end, so that it cannot pass for an intact one.

use std::collections::{BTreeMap, HashMap};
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
use nix::unistd::{UnlinkatFlags, linkat, symlinkat, syncfs, unlinkat};
use rustic_core::repofile::{Node, NodeType};
use serde::{Deserialize, Serialize};
use stead_sys::mount_table::fd_path;
use stead_sys::sort::Order as _;

use super::attributes;
use super::content::{self, Fetcher, ranges};
use super::index::{Blob, Index};
use super::lookup::Found;
use super::store::Store;
use super::walk::{MAX_DEPTH, open_entry};
use super::{Meter, Repository, repair};
use crate::error::{EngineError, Failure, Result, name_files, one_line};
use crate::local::patch::{self, Changes};
use crate::{Restored, Salvaged};

const THREADS: usize = 4;
/// Blobs that are sorted into requests together. Each may hold a file open.
const BATCH_BLOBS: usize = 128;
/// A block of zeros of this size becomes a hole.
const HOLE_BYTES: usize = 32 * 1024;
/// Writeback of larger blobs starts at once, which shortens the final sync.
const WRITEBACK_BYTES: usize = 256 * 1024;
const MAX_LISTED_DAMAGE: usize = 1000;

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

/// The entries that cannot be restored.
#[derive(Default)]
struct Damage {
    /// Each path, with the size of the file if one was created.
    entries: BTreeMap<PathBuf, Option<u64>>,
    first_cause: Option<EngineError>,
}

/// Returns the value of `read`, or records its damage. Other errors are returned.
fn tolerate<T>(
    damage: &Mutex<Damage>,
    path: &Path,
    created_bytes: Option<u64>,
    read: Result<T>,
) -> Result<Option<T>> {
    match read {
        Err(error) if error.failure == Failure::Damaged => {
            let mut damage = damage.lock().unwrap_or_else(PoisonError::into_inner);
            damage.entries.insert(path.to_owned(), created_bytes);
            damage.first_cause.get_or_insert(error);
            Ok(None)
        }
        read => read.map(Some),
    }
}

/// The entries to add to the tree of a patch, whose parent only root can enter.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Addition {
    pub wanted: Changes,
    /// The part of the tree that stays as it is.
    pub known: Changes,
}

struct Planner<'a> {
    addition: Option<&'a Addition>,
    store: &'a Store,
    index: &'a Index,
    root: &'a File,
    damage: &'a Mutex<Damage>,
    writers: SyncSender<Range>,
    batch: Range,
    /// The paths of each file with several links, by device and inode number.
    links: HashMap<(u64, u64), Vec<PathBuf>>,
    restored: Restored,
}

impl Repository {
    /// Adds entries to the tree at `to`, and omits the damaged ones.
    pub(crate) fn add_to_patch(
        &mut self,
        snapshot: &str,
        path: &str,
        to: &Path,
        addition: &Addition,
    ) -> Result<Salvaged> {
        let failed = |error| unwritable(to, &error);
        fs::create_dir_all(to).map_err(failed)?;
        let attributes = addition.known.attributes(to).map_err(failed)?;
        let result = self.restore(snapshot, path, to, true, Some(addition));
        patch::set_attributes(to, &attributes).map_err(failed).and(result)
    }

    pub(crate) fn restore(
        &mut self,
        snapshot: &str,
        path: &str,
        to: &Path,
        omit_damaged: bool,
        addition: Option<&Addition>,
    ) -> Result<Salvaged> {
        // A comparison has just loaded the index.
        self.is_index_current &= addition.is_some();
        let Found { snapshot, node } = self.find(snapshot, path)?;
        let index = &*self.index_for_reading()?;
        let (store, meter, damage) = (&*self.store, &*self.meter, Mutex::default());
        let entries = if node.is_dir() { children(index, &node, 0)? } else { vec![node.clone()] };
        let root = if addition.is_some() { File::open(to) } else { prepare(to) };
        let root = root.map_err(|error| unwritable(to, &error))?;
        meter.start(snapshot.summary.map_or(0, |it| it.total_bytes_processed));
        let (writers, queue) = sync_channel(THREADS);
        let queue = Mutex::new(queue);
        let (restored, links) = std::thread::scope(|scope| {
            for _ in 0..THREADS {
                scope.spawn(|| write_ranges(&queue, index, meter, &damage));
            }
            let mut planner = Planner {
                addition,
                store,
                index,
                root: &root,
                damage: &damage,
                writers,
                batch: Vec::new(),
                links: HashMap::new(),
                restored: Restored::default(),
            };
            planner.fill(&root, Path::new(""), entries, 0).unwrap_or_else(|it| store.fail(it));
            planner.flush();
            (planner.restored, planner.links)
        });
        store.status()?;
        let Damage { mut entries, first_cause } =
            damage.into_inner().unwrap_or_else(PoisonError::into_inner);
        for paths in links.into_values() {
            if let Some(&size) = paths.first().and_then(|first| entries.get(first)) {
                entries.extend(paths.into_iter().map(|path| (path, size)));
            }
        }
        let mut salvaged = remove_damaged(&root, &entries, restored)?;
        let is_void = salvaged.restored.files == 0 && addition.is_none();
        if let Some(cause) = first_cause.filter(|_| !omit_damaged || is_void) {
            let names = name_files(&salvaged.damaged, salvaged.damaged_count);
            let message = format!("failed to restore {names}: {cause}");
            return Err(EngineError { message, ..cause });
        }
        if node.is_dir() {
            set_attributes(store, &root, to, &node)?;
        }
        syncfs(&root).map_err(|errno| unwritable(to, &errno.into()))?;
        salvaged.restored.warnings = store.take_warnings();
        Ok(salvaged)
    }
}

fn remove_damaged(
    root: &File,
    entries: &BTreeMap<PathBuf, Option<u64>>,
    mut restored: Restored,
) -> Result<Salvaged> {
    for (path, size) in entries.iter().filter_map(|(path, size)| Some((path, (*size)?))) {
        let removed = unlinkat(root, path, UnlinkatFlags::NoRemoveDir);
        removed.map_err(|errno| unwritable(path, &errno.into()))?;
        restored.files -= 1;
        restored.bytes = restored.bytes.saturating_sub(size);
    }
    let damaged = entries.keys().take(MAX_LISTED_DAMAGE).map(|it| one_line(&it.to_string_lossy()));
    Ok(Salvaged { restored, damaged: damaged.collect(), damaged_count: entries.len() as u64 })
}

/// Returns the entries of a directory, and none for any other node.
pub(super) fn children(index: &Index, node: &Node, depth: usize) -> Result<Vec<Node>> {
    match node.subtree {
        _ if repair::is_lost(node) => Err(repair::lost_error(Path::new(&node.name))),
        _ if !node.is_dir() => Ok(Vec::new()),
        Some(tree) if depth <= MAX_DEPTH => index.tree(tree),
        _ => Err(EngineError::damaged(format!("directory `{}` is invalid", node.name))),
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
    fn fill(&mut self, dir: &File, path: &Path, children: Vec<Node>, depth: usize) -> Result<()> {
        for child in children {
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
        if let Some(Addition { wanted, known }) = self.addition {
            let is_wanted = wanted.dirs.contains(path.as_os_str()) || wanted.covers(&path);
            if !is_wanted || known.entries.contains(path.as_os_str()) {
                return Ok(());
            }
            // An interrupted addition may have left the file. After this, only a directory can exist.
            unlinkat(dir, name, UnlinkatFlags::NoRemoveDir).unwrap_or_default();
        }
        let children = children(self.index, &node, depth);
        let Some(children) = tolerate(self.damage, &path, None, children)? else { return Ok(()) };
        let failed = |error: io::Error| unwritable(&path, &error);
        let special = |kind, device| mknodat(dir, name, kind, Mode::S_IRUSR, device);
        let created = match &node.node_type {
            NodeType::Socket => return Ok(()),
            NodeType::File => return self.create_file(dir, name, &path, node),
            NodeType::Dir => match mkdirat(dir, name, Mode::S_IRWXU) {
                Err(nix::Error::EEXIST) if self.addition.is_some() => Ok(()),
                created => created,
            },
            NodeType::Symlink { .. } => symlinkat(node.node_type.to_link(), dir, name),
            NodeType::Dev { device } => special(SFlag::S_IFBLK, *device),
            NodeType::Chardev { device } => special(SFlag::S_IFCHR, *device),
            NodeType::Fifo => special(SFlag::S_IFIFO, 0),
        };
        let is_device = matches!(node.node_type, NodeType::Dev { .. } | NodeType::Chardev { .. });
        if is_device && created == Err(nix::Error::EPERM) {
            // A user namespace cannot have device nodes, and they hold no data.
            self.store.warn(&format!("skipped the device `{}`: not permitted", path.display()));
            return Ok(());
        }
        created.map_err(|errno| failed(errno.into()))?;
        let entry = open_entry(dir, name).map_err(failed)?;
        if node.is_dir() {
            self.fill(&entry, &path, children, depth)?;
        } else {
            self.restored.files += 1;
        }
        set_attributes(self.store, &entry, &path, &node)
    }

    fn create_file(&mut self, dir: &File, name: &OsStr, path: &Path, node: Node) -> Result<()> {
        let failed = |errno: nix::Error| unwritable(path, &errno.into());
        let blobs = content::blobs(self.index, &node);
        let Some(blobs) = tolerate(self.damage, path, None, blobs)? else { return Ok(()) };
        let size = blobs.iter().map(|blob| blob.entry.size()).sum();
        self.restored.files += 1;
        self.restored.bytes += size;
        if node.meta.links > 1 {
            let paths = self.links.entry((node.meta.device_id, node.meta.inode)).or_default();
            paths.push(path.to_owned());
            if let [first, _, ..] = paths.as_slice() {
                return linkat(self.root, first, dir, name, AtFlags::empty()).map_err(failed);
            }
        }
        let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_CLOEXEC;
        let file = openat(dir, name, flags, Mode::S_IRUSR | Mode::S_IWUSR).map_err(failed)?.into();
        let output = Arc::new(Output { file, path: path.to_owned(), node, size });
        let mut offset = 0;
        for blob in blobs {
            self.batch.push((blob, (Arc::clone(&output), offset)));
            offset += blob.entry.size();
            if self.batch.len() >= BATCH_BLOBS {
                self.flush();
            }
        }
        release(self.store, output)
    }

    fn flush(&mut self) {
        self.batch.order_by_key(|(blob, _)| *blob);
        for range in ranges(std::mem::take(&mut self.batch)) {
            // The queue outlives the planner.
            drop(self.writers.send(range));
        }
    }
}

/// Drains the queue even after a failure, so that the planner never blocks.
fn write_ranges(
    queue: &Mutex<Receiver<Range>>,
    index: &Index,
    meter: &Meter,
    damage: &Mutex<Damage>,
) {
    let store = &*index.store;
    let mut fetcher = Fetcher::new(index).map_err(|error| store.fail(error));
    let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).recv();
    while let Ok(range) = next() {
        let (Ok(fetcher), Ok(())) = (&mut fetcher, store.status()) else { continue };
        let written = fetcher.fetch(range, |content, (output, offset)| {
            let content = tolerate(damage, &output.path, Some(output.size), content)?;
            let Some(content) = content else { return Ok(()) };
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

pub(super) fn is_component(name: &OsStr) -> bool {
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
