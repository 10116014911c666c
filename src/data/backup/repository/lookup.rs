//! Finds entries in snapshots. If a snapshot file or a directory above the saved path is damaged,
//! the search starts from the backup's [`crate::spare`].

use std::collections::BTreeMap;
use std::path::Path;

use rustic_core::Id;
use rustic_core::repofile::{Node, NodeType, SnapshotFile};
use serde::{Deserialize, Serialize};

use super::attributes::linux_mode;
use super::index::Index;
use super::{Repository, content, parse_id, repair};
use crate::FileEntry;
use crate::error::{EngineError, Failure, Result, unless_lost};
use crate::spare::{self, Spare};

/// A snapshot and one of its entries.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Found {
    pub(super) snapshot: SnapshotFile,
    pub(super) node: Node,
}

/// The entry at the saved path of each snapshot, by the snapshot's ID.
pub(crate) type Roots = BTreeMap<Id, Found>;

impl Repository {
    /// Returns the entries of a directory, or the file at `path` itself.
    pub(crate) fn list_files(&mut self, snapshot: &str, path: &str) -> Result<Vec<FileEntry>> {
        let node = self.find(snapshot, path)?.node;
        let nodes = match node.subtree {
            Some(tree) => self.index_for_reading()?.tree(tree)?,
            None => vec![node],
        };
        Ok(nodes.iter().map(describe).collect())
    }

    /// Returns the roots of the readable ones of `snapshots`.
    pub(crate) fn roots(&mut self, snapshots: &[String]) -> Result<Roots> {
        let mut files = Vec::new();
        for text in snapshots {
            let id = parse_id(text)?;
            files.extend(unless_lost(self.snapshot_file(id))?.map(|file| (id, file)));
        }
        let (index, mut roots) = (self.index_for_reading()?, Roots::new());
        for (id, snapshot) in files {
            let node = unless_lost(descend(&index, top(&snapshot), saved_path(&snapshot)))?;
            roots.extend(node.map(|node| (id, Found { snapshot, node })));
        }
        Ok(roots)
    }

    /// Returns the entry at `path` in a snapshot.
    pub(super) fn find(&mut self, snapshot: &str, path: &str) -> Result<Found> {
        let (id, path) = (parse_id(snapshot)?, Path::new(path));
        let error = match self.snapshot_file(id) {
            Ok(snapshot) => match descend(&*self.index_for_reading()?, top(&snapshot), path) {
                Err(error) if error.failure == Failure::Damaged => error,
                result => return result.map(|node| Found { snapshot, node }),
            },
            Err(error) => error,
        };
        self.load_snapshots()?;
        let index = self.index_for_reading()?;
        let root = self.spare_roots(&index)?.remove(&id);
        let Some(Found { snapshot, node }) = root else { return Err(error) };
        let rest = path.strip_prefix(saved_path(&snapshot)).map_err(|_| error)?;
        Ok(Found { node: descend(&index, node, rest)?, snapshot })
    }

    /// Returns a snapshot, or the one with which a repair has replaced it.
    pub(super) fn snapshot_file(&mut self, id: Id) -> Result<SnapshotFile> {
        if let Some(file) = self.known.get(&id) {
            return Ok(file.clone());
        }
        self.is_index_current = false;
        if let Some(file) = self.store.unless_damaged(self.plain.get_file(&id.into()))? {
            return Ok(file);
        }
        let is_damaged = self.load_snapshots()?.contains(&id.to_hex().to_string());
        match self.replacement(id) {
            Some(file) => Ok(file.clone()),
            None if is_damaged => Err(EngineError::damaged(format!("snapshot {id} is unreadable"))),
            None => {
                let message = format!("the repository has no snapshot {id}");
                Err(EngineError::new(Failure::NotFound, message))
            }
        }
    }

    pub(super) fn replacement(&self, id: Id) -> Option<&SnapshotFile> {
        let tag = repair::replaces_tag(id);
        self.known.values().find(|file| file.tags.contains(&tag))
    }

    /// Returns the roots in the readable spares among the known snapshots.
    pub(super) fn spare_roots(&self, index: &Index) -> Result<Roots> {
        let mut roots = Roots::new();
        for file in self.known.values().filter(|file| file.tags.contains(spare::TAG)) {
            let mut json = Vec::new();
            let read = descend(index, top(file), Path::new(spare::PATH)).and_then(|node| {
                content::read(index, &node, spare::MAX_BYTES, |it| json.extend_from_slice(it))
            });
            let parsed = unless_lost(read)?.and_then(|_| serde_json::from_slice(&json).ok());
            roots.extend(parsed.into_iter().flat_map(|spare: Spare| spare.roots));
        }
        Ok(roots)
    }
}

/// Returns the directory `/` of a snapshot.
pub(super) fn top(snapshot: &SnapshotFile) -> Node {
    Node { node_type: NodeType::Dir, subtree: Some(snapshot.tree), ..Node::default() }
}

pub(super) fn saved_path(snapshot: &SnapshotFile) -> &Path {
    Path::new(snapshot.paths.iter().next().map_or("/", String::as_str))
}

/// Returns the entry at `path` below `node`.
pub(super) fn descend(index: &Index, mut node: Node, path: &Path) -> Result<Node> {
    for name in path.iter().filter(|name| *name != "/") {
        let children = node.subtree.map(|tree| index.tree(tree)).transpose()?;
        node = (children.into_iter().flatten().find(|it| it.name() == name)).ok_or_else(|| {
            let message = format!("the snapshot does not contain `{}`", path.display());
            EngineError::new(Failure::NotFound, message)
        })?;
        if repair::is_lost(&node) {
            return Err(repair::lost_error(path));
        }
    }
    Ok(node)
}

pub(super) fn describe(node: &Node) -> FileEntry {
    let kind = match node.node_type {
        _ if repair::is_lost(node) => "lost",
        NodeType::File => "file",
        NodeType::Dir => "dir",
        NodeType::Symlink { .. } => "symlink",
        _ => "special",
    };
    FileEntry {
        name: node.name().to_string_lossy().into_owned(),
        kind: kind.to_owned(),
        size: node.meta.size,
        mtime: node.meta.mtime.unwrap_or_default().as_second(),
        uid: node.meta.uid.unwrap_or_default(),
        gid: node.meta.gid.unwrap_or_default(),
        mode: node.meta.mode.map_or(0, linux_mode),
    }
}
