//! Turns the records of a sender into a transaction that can be applied any number of times.
//!
//! A sender's records cannot be repeated, because they address files by paths that they also change.
//! Each inode that they mention therefore gets a fixed name in `inodes/`:
//!
//! - A new file is created and written there, so its data is written only once.
//! - A file of the copy is linked there, and its changes go to the redo log.
//!
//! The log ends with the final state of each changed path: its removal, and then a new directory or a
//! link into `inodes/`. No step depends on the progress of an earlier attempt.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};

use nix::unistd::syncfs;
use stead_sys::remove_tree;
use stead_sys::tree::{Attributes, Entry, InodeId, Shape, located};

use super::{DATA, listing, log};
use crate::blocks::{self, BLOCK_BYTES};
use crate::output::Output;
use crate::receiver::{Receiver, invalid};
use crate::record::{Decoder, Record};
use crate::tree::open_root;

const INODES: &str = "inodes";
pub(super) const REDO: &str = "redo";
const BATCH_BYTES: usize = 1 << 20;
/// Disk space that is set aside for each new directory.
const DIRECTORY_BYTES: u64 = 4 << 10;
/// The kernel's limit, less the prefix of the copy.
const MAX_PATH_BYTES: usize = 4090;

/// An entry of `inodes/`.
#[derive(Debug, Clone, Copy)]
struct Pinned {
    number: u64,
    is_new: bool,
}

impl Pinned {
    fn path(self) -> PathBuf {
        Path::new(INODES).join(self.number.to_string())
    }
}

/// The state of a changed path after the transaction.
#[derive(Debug, Clone, Copy)]
enum Change {
    Removed,
    /// A new directory. All its entries are changes too.
    Directory,
    Leaf(Pinned),
}

/// The transaction of one tree.
#[derive(Debug)]
struct Tree {
    dir: PathBuf,
    lock: File,
    data: Entry,
    /// Its root is `dir`.
    receiver: Receiver,
    redo: File,
    batch: Vec<u8>,
    changes: BTreeMap<PathBuf, Change>,
    directories: BTreeMap<PathBuf, Attributes>,
    linked: HashMap<InodeId, Pinned>,
    pins: u64,
    /// The file that `Write` and `Punch` change, and its size.
    opened: Option<(Pinned, u64)>,
}

/// The transaction of all trees. It leaves the copies unchanged.
#[derive(Debug)]
pub(super) struct Stage {
    trees: Vec<Tree>,
    selected: usize,
}

impl Stage {
    /// Deletes any earlier transaction, and begins a new one.
    pub(super) fn open(dirs: &[PathBuf]) -> io::Result<Self> {
        let trees = dirs.iter().map(|dir| Tree::open(dir).map_err(|error| located(dir, &error)));
        Ok(Self { trees: trees.collect::<io::Result<_>>()?, selected: 0 })
    }

    pub(super) fn list(&self, mut output: Output<'_>) -> io::Result<()> {
        for (index, tree) in (0..).zip(&self.trees) {
            output.select(index);
            listing::list(&tree.dir.join(DATA), &mut output)?;
        }
        output.finish().map(drop)
    }

    /// Adds complete records.
    pub(super) fn add(&mut self, records: &[u8]) -> io::Result<()> {
        self.trees.iter().try_for_each(|tree| log::check_space(&tree.dir, records.len() as u64))?;
        let mut records = Decoder(records);
        while let Some(record) = records.read()? {
            if let Record::Tree(index) = record {
                self.selected = usize::try_from(index).unwrap_or(usize::MAX);
            }
            let tree = self.trees.get_mut(self.selected).ok_or_else(|| invalid("unknown tree"))?;
            let path = match record {
                Record::Tree(_) | Record::Write(..) | Record::Punch(_) => Path::new(""),
                Record::Create(path, _)
                | Record::Link { path, .. }
                | Record::Remove(path)
                | Record::Open { path, .. }
                | Record::Attributes(path, _) => path,
            };
            tree.add(record).map_err(|error| located(&tree.dir.join(in_copy(path)), &error))?;
        }
        Ok(())
    }

    /// Completes the redo logs durably, and checks that the disks have the space to apply them.
    pub(super) fn prepare(&mut self) -> io::Result<()> {
        let mut needed: HashMap<u64, u64> = HashMap::new();
        for tree in &mut self.trees {
            let sum = needed.entry(tree.data.id().0).or_default();
            *sum += tree.prepare().map_err(|error| located(&tree.dir, &error))?;
            log::check_space(&tree.dir, *sum)?;
        }
        Ok(())
    }

