//! A patch: a state of a volume, given as a snapshot in the repository and a sparse tree with the
//! entries that the volume lacks for it.
//!
//! Applying a patch exchanges its entries with the volume's. Those form the inverse patch, with the
//! same snapshot and paths. All functions block, and can be repeated after a crash.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::Path;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use stead_sys::fs::write_atomic;
use stead_sys::tree::contents::OnBytes;
use stead_sys::tree::{Attributes, Entry, XattrPolicy, located};

use super::entries::{self, Kept};
use super::mirror::Mirror;
use super::paths;

/// Paths relative to a volume.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Changes {
    /// Each is replaced with all that is below it, or removed if the tree lacks it.
    pub entries: BTreeSet<OsString>,
    /// The directories that get only the tree's attributes. Includes the parents of `entries`.
    pub dirs: BTreeSet<OsString>,
}

/// The description of a patch's tree.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Patch {
    /// ID of the repository.
    pub repository: Option<String>,
    pub snapshot: String,
    /// Path of the volume in the snapshot.
    pub path: String,
    pub changes: Changes,
    /// Start of the last comparison with the volume, in Unix seconds.
    pub compared: Option<i64>,
    /// Whether the first comparison reads every file, and so finds those that a disk has corrupted.
    pub verifies: bool,
    /// Whether it has only its entries, and needs no snapshot. It leaves the rest of its directory as it is.
    #[serde(default)]
    pub is_single: bool,
    /// The part of the volume that a comparison covers.
    #[serde(default)]
    pub scope: Scope,
    /// Set if the comparison only counts files for a plan. Holds the item's newest snapshot.
    #[serde(default)]
    pub newest: Option<String>,
    /// The paths in the directories that a restore has added. Its undo leaves all others.
    #[serde(default)]
    pub added: BTreeSet<OsString>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Scope {
    #[default]
    All,
    /// The entries that the volume lacks.
    Missing,
    /// The entries of the top directory with these names.
    Names(Vec<OsString>),
}

impl Patch {
    /// Returns the patch for the parent of `path` that exchanges only that entry.
    pub(crate) fn single(path: &Path) -> Self {
        let entries = path.file_name().into_iter().map(OsString::from).collect();
        let changes = Changes { entries, dirs: BTreeSet::new() };
        Self { changes, is_single: true, ..Self::default() }
    }

    pub(crate) fn read(file: &Path) -> io::Result<Self> {
        Ok(stead_sys::json::from_slice(&fs::read(file)?)?)
    }

    pub(crate) fn write(&self, file: &Path) -> io::Result<()> {
        write_atomic(file, &serde_json::to_vec(self)?, 0o600)
    }
}

impl Changes {
    pub(crate) fn add_entry(&mut self, path: &Path) {
        self.entries.insert(path.into());
        self.add_dir(path.parent().unwrap_or(path));
    }

    pub(crate) fn add_dir(&mut self, path: &Path) {
        self.dirs.extend(path.ancestors().map(OsString::from));
    }

    /// Returns whether `path` is at or below an entry.
    pub(crate) fn covers(&self, path: &Path) -> bool {
        path.ancestors().any(|it| self.entries.contains(it.as_os_str()))
    }

    /// Returns the union, without the paths that an entry covers.
    pub(crate) fn with(mut self, other: Self) -> Self {
        self.entries.extend(other.entries);
        self.dirs.extend(other.dirs);
        let is_outermost =
            |it: &&OsString| Path::new(it).parent().is_none_or(|it| !self.covers(it));
        Self {
            entries: self.entries.iter().filter(is_outermost).cloned().collect(),
            dirs: self.dirs.iter().filter(|it| !self.covers(Path::new(it))).cloned().collect(),
        }
    }

    /// Returns the attributes of those directories that `root` has.
    pub(crate) fn attributes(&self, root: &Path) -> io::Result<Vec<(&Path, Attributes)>> {
        let (root, mut all) = (Entry::root(root)?, Vec::new());
        for path in self.dirs.iter().map(Path::new) {
            if let Some(dir) = find(&root, path)?.filter(|it| it.meta.is_dir()) {
                all.push((path, Attributes::of(&dir, XattrPolicy::Local)?));
            }
        }
        Ok(all)
    }

    /// Returns the disk space of the entries that `root` has.
    pub(crate) fn size_in(&self, root: &Path) -> u64 {
        let size = |path: &Path| {
            entries::measure(&Entry::root(root)?.open(path)?, path, Kept(&[]), &|_| false)
        };
        self.entries.iter().filter_map(|path| size(path.as_ref()).ok()).sum()
    }

    /// Returns only the entries that `root` lacks.
    pub(crate) fn missing_in(&self, root: &Path) -> io::Result<Self> {
        let (root, mut missing) = (Entry::root(root)?, Self::default());
        for path in &self.entries {
            missing.entries.extend(find(&root, Path::new(path))?.is_none().then(|| path.clone()));
        }
        Ok(missing)
    }

    /// Durably removes the entries from `root`.
    pub(crate) fn remove(&self, root: &Path) -> io::Result<()> {
        let opened = Entry::root(root)?;
        self.entries.iter().try_for_each(|path| remove(&opened, Path::new(path)))?;
        paths::sync(root)
    }

    /// Durably gives `to` the entries that `from` has. Those that cannot be renamed are copied.
    pub(crate) fn transfer(&self, from: &Path, to: &Path, on_bytes: OnBytes<'_>) -> io::Result<()> {
        let attributes = self.attributes(from)?;
        paths::create_empty(to, false)?;
        attributes.iter().try_for_each(|(path, _)| paths::create_empty(&to.join(path), false))?;
        let (source, target, mut copied) = (Entry::root(from)?, Entry::root(to)?, Vec::new());
        for path in self.entries.iter().map(Path::new) {
            if find(&source, path)?.is_none() {
                continue;
            }
            remove(&target, path)?;
            if self.dirs.is_empty() {
                paths::create_empty(&to.join(path.parent().unwrap_or(path)), false)?;
            }
            let ((old, name), (new, _)) = (source.open_parent(path)?, target.open_parent(path)?);
            match fs::rename(old.path().join(name), new.path().join(name)) {
                Err(error) if error.kind() == io::ErrorKind::CrossesDevices => copied.push(path),
                renamed => renamed.map_err(|error| located(path, &error))?,
            }
        }
        Mirror::open(from, to, Vec::new())?.copy_entries(&copied, on_bytes)?;
        set_attributes(to, &attributes)?;
        paths::sync(to)
    }
}

/// Applies the result of [`Changes::attributes`] below `root`.
pub(crate) fn set_attributes(root: &Path, all: &[(&Path, Attributes)]) -> io::Result<()> {
    let root = Entry::root(root)?;
    all.iter().try_for_each(|(path, it)| it.apply(&root.open(path)?, XattrPolicy::Local))
}

fn find(root: &Entry, path: &Path) -> io::Result<Option<Entry>> {
    match root.open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some).map_err(|error| located(path, &error)),
    }
}

fn remove(root: &Entry, path: &Path) -> io::Result<()> {
    if find(root, path)?.is_none() {
        return Ok(());
    }
    let (dir, name) = root.open_parent(path)?;
    dir.remove(name).map_err(|error| located(path, &error))
}
