//! Finds the entries in which a volume differs from a snapshot.
//!
//! A file with the snapshot's size, owner, mode and modification time is unchanged if its inode and
//! its change time are the same too. Otherwise its content is hashed.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsString;
use std::fs::{self, Metadata};
use std::io::{self, Read as _};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use rustic_core::Id;
use rustic_core::repofile::{Node, NodeType};
use serde::{Deserialize, Serialize};
use stead_sys::clock;
use stead_sys::tree::{Entry, Found, Shape};

use super::attributes::{linux_mode, read_xattrs, timestamp};
use super::cipher::sha256;
use super::index::Index;
use super::restore::{children, is_component};
use super::walk::unreadable;
use super::{Repository, content, repair};
use crate::error::{EngineError, Result, unless_lost};
use crate::local::entries::Kept;
use crate::local::patch::{Changes, Patch, Scope};
use crate::local::{kernel, paths};
use stead_plan::counts::Counts;

/// Exceeds the granularity of change times.
const SETTLE_SECONDS: i64 = 2;
/// A plan does not read a larger file that has only another inode, as all have after a rebuild.
const MAX_PLAN_READ_BYTES: u64 = 64 << 10;
/// Size of the chunks into which a backup splits a hole.
const HOLE_CHUNK_BYTES: usize = 512 << 10;

/// The differences that a patch does not have yet.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Difference {
    pub changes: Changes,
    /// The size of the snapshot's files among `changes`, without holes.
    pub bytes: u64,
    pub unchanged_bytes: u64,
    /// The kept paths at which the snapshot has data, each with whether that is a file.
    pub hidden: Vec<(String, bool)>,
    /// For [`Patch::compared`].
    pub started: i64,
    pub counts: Counts,
}

/// The paths of one file of the snapshot, which can be linked only if all are downloaded.
#[derive(Default)]
struct Links {
    /// Each with the inode in the volume, if that is unchanged.
    paths: Vec<(PathBuf, Option<u64>)>,
    bytes: u64,
}

struct Comparison<'a> {
    index: &'a Index,
    patch: &'a Patch,
    kept: Kept<'a>,
    has_reliable_times: bool,
    hole: Id,
    links: HashMap<(u64, u64), Links>,
    found: Difference,
    /// The files that a plan counts as removed.
    removed: Removed,
}

/// The names and sizes of files, by their directory.
type Removed = BTreeMap<PathBuf, Vec<(OsString, u64)>>;

impl Repository {
    /// Compares the directory `volume`, which may be missing or changing, with the patch's snapshot.
    pub(crate) fn compare(
        &mut self,
        patch: &Patch,
        volume: Option<&Path>,
        keep: &[String],
    ) -> Result<Difference> {
        let node = self.find(&patch.snapshot, &patch.path)?.node;
        let started = clock::unix_nanos() / 1_000_000_000;
        // After the sync, a write through a mapping updates the change time again.
        let open = |path: &Path| {
            let synced = if patch.newest.is_some() { Ok(()) } else { paths::sync(path) };
            synced.and_then(|()| Entry::root(path)).map_err(|it| unreadable(path, &it))
        };
        let root = volume.filter(|path| path.is_dir()).map(open).transpose()?;
        if patch.scope == Scope::Missing {
            let found = super::missing::find(
                &*self.index_for_reading()?,
                &node,
                root.as_ref(),
                Kept(keep),
            )?;
            return Ok(Difference { started, ..found });
        }
        let mut comparison = Comparison {
            index: &*self.index_for_reading()?,
            patch,
            kept: Kept(keep),
            has_reliable_times: root
                .as_ref()
                .is_some_and(|it| kernel::has_reliable_times(&it.file)),
            hole: sha256(&vec![0; HOLE_CHUNK_BYTES]),
            links: HashMap::new(),
            removed: Removed::new(),
            found: Difference { started, ..Difference::default() },
        };
        let nodes = if node.is_dir() { children(comparison.index, &node, 0)? } else { vec![node] };
        comparison.found.changes.add_dir(Path::new(""));
        comparison.directory(root.as_ref(), Path::new(""), nodes)?;
        for Links { paths, bytes } in std::mem::take(&mut comparison.links).into_values() {
            let is_same = paths.iter().all(|(_, inode)| inode.is_some() && *inode == paths[0].1);
            comparison.count(bytes, is_same);
            for (path, _) in paths.iter().filter(|_| !is_same) {
                comparison.differs(path);
            }
        }
        let Comparison { mut found, removed, .. } = comparison;
        found.counts.bytes = found.bytes.saturating_add(found.unchanged_bytes);
        for (dir, files) in removed {
            let saved = self.newest_files(patch, &dir).unwrap_or_default();
            found.counts.removed += files.len() as u64;
            for (name, _) in files.iter().filter(|(name, size)| saved.get(name) != Some(size)) {
                found.counts.unsaved += 1;
                found.counts.example = dir.join(name).display().to_string();
            }
        }
        Ok(found)
    }

