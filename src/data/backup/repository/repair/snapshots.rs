//! Replaces the snapshots that are damaged, or that refer to blobs that the index lacks.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};

use rustic_core::repofile::{BlobType, Node, NodeType, SnapshotFile, SnapshotId, Tree};
use rustic_core::{FileType, Id, TreeId};

use super::{LOST_TAG, is_lost, marker, replaces_tag};
use crate::Repaired;
use crate::error::{EngineError, Failure, MAX_NAMED, Result, name_files};
use crate::repository::attributes::{synthetic, timestamp};
use crate::repository::index::Index;
use crate::repository::lookup::{descend, saved_path, top};
use crate::repository::pack::{Builder, Pack, write_index};
use crate::repository::walk::MAX_DEPTH;
use crate::repository::{MIB, Repository, parse_id};

const TREE_PACK_BYTES: usize = 2 * MIB as usize;

/// The markers at or below an entry.
#[derive(Clone, Default)]
struct Losses {
    count: u64,
    /// The first paths, relative to the entry.
    paths: Vec<PathBuf>,
}

struct Rewriter<'a> {
    index: &'a Index,
    intact: HashSet<TreeId>,
    rewritten: HashMap<TreeId, (TreeId, Losses)>,
    /// The trees in `builder` and `packs`.
    written: HashSet<TreeId>,
    builder: Builder,
    packs: Vec<Pack>,
}

impl Repository {
    pub(super) fn repair_snapshots(&mut self, repaired: &mut Repaired) -> Result<()> {
        let damaged = self.load_snapshots()?;
        let mut obsolete = damaged.iter().map(|id| parse_id(id)).collect::<Result<HashSet<_>>>()?;
        let index = self.index_for_writing()?;
        let roots = self.spare_roots(&index)?;
        let missing = roots.iter().filter(|(id, _)| !self.known.contains_key(id));
        let missing = missing.filter(|(id, _)| self.replacement(**id).is_none());
        let (mut rewriter, mut replacements) = (Rewriter::new(&index), Vec::new());
        for (id, file) in self.known.iter().chain(missing.map(|(id, it)| (id, &it.snapshot))) {
            let (tree, losses) = rewriter.snapshot(file, roots.get(id).map(|root| &root.node))?;
            if tree != file.tree || !self.known.contains_key(id) {
                obsolete.insert(*id);
                if self.replacement(*id).is_none() {
                    replacements.push(replacement(*id, file, tree, &losses));
                }
            }
        }
        rewriter.flush()?;
        write_index(&self.store, &index.cipher, &rewriter.packs)?;
        for file in &replacements {
            self.store.put(FileType::Snapshot, index.cipher.encrypt_json(file)?)?;
        }
        self.known.clear();
        repaired.snapshots = obsolete.len();
        obsolete.iter().try_for_each(|id| self.store.delete(FileType::Snapshot, id))
    }
}

fn replacement(id: Id, old: &SnapshotFile, tree: TreeId, losses: &Losses) -> SnapshotFile {
    let mut tags = rustic_core::StringList::default();
    for tag in old.tags.iter().filter(|tag| !tag.starts_with(LOST_TAG)) {
        tags.add(tag.clone());
    }
    tags.add(replaces_tag(id));
    if losses.count > 0 {
        let name = |path: &PathBuf| {
            let relative = Path::new("/").join(path).strip_prefix(saved_path(old)).ok()?.to_owned();
            Some(relative.display().to_string()).filter(|name| !name.is_empty())
        };
        let names: Option<Vec<String>> = losses.paths.iter().map(name).collect();
        let names = names.map(|names| name_files(&names, losses.count));
        tags.add(format!("{LOST_TAG}{}", names.unwrap_or_default()));
    }
    SnapshotFile { id: SnapshotId::default(), tree, tags, ..old.clone() }
}