    /// Frees the disk space of the transaction.
    pub(super) fn abandon(self) {
        for tree in self.trees {
            // The next transaction tries again, and reports a failure.
            drop(clean(&tree.dir, &tree.lock));
        }
    }
}

/// Waits for the worker of a killed agent to exit.
fn lock(dir: &Path) -> io::Result<File> {
    let file = File::open(dir)?;
    file.lock().map(|()| file)
}

/// Deletes a transaction. The log must not outlast the inodes that it refers to.
fn clean(dir: &Path, opened: &File) -> io::Result<()> {
    match fs::remove_file(dir.join(REDO)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => opened.sync_all()?,
    }
    remove_tree::remove(&dir.join(INODES))
}

/// Applies the prepared transaction of a tree, if it still has one.
pub(super) fn apply(dir: &Path) -> io::Result<()> {
    let lock = lock(dir)?;
    if dir.join(REDO).try_exists()? {
        let mut receiver = Receiver::open(&[dir.to_owned()])?;
        log::read(&File::open(dir.join(REDO))?, &mut |records| {
            let mut records = Decoder(&records);
            while let Some(record) = records.read()? {
                redo(&mut receiver, &record)?;
            }
            Ok(())
        })?;
        syncfs(&lock)?;
    }
    clean(dir, &lock)
}

pub(super) fn redo(receiver: &mut Receiver, record: &Record<'_>) -> io::Result<()> {
    match (receiver.apply_one(record), record) {
        (Err(error), Record::Remove(_)) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        (result, _) => result,
    }
}

fn in_copy(path: &Path) -> PathBuf {
    Path::new(DATA).iter().chain(path).collect()
}

/// Removes `path` and the paths below it.
fn prune<T>(map: &mut BTreeMap<PathBuf, T>, path: &Path) {
    let following = map.range::<Path, _>((Bound::Included(path), Bound::Unbounded));
    let below = following.map(|(name, _)| name).take_while(|name| name.starts_with(path));
    for name in below.cloned().collect::<Vec<_>>() {
        map.remove(&name);
    }
}

impl Tree {
    fn open(dir: &Path) -> io::Result<Self> {
        let lock = lock(dir)?;
        clean(dir, &lock)?;
        fs::create_dir(dir.join(INODES))?;
        Ok(Self {
            dir: dir.to_owned(),
            lock,
            data: open_root(&dir.join(DATA))?,
            receiver: Receiver::open(&[dir.to_owned()])?,
            redo: File::create_new(dir.join(REDO))?,
            batch: Vec::new(),
            changes: BTreeMap::new(),
            directories: BTreeMap::new(),
            linked: HashMap::new(),
            pins: 0,
            opened: None,
        })
    }

    /// Adds a record. One that cannot be applied has to fail here, before the commit.
    fn add(&mut self, record: Record<'_>) -> io::Result<()> {
        let no_file = || invalid("expected a file");
        match record {
            Record::Tree(_) => Ok(()),
            Record::Create(path, Shape::Directory) => self.change(path, Change::Directory),
            Record::Create(path, shape) => {
                let pinned = self.create(shape)?;
                self.change(path, Change::Leaf(pinned))
            }
            Record::Link { path, existing } => {
                let pinned = self.pin(existing)?.ok_or_else(no_file)?;
                self.change(path, Change::Leaf(pinned))
            }
            Record::Remove(path) => self.change(path, Change::Removed),
            Record::Open { path, size, is_sparse } => {
                let pinned = self.pin(path)?.ok_or_else(no_file)?;
                if !self.dir.join(pinned.path()).symlink_metadata()?.is_file() {
                    return Err(no_file());
                }
                self.opened = Some((pinned, size));
                self.modify(pinned, &Record::Open { path: &pinned.path(), size, is_sparse })
            }
            Record::Write(offset, data) => {
                let end = offset % BLOCK_BYTES + data.len() as u64;
                self.modify(self.holder(offset / BLOCK_BYTES, end)?, &record)
            }
            Record::Punch(block) => self.modify(self.holder(block, 0)?, &record),
            Record::Attributes(path, attributes) => self.set_attributes(path, attributes),
        }
    }

