//! The source of a transfer. It keeps a model of the receiver's trees, and sends the records that make
//! them equal to its own.

mod adopt;
pub(crate) mod pass;
mod survey;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use stead_sys::sort::CollectMap as _;
use stead_sys::tree::{Attributes, ChangeTime, InodeId, Shape, located};

use crate::blocks::{Hash, Hashes, Pieces};
use crate::digest::Digest;
use crate::message::Message;
use crate::output::Output;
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
    /// `seen` is the source's inode and change time, and `is_settled` whether any later change alters
    /// them.
    Directory {
        attributes: Box<Attributes>,
        is_stale: bool,
        seen: Option<(InodeId, ChangeTime)>,
        is_settled: bool,
    },
    /// A link to the copy of this inode of the source.
    Link(InodeId),
}

/// The receiver's copy of an inode that is not a directory.
#[derive(Debug)]
struct Inode {
    shape: Shape,
    /// Never empty.
    paths: Vec<PathBuf>,
    size: u64,
    /// Sorted by block. A map would take several times the memory for a small file.
    hashes: Vec<(u64, Hash)>,
    /// Sorted by block, for a file of several blocks that was written recently.
    pieces: Vec<(u64, Pieces)>,
    /// The last pass that compared it, and the source's change time at that point.
    pass: u32,
    changed: ChangeTime,
    /// Whether any later write to the source changes that time.
    is_settled: bool,
}

impl Inode {
    fn new(shape: Shape) -> Self {
        Self {
            shape,
            paths: Vec::with_capacity(1),
            size: 0,
            hashes: Vec::new(),
            pieces: Vec::new(),
            pass: 0,
            changed: (0, 0),
            is_settled: false,
        }
    }

    /// Returns whether a source with this change time and size is known to equal the copy.
    fn is_current(&self, changed: ChangeTime, size: u64) -> bool {
        self.is_settled && self.changed == changed && self.size == size
    }
}

/// The result of a pass.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Outcome {
    /// Size of the records.
    pub sent: u64,
    /// Disk space of the trees.
    pub bytes: u64,
    /// Entries that may have changed since the previous pass.
    pub changed: u64,
    /// Entries that the next pass has to read again, even if they do not change.
    pub unsettled: u64,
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
    model: Model,
}

#[derive(Debug)]
pub(crate) struct Sender {
    trees: Vec<Tree>,
    passes: u32,
    listing: adopt::Cursor,
}

impl Sender {
    pub(crate) fn open(paths: &[PathBuf]) -> io::Result<Self> {
        let open = |path: &PathBuf| {
            open_root(path).map(|_| Tree { path: path.clone(), model: Model::default() })
        };
        Ok(Self {
            trees: paths.iter().map(open).collect::<io::Result<_>>()?,
            passes: 0,
            listing: adopt::Cursor::default(),
        })
    }

    /// Returns the disk space that each tree occupies.
    pub(crate) fn measure(&self) -> io::Result<Vec<u64>> {
        let measure = |tree: &Tree| {
            let (mut bytes, mut linked) = (0_u64, HashSet::new());
            let walked = open_root(&tree.path)?.walk(&mut |_, entry| {
                if entry.meta.is_dir() || entry.meta.nlink() == 1 || linked.insert(entry.id()) {
                    bytes = bytes.saturating_add(entry.allocated());
                }
                Ok(())
            });
            walked.map(|()| bytes).map_err(|error| located(&tree.path, &error))
        };
        self.trees.iter().map(measure).collect()
    }

    /// Emits the records of one pass and its progress.
    pub(crate) fn pass(
        &mut self,
        is_final: bool,
        emit: &mut dyn FnMut(Message) -> io::Result<()>,
    ) -> io::Result<Outcome> {
        self.passes += 1;
        let (mut output, mut outcome) = (Output::new(emit), Outcome::default());
        for (index, Tree { path, model }) in (0..).zip(&mut self.trees) {
            output.select(index);
            // The model of a file that was replaced by a rename must follow the new file.
            let root = open_root(path)?;
            let done = pass::run(&root, model, self.passes, is_final, &mut output, &mut outcome);
            done.map_err(|error| located(path, &error))?;
        }
        Ok(Outcome { bytes: output.done(), sent: output.finish()?, ..outcome })
    }

    /// Fails if any entry has changed since the last pass compared it. Otherwise the records describe
    /// the trees as they were at the end of that pass.
    pub(crate) fn check_unwritten(&mut self) -> io::Result<()> {
        let mut ignore = |_: Message| -> io::Result<()> { Ok(()) };
        let mut output = Output::new(&mut ignore);
        for Tree { path, model } in &mut self.trees {
            let root = open_root(path)?;
            let changed = survey::run(&root, model, self.passes, survey::Trust::All, &mut output)?;
            if let Some(name) = changed.last() {
                let text = "it changed while the tasks were paused; hint: stop the process that \
                            writes it, or run that as a task that mounts the data";
                return Err(located(&path.join(name), &io::Error::other(text)));
            }
        }
        Ok(())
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
                let hashes: Hashes = copy.hashes.iter().copied().collect_map();
                digest.add(path, entry, entry.meta.is_file().then_some(&hashes))
            });
            walked.map_err(|error| located(path, &error))?;
        }
        Ok(digest.finish())
    }
}