impl<'a> Rewriter<'a> {
    fn new(index: &'a Index) -> Self {
        Self {
            index,
            intact: HashSet::new(),
            rewritten: HashMap::new(),
            written: HashSet::new(),
            builder: Builder::default(),
            packs: Vec::new(),
        }
    }

    /// Returns the new tree of a snapshot. `spare` is a copy of the entry at its saved path.
    fn snapshot(&mut self, file: &SnapshotFile, spare: Option<&Node>) -> Result<(TreeId, Losses)> {
        let path = saved_path(file);
        let is_cut_off = || descend(self.index, top(file), path).is_err();
        if self.has(BlobType::Tree, *file.tree) && !(spare.is_some() && is_cut_off()) {
            return self.tree(file.tree, 0);
        }
        // The directories above the saved path hold no information, so they are created again.
        let dir = |name| synthetic(name, NodeType::Dir, 0o755, timestamp(0, 0));
        let name = path.file_name().unwrap_or_else(|| "lost".as_ref());
        let mut node = spare.cloned().unwrap_or_else(|| marker(&dir(name)));
        let mut losses = self.node(&mut node, 0)?;
        losses.paths = losses.paths.iter().map(|below| path.join(below)).collect();
        for name in path.ancestors().skip(1).filter_map(Path::file_name) {
            node = Node { subtree: Some(self.write(vec![node])?), ..dir(name) };
        }
        Ok((self.write(vec![node])?, losses))
    }

    fn tree(&mut self, id: TreeId, depth: usize) -> Result<(TreeId, Losses)> {
        let mut losses = Losses::default();
        if self.intact.contains(&id) {
            return Ok((id, losses));
        }
        if let Some(known) = self.rewritten.get(&id) {
            return Ok(known.clone());
        }
        // The saved path adds its own levels.
        if depth > 2 * MAX_DEPTH {
            return Err(EngineError::new(
                Failure::Other,
                format!("tree {id} is nested too deeply"),
            ));
        }
        let mut nodes = self.index.tree(id)?;
        for node in &mut nodes {
            let below = self.node(node, depth)?;
            losses.count = losses.count.saturating_add(below.count);
            losses.paths.extend(below.paths.iter().map(|path| Path::new(&node.name()).join(path)));
            losses.paths.truncate(MAX_NAMED);
        }
        if losses.count == 0 {
            self.intact.insert(id);
            return Ok((id, losses));
        }
        let result = (self.write(nodes)?, losses);
        self.rewritten.insert(id, result.clone());
        Ok(result)
    }

    fn node(&mut self, node: &mut Node, depth: usize) -> Result<Losses> {
        let is_whole = node.content.iter().flatten().all(|id| self.has(BlobType::Data, **id))
            && node.subtree.is_none_or(|id| self.has(BlobType::Tree, *id));
        if !is_whole || is_lost(node) {
            *node = marker(node);
            return Ok(Losses { count: 1, paths: vec![PathBuf::new()] });
        }
        let Some(old) = node.subtree else { return Ok(Losses::default()) };
        let (new, losses) = self.tree(old, depth + 1)?;
        node.subtree = Some(new);
        Ok(losses)
    }

    fn has(&self, kind: BlobType, id: Id) -> bool {
        self.index.listed_in(kind, id).next().is_some()
    }

    fn write(&mut self, nodes: Vec<Node>) -> Result<TreeId> {
        let serialized = Tree { nodes }.serialize();
        let (json, id) = serialized.map_err(|error| EngineError::new(Failure::Other, error))?;
        if !self.has(BlobType::Tree, *id) && self.written.insert(id) {
            self.builder.add(BlobType::Tree, *id, None, &self.index.cipher.encrypt(&json)?)?;
        }
        if self.builder.bytes() >= TREE_PACK_BYTES {
            self.flush()?;
        }
        Ok(id)
    }

    fn flush(&mut self) -> Result<()> {
        let pack =
            std::mem::take(&mut self.builder).store(&self.index.store, &self.index.cipher)?;
        self.packs.extend(pack);
        Ok(())
    }
}