    /// Returns the sizes of the files that [`Patch::newest`] has in `dir`.
    fn newest_files(&mut self, patch: &Patch, dir: &Path) -> Option<HashMap<OsString, u64>> {
        let newest = patch.newest.as_ref().filter(|it| !it.is_empty() && **it != patch.snapshot)?;
        let path: PathBuf = Path::new(&patch.path).iter().chain(dir).collect();
        let node = self.find(newest, path.to_str()?).ok()?.node;
        let all = children(&*self.index_for_reading().ok()?, &node, 0).ok()?;
        let size = |it: &Node| if it.is_file() { it.meta.size } else { 0 };
        Some(
            all.iter()
                .filter(|it| !it.is_dir())
                .map(|it| (it.name().into_owned(), size(it)))
                .collect(),
        )
    }
}

impl Comparison<'_> {
    fn directory(
        &mut self,
        dir: Option<&Entry>,
        parent: &Path,
        mut nodes: Vec<Node>,
    ) -> Result<()> {
        let listed = dir.map(list).transpose().map_err(|error| unreadable(parent, &error))?;
        let mut present = listed.unwrap_or_default();
        if let Scope::Names(names) = &self.patch.scope
            && parent.as_os_str().is_empty()
        {
            present.retain(|name, _| names.contains(name));
            nodes.retain(|it| names.contains(&it.name().into_owned()));
        }
        for node in nodes {
            let name = node.name().into_owned();
            if !is_component(&name) {
                return Err(EngineError::damaged(format!(
                    "`{}` has an invalid entry",
                    parent.display()
                )));
            }
            let (path, now) = (parent.join(&name), present.remove(&name));
            if self.kept.contains(&path) && now.is_some() {
                if !node.is_dir() || children(self.index, &node, 0).is_ok_and(|it| !it.is_empty()) {
                    self.found.hidden.push((path.display().to_string(), node.is_file()));
                }
            } else if !self.patch.changes.entries.contains(path.as_os_str()) {
                self.entry(dir.zip(now.and_then(|it| it.metadata().ok())), &path, &node)?;
            }
        }
        for path in present.keys().map(|name| parent.join(name)) {
            if self.kept.contains(&path) || self.patch.changes.entries.contains(path.as_os_str()) {
                continue;
            }
            let holder = dir.filter(|_| self.leads_to_kept(&path)).and_then(|it| open(it, &path));
            if let Some(holder) = holder.filter(|it| it.meta.is_dir()) {
                self.directory(Some(&holder), &path, Vec::new())?;
            } else {
                self.count_removal(dir, &path);
                self.differs(&path);
            }
        }
        Ok(())
    }

    /// `now` is the parent and the metadata of `path` in the volume.
    fn entry(&mut self, now: Option<(&Entry, Metadata)>, path: &Path, node: &Node) -> Result<()> {
        let exists = now.as_ref().is_some_and(|it| it.1.is_dir() == node.is_dir());
        if !exists {
            self.count_removal(now.as_ref().map(|it| it.0), path);
        }
        self.found.counts.added +=
            u64::from(!exists && !node.is_dir() && node.node_type != NodeType::Socket);
        if node.is_file() && !repair::is_lost(node) {
            let same = now.filter(|(dir, meta)| self.is_same_file(dir, path, meta, node));
            self.found.counts.changed += u64::from(exists && same.is_none());
            self.file(path, node, same.map(|(_, meta)| meta.ino()));
            return Ok(());
        }
        let opened = now.and_then(|(dir, _)| open(dir, path)).filter(|it| has_shape(it, node));
        let is_same =
            opened.as_ref().is_some_and(|it| has_stat(&it.meta, node) && has_xattrs(it, node));
        self.found.counts.changed += u64::from(exists && !is_same && !node.is_dir());
        // The download reports the damage.
        let nodes = unless_lost(children(self.index, node, path.iter().count()))?;
        if opened.is_none() || nodes.is_none() || !(is_same || node.is_dir()) {
            self.differs(path);
        } else if !is_same {
            self.found.changes.add_dir(path);
        }
        nodes
            .filter(|_| node.is_dir())
            .map_or(Ok(()), |it| self.directory(opened.as_ref(), path, it))
    }

    fn file(&mut self, path: &Path, node: &Node, same_inode: Option<u64>) {
        let holes = node.content.iter().flatten().filter(|id| ***id == self.hole).count();
        let bytes = node.meta.size.saturating_sub((holes * HOLE_CHUNK_BYTES) as u64);
        if node.meta.links > 1 {
            let links = self.links.entry((node.meta.device_id, node.meta.inode)).or_default();
            links.paths.push((path.to_owned(), same_inode));
            links.bytes = bytes;
            return;
        }
        self.count(bytes, same_inode.is_some());
        if same_inode.is_none() {
            self.differs(path);
        }
    }

    fn count(&mut self, bytes: u64, is_same: bool) {
        let sum = if is_same { &mut self.found.unchanged_bytes } else { &mut self.found.bytes };
        *sum = sum.saturating_add(bytes);
    }

    /// Notes the files at and below `path` for a plan. A task may remove them meanwhile.
    fn count_removal(&mut self, dir: Option<&Entry>, path: &Path) {
        let Some(entry) = dir.filter(|_| self.patch.newest.is_some()).and_then(|it| open(it, path))
        else {
            return;
        };
        if entry.meta.is_dir() && crate::local::entries::check_depth(path).is_ok() {
            for name in entry.names().unwrap_or_default() {
                self.count_removal(Some(&entry), &path.join(name));
            }
        } else if let Some((parent, name)) = path.parent().zip(path.file_name())
            && !entry.meta.file_type().is_socket()
        {
            let size = if entry.meta.is_file() { entry.meta.len() } else { 0 };
            self.removed.entry(parent.to_owned()).or_default().push((name.to_owned(), size));
        }
    }

    fn differs(&mut self, path: &Path) {
        if !self.found.changes.covers(path) {
            self.found.changes.add_entry(path);
        }
    }

    fn leads_to_kept(&self, path: &Path) -> bool {
        self.kept.0.iter().any(|kept| Path::new(kept).starts_with(path))
    }

    fn is_same_file(&self, dir: &Entry, path: &Path, meta: &Metadata, node: &Node) -> bool {
        // A later write through a new link would also change the replaced data.
        let has_new_links = meta.nlink() > node.meta.links.max(1) && self.patch.newest.is_none();
        if !meta.is_file() || meta.len() != node.meta.size || !has_stat(meta, node) || has_new_links
        {
            return false;
        }
        let changed = timestamp(meta.ctime(), meta.ctime_nsec());
        let is_untouched = (!self.patch.verifies
            && (node.meta.inode, node.meta.ctime) == (meta.ino(), Some(changed)))
            || self.patch.compared.is_some_and(|time| meta.ctime() < time - SETTLE_SECONDS);
        let is_copy = node.meta.inode != meta.ino() || !self.has_reliable_times;
        (is_untouched && self.has_reliable_times)
            || (self.patch.newest.is_some() && is_copy && meta.len() > MAX_PLAN_READ_BYTES)
            || open(dir, path).is_some_and(|it| {
                it.meta.is_file() && has_xattrs(&it, node) && self.has_content(&it, node)
            })
    }

    fn has_content(&self, entry: &Entry, node: &Node) -> bool {
        let (Ok(mut file), Ok(blobs)) = (entry.read(), content::blobs(self.index, node)) else {
            return false;
        };
        let mut chunk = Vec::new();
        blobs.iter().all(|blob| {
            chunk.clear();
            (&mut file).take(blob.entry.size()).read_to_end(&mut chunk).is_ok()
                && sha256(&chunk) == blob.entry.id
        })
    }
}