    /// Returns the opened file, if it has this block with at least `bytes`.
    fn holder(&self, block: u64, bytes: u64) -> io::Result<Pinned> {
        match self.opened {
            Some((pinned, size)) if blocks::length(block, size) as u64 >= bytes.max(1) => {
                Ok(pinned)
            }
            Some(_) | None => Err(invalid("block outside a file")),
        }
    }

    fn set_attributes(&mut self, path: &Path, attributes: Attributes) -> io::Result<()> {
        let pinned = self.pin(path)?;
        if !attributes.extended.is_empty() && !pinned.is_some_and(|it| it.is_new) {
            // This file system may not support them.
            let shape = if pinned.is_some() { Shape::File } else { Shape::Directory };
            let probe = self.create(shape)?.path();
            self.receiver.apply_one(&Record::Attributes(&probe, attributes.clone()))?;
            self.receiver.apply_one(&Record::Remove(&probe))?;
        }
        if let Some(pinned) = pinned {
            return self.modify(pinned, &Record::Attributes(&pinned.path(), attributes));
        }
        self.directories.insert(path.to_owned(), attributes);
        Ok(())
    }

    fn change(&mut self, path: &Path, change: Change) -> io::Result<()> {
        let parent = path.parent().ok_or_else(|| invalid("the root cannot be replaced"))?;
        if self.pin(parent)?.is_some() {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        if path.as_os_str().len() > MAX_PATH_BYTES {
            return Err(invalid(&format!("the path is longer than {MAX_PATH_BYTES} bytes")));
        }
        // A lookup fails for a name that this file system does not allow.
        self.data.find(path.file_name().unwrap_or_default())?;
        prune(&mut self.changes, path);
        prune(&mut self.directories, path);
        self.changes.insert(path.to_owned(), change);
        Ok(())
    }

    fn create(&mut self, shape: Shape) -> io::Result<Pinned> {
        self.pins += 1;
        let pinned = Pinned { number: self.pins, is_new: true };
        self.receiver.apply_one(&Record::Create(&pinned.path(), shape)).map(|()| pinned)
    }

    /// Returns the inode that `path` has after the records so far, or `None` for a directory.
    fn pin(&mut self, path: &Path) -> io::Result<Option<Pinned>> {
        match self.changes.get(path) {
            Some(Change::Directory) => return Ok(None),
            Some(Change::Leaf(pinned)) => return Ok(Some(*pinned)),
            Some(Change::Removed) | None => {}
        }
        if path.ancestors().any(|it| self.changes.contains_key(it)) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let entry = self.data.open(path)?;
        if !entry.meta.is_dir() && !self.linked.contains_key(&entry.id()) {
            self.pins += 1;
            let pinned = Pinned { number: self.pins, is_new: false };
            let (path, existing) = (&pinned.path(), &in_copy(path));
            self.receiver.apply_one(&Record::Link { path, existing })?;
            self.linked.insert(entry.id(), pinned);
        }
        Ok(self.linked.get(&entry.id()).copied())
    }

    fn modify(&mut self, pinned: Pinned, record: &Record<'_>) -> io::Result<()> {
        if pinned.is_new { self.receiver.apply_one(record) } else { self.defer(record) }
    }

    fn defer(&mut self, record: &Record<'_>) -> io::Result<()> {
        record.encode(&mut self.batch);
        if self.batch.len() >= BATCH_BYTES {
            log::append(&self.redo, &self.batch)?;
            self.batch.clear();
        }
        Ok(())
    }

    /// Returns the most disk space that applying the log takes.
    fn prepare(&mut self) -> io::Result<u64> {
        let changes = std::mem::take(&mut self.changes);
        for (path, change) in &changes {
            let path = &in_copy(path);
            self.defer(&Record::Remove(path))?;
            match change {
                Change::Removed => {}
                Change::Directory => self.defer(&Record::Create(path, Shape::Directory))?,
                Change::Leaf(it) => self.defer(&Record::Link { path, existing: &it.path() })?,
            }
        }
        for (path, attributes) in std::mem::take(&mut self.directories) {
            self.defer(&Record::Attributes(&in_copy(&path), attributes))?;
        }
        log::append(&self.redo, &self.batch)?;
        log::end(&self.redo)?;
        syncfs(&self.lock)?;
        let directories = changes.values().filter(|it| matches!(it, Change::Directory)).count();
        Ok(self.redo.metadata()?.len() + directories as u64 * DIRECTORY_BYTES)
    }
}
