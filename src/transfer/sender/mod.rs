//! The source of a transfer. It keeps a model of the receiver's trees, and sends the records that make
//! them equal to its own.

mod output;
mod pass;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use stead_sys::tree::{Attributes, ChangeTime, Entry, InodeId, Shape, located};

use self::output::Output;
use crate::blocks::{Hashes, Pieces};
use crate::digest::Digest;
use crate::message::Message;
use crate::record::Record;
use crate::tree::open_root;

/// An entry that the receiver has.
#[derive(Debug)]
struct Name {
    /// The last pass that found it in the source.
    pass: u32,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    /// `is_stale` is whether the receiver lacks the attributes, or has changed the directory since.
    Directory { attributes: Attributes, is_stale: bool },
    /// A link to the copy of this inode of the source.
    Link(InodeId),
}

/// The receiver's copy of an inode that is not a directory.
#[derive(Debug)]
struct Inode {
    shape: Shape,
    /// Never empty.
    paths: BTreeSet<PathBuf>,
    hashes: Hashes,
    /// By block, for a file that was written recently.
    pieces: BTreeMap<u64, Pieces>,
    /// The last pass that compared it, and the source's change time at that point.
    pass: u32,
    changed: ChangeTime,
    /// Whether any later write to the source changes that time.
    is_settled: bool,
}

/// The receiver's copy of one tree.
#[derive(Debug, Default)]
struct Model {
    names: BTreeMap<PathBuf, Name>,
    inodes: HashMap<InodeId, Inode>,
}

#[derive(Debug)]
struct Tree {
    path: PathBuf,
    root: Entry,
    model: Model,
}

#[derive(Debug)]
pub(crate) struct Sender {
    trees: Vec<Tree>,
    passes: u32,
}

impl Sender {
    pub(crate) fn open(paths: &[PathBuf]) -> io::Result<Self> {
        let open = |path: &PathBuf| {
            Ok(Tree { path: path.clone(), root: open_root(path)?, model: Model::default() })
        };
        Ok(Self { trees: paths.iter().map(open).collect::<io::Result<_>>()?, passes: 0 })
    }

    /// Returns the disk space that each tree occupies.
    pub(crate) fn measure(&self) -> io::Result<Vec<u64>> {
        let measure = |tree: &Tree| {
            let (mut bytes, mut linked) = (0_u64, HashSet::new());
            let walked = tree.root.walk(&mut |_, entry| {
                if entry.meta.is_dir() || entry.meta.nlink() == 1 || linked.insert(entry.id()) {
                    bytes = bytes.saturating_add(entry.allocated());
                }
                Ok(())
            });
            walked.map(|()| bytes).map_err(|error| located(&tree.path, &error))
        };
        self.trees.iter().map(measure).collect()
    }

    /// Emits the records of one pass and its progress. Returns the size of the records.
    pub(crate) fn pass(
        &mut self,
        is_final: bool,
        emit: &mut dyn FnMut(Message) -> io::Result<()>,
    ) -> io::Result<u64> {
        self.passes += 1;
        let mut output = Output::new(emit);
        for (index, Tree { path, root, model }) in (0..).zip(&mut self.trees) {
            output.push(&Record::Tree(index))?;
            // The model of a file that was replaced by a rename must follow the new file.
            *root = open_root(path)?;
            let done = pass::run(root, model, self.passes, is_final, &mut output);
            done.map_err(|error| located(path, &error))?;
        }
        output.finish()
    }

    /// Returns the digest of the trees, or fails if a file has changed since the last pass.
    pub(crate) fn verify(&self) -> io::Result<String> {
        let mut digest = Digest::default();
        for Tree { path, model, .. } in &self.trees {
            let walked = open_root(path)?.walk(&mut |path, entry| {
                if entry.meta.is_dir() {
                    return digest.add(path, entry, None);
                }
                let copy = model.inodes.get(&entry.id()).filter(|it| it.changed == entry.changed());
                let copy = copy.ok_or_else(|| {
                    io::Error::other(
                        "it changed after the jobs had stopped; hint: stop the process that \
                         writes it",
                    )
                })?;
                digest.add(path, entry, entry.meta.is_file().then_some(&copy.hashes))
            });
            walked.map_err(|error| located(path, &error))?;
        }
        Ok(digest.finish())
    }
}