/// A directory that was removed meanwhile has no entries.
fn list(dir: &Entry) -> io::Result<BTreeMap<OsString, fs::DirEntry>> {
    let entries = super::walk::unless_removed(fs::read_dir(dir.path()))?.into_iter().flatten();
    entries.map(|entry| entry.map(|entry| (entry.file_name(), entry))).collect()
}

fn open(dir: &Entry, path: &Path) -> Option<Entry> {
    dir.find(path.file_name()?).and_then(Found::required).ok()
}

fn has_shape(entry: &Entry, node: &Node) -> bool {
    let kind = entry.meta.file_type();
    match &node.node_type {
        NodeType::Dir => kind.is_dir(),
        NodeType::Symlink { .. } => {
            entry.shape().is_ok_and(|it| it == Shape::Symlink(node.node_type.to_link().into()))
        }
        NodeType::Dev { device } => kind.is_block_device() && entry.meta.rdev() == *device,
        NodeType::Chardev { device } => kind.is_char_device() && entry.meta.rdev() == *device,
        NodeType::Fifo => kind.is_fifo(),
        NodeType::File | NodeType::Socket => false,
    }
}

fn has_stat(meta: &Metadata, node: &Node) -> bool {
    (node.meta.uid, node.meta.gid) == (Some(meta.uid()), Some(meta.gid()))
        && node.meta.mode.map(linux_mode) == Some(meta.mode() & 0o7777)
        && node.meta.mtime == Some(timestamp(meta.mtime(), meta.mtime_nsec()))
}

fn has_xattrs(entry: &Entry, node: &Node) -> bool {
    let mut now = Node::default();
    read_xattrs(&entry.file, &mut now).is_ok()
        && now.meta.extended_attributes == node.meta.extended_attributes
}
