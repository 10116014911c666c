//! Conversion between the model and the trees of a snapshot.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use rustic_core::TreeId;
use rustic_core::repofile::{BlobType, Node, NodeType, Tree};

use super::model::{Chunk, Entry, Inode, Key, Model};
use super::packer::{self, Lane, Packer, THREADS};
use super::parallel;
use crate::error::{Result, unless_lost};
use crate::lock;
use crate::repository::attributes::{self, timestamp};
use crate::repository::cipher::sha256;
use crate::repository::index::Index;

/// The subdirectories of a directory with this many are written in parallel.
const MIN_PARALLEL_DIRS: usize = 2 * THREADS;

/// Adds the files of a parent snapshot to the model, and returns its intact trees. Damage only makes
/// the backup read more files.
pub(super) fn load(packer: &Packer, root: TreeId, model: &mut Model) -> Result<HashSet<TreeId>> {
    let (mut intact, mut level) = (HashSet::new(), vec![root]);
    let Some(index) = &packer.index else { return Ok(intact) };
    let inodes = Mutex::new(&mut model.inodes);
    while !level.is_empty() {
        let found = parallel::map(&mut [(); THREADS], level.drain(..), |(), id| {
            let Some(nodes) = read_intact(packer, id)? else { return Ok(None) };
            let subtrees: Vec<TreeId> = nodes.iter().filter_map(|node| node.subtree).collect();
            let files: Vec<_> = nodes.into_iter().filter_map(|node| inode(index, node)).collect();
            lock(&inodes).extend(files);
            Ok(Some((id, subtrees)))
        })?;
        for (id, subtrees) in found.into_iter().flatten() {
            if intact.insert(id) {
                level.extend(subtrees);
            }
        }
    }
    Ok(intact)
}

fn read_intact(packer: &Packer, id: TreeId) -> Result<Option<Vec<Node>>> {
    let index = packer.index.as_ref().filter(|_| packer.is_indexed(BlobType::Tree, *id));
    index.map_or(Ok(None), |index| unless_lost(index.tree(id)))
}

/// Returns `None` unless the node is a file whose content is complete in the index.
fn inode(index: &Index, node: Node) -> Option<(Key, Box<Inode>)> {
    let ids = node.content.as_ref().filter(|_| node.is_file())?.iter();
    let chunks = ids.map(|id| {
        Some(Chunk {
            id: **id,
            length: index.reusable(BlobType::Data, **id)?.entry.size(),
            quick: None,
        })
    });
    let mut inode = Box::new(Inode { version: node.meta.ctime, ..Inode::default() });
    inode.set_chunks(chunks.collect::<Option<_>>()?);
    inode.stat.modified = node.meta.mtime?;
    let key = Key { device: node.meta.device_id, inode: node.meta.inode };
    inode.set_extended(node.meta);
    Some((key, inode))
}

/// Writes the trees of a model, and counts its files.
pub(super) struct Writer<'a> {
    pub packer: &'a Packer,
    pub model: &'a Model,
    /// The result of [`load`].
    pub intact: &'a HashSet<TreeId>,
    pub files: AtomicU64,
    pub bytes: AtomicU64,
}

impl Writer<'_> {
    /// Returns the tree that has the model's root at `path`.
    pub(super) fn root(&self, lanes: &mut [Lane], path: &Path) -> Result<TreeId> {
        let mut tree = self.directory(lanes, self.model.root.as_slice())?;
        for name in path.ancestors().skip(1).filter_map(Path::file_name) {
            let node = attributes::synthetic(name, NodeType::Dir, 0o755, timestamp(0, 0));
            tree = self.store(&mut lanes[0], vec![Node { subtree: Some(tree), ..node }])?;
        }
        Ok(tree)
    }

    fn directory(&self, lanes: &mut [Lane], entries: &[Entry]) -> Result<TreeId> {
        let dirs = entries.iter().filter_map(|entry| match entry {
            Entry::Directory(_, children) => Some(children),
            Entry::File(..) | Entry::Other(_) => None,
        });
        let width = if dirs.clone().count() < MIN_PARALLEL_DIRS { lanes.len() } else { 1 };
        let mut groups: Vec<_> = lanes.chunks_mut(width).collect();
        let subtrees = parallel::map(&mut groups, dirs, |lanes, it| self.directory(lanes, it))?;
        let mut subtrees = subtrees.into_iter();
        let nodes = entries.iter().filter_map(|entry| match entry {
            Entry::File(name, key) => Some(file(name, *key, self.model.inodes.get(key)?)),
            Entry::Directory(node, _) => {
                Some(Node { subtree: subtrees.next(), ..Node::clone(node) })
            }
            Entry::Other(node) => Some(Node::clone(node)),
        });
        self.store(&mut lanes[0], nodes.collect())
    }

    fn store(&self, lane: &mut Lane, nodes: Vec<Node>) -> Result<TreeId> {
        let files = nodes.iter().filter(|node| !node.is_dir());
        self.files.fetch_add(files.clone().count() as u64, Ordering::Relaxed);
        self.bytes.fetch_add(files.map(|node| node.meta.size).sum(), Ordering::Relaxed);
        let mut json = serde_json::to_vec(&Tree { nodes }).map_err(packer::failed)?;
        // A tree ends with a newline. If the repository's copy is damaged, another one gives a new ID.
        loop {
            json.push(b'\n');
            let id = TreeId::from(sha256(&json));
            if !self.packer.is_indexed(BlobType::Tree, *id) {
                return self.packer.add(lane, BlobType::Tree, *id, &json).map(|()| id);
            }
            if self.intact.contains(&id) || read_intact(self.packer, id)?.is_some() {
                return Ok(id);
            }
        }
    }
}

fn file(name: &OsStr, key: Key, inode: &Inode) -> Node {
    let stat = inode.stat;
    let mut node = attributes::synthetic(name, NodeType::File, stat.mode, stat.modified);
    node.content = Some(inode.chunks.iter().map(|chunk| chunk.id.into()).collect());
    let meta = &mut node.meta;
    (meta.uid, meta.gid) = (Some(stat.uid), Some(stat.gid));
    (meta.size, meta.links) = (stat.size, stat.links);
    (meta.device_id, meta.inode) = (key.device, key.inode);
    // The next backup must not find this time. To `rustic_core`, a missing one equals any other.
    meta.ctime = Some(inode.version.unwrap_or_else(|| timestamp(0, 1)));
    if let Some(extended) = &inode.extended {
        meta.extended_attributes.clone_from(&extended.extended_attributes);
    }
    node
}
