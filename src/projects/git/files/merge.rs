//! Updates the working copy from one tree to another, and undoes that.
//!
//! An entry is replaced or removed only while it equals its version in the old tree, so nothing that
//! a service has written is lost. The caller first stops the services that mount the paths of the
//! [`plan`]. Each function can be repeated after a crash.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown, symlink};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use stead_sys::tree::{Entry, Shape, located};

use super::{
    COMMITS, Content, Listing, WORKING_COPY, content, directory, find, is_obstructed, join, list,
    sync, temporary,
};

const JOURNAL: &str = "merge.json";
const MAX_JOURNAL_BYTES: u64 = 32 << 20;

/// A merge. It is stored in the volume, so that a restore brings back both together.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Journal {
    /// Identifies the deployment.
    id: String,
    from: String,
    to: String,
    is_pending: bool,
    /// The paths that the merge changes.
    pub paths: BTreeSet<PathBuf>,
    /// The paths that a commit and a service have both changed. The service's version stays.
    pub conflicts: BTreeSet<PathBuf>,
}

impl Journal {
    pub(super) fn read(volume: &Entry) -> io::Result<Self> {
        let Some(entry) = find(volume, JOURNAL)?.filter(|it| it.meta.is_file()) else {
            return Ok(Self::default());
        };
        let mut bytes = Vec::new();
        entry.read()?.take(MAX_JOURNAL_BYTES).read_to_end(&mut bytes)?;
        // Without a journal, every existing file counts as a service's.
        Ok(stead_sys::json::from_slice(&bytes).unwrap_or_default())
    }

    fn write(&self, volume: &Entry) -> io::Result<()> {
        let incoming = temporary(volume)?;
        File::create_new(&incoming)?.write_all(&serde_json::to_vec(self)?)?;
        sync(volume)?;
        fs::rename(incoming, volume.path().join(JOURNAL))?;
        sync(volume)
    }

    pub(super) fn needs(&self, digest: &str) -> bool {
        self.from == digest || self.to == digest
    }

    fn run(mut self, volume: &Entry) -> io::Result<Self> {
        if !self.is_pending {
            return Ok(self);
        }
        self.write(volume)?;
        directory(volume, Path::new(WORKING_COPY))?;
        let (old, new) = (tree(volume, &self.from)?, tree(volume, &self.to)?);
        let is_dir = |it: &Content| it.0 == Shape::Directory;
        for path in self.paths.iter().rev() {
            let Some(before) = version(&old, path) else { continue };
            let stays = version(&new, path).is_some_and(|after| is_dir(after) == is_dir(before));
            if !stays && current(volume, path)?.as_ref() == Some(before) {
                remove(volume, path, is_dir(before)).map_err(|error| located(path, &error))?;
            }
        }
        for path in &self.paths {
            let Some(after) = version(&new, path) else { continue };
            let now = current(volume, path)?;
            let is_free =
                now.as_ref().is_none_or(|it| !is_dir(it) && Some(it) == version(&old, path));
            let is_written = match is_free.then(|| put(volume, &self.to, path)) {
                Some(Err(error)) if !is_obstructed(&error) => return Err(located(path, &error)),
                Some(result) => result.is_ok(),
                None => now.as_ref() == Some(after),
            };
            self.conflicts.extend((!is_written).then(|| path.clone()));
        }
        self.is_pending = false;
        self.write(volume).map(|()| self)
    }
}

fn tree(volume: &Entry, digest: &str) -> io::Result<Listing> {
    let top = find(volume, Path::new(COMMITS).join(digest))?.filter(|_| !digest.is_empty());
    top.map_or_else(|| Ok(Listing::new()), |top| list(&top, Path::new("")))
}

fn version<'a>(tree: &'a Listing, path: &Path) -> Option<&'a Content> {
    tree.get(path).map(|(content, _)| content)
}

fn current(volume: &Entry, path: &Path) -> io::Result<Option<Content>> {
    find(volume, join(WORKING_COPY, path))?.as_ref().map(content).transpose()
}

fn remove(volume: &Entry, path: &Path, is_dir: bool) -> io::Result<()> {
    let path = join(WORKING_COPY, path);
    let (dir, name) = volume.open_parent(&path)?;
    let path = dir.path().join(name);
    match if is_dir { fs::remove_dir(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(()),
        result => result,
    }
}

/// Copies one entry of a tree. A file keeps the owner and the mode that a service gave it.
fn put(volume: &Entry, digest: &str, path: &Path) -> io::Result<()> {
    let source = volume.open(&Path::new(COMMITS).join(digest).join(path))?;
    let target = join(WORKING_COPY, path);
    let (parent, name) =
        target.parent().zip(target.file_name()).ok_or(io::ErrorKind::InvalidData)?;
    let (dir, incoming) = (directory(volume, parent)?, temporary(volume)?);
    match source.shape()? {
        Shape::Directory => return directory(volume, &target).map(drop),
        Shape::Special { .. } => return Err(io::ErrorKind::InvalidData.into()),
        Shape::Symlink(target) => symlink(target, &incoming)?,
        Shape::File => {
            let old = find(&dir, name)?.filter(|it| it.meta.is_file());
            let (mut file, owner) =
                (File::create_new(&incoming)?, &old.as_ref().unwrap_or(&dir).meta);
            io::copy(&mut source.read()?, &mut file)?;
            fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
            let access = old.as_ref().unwrap_or(&source).meta.mode() & 0o666;
            file.set_permissions(Permissions::from_mode(access | (source.meta.mode() & 0o111)))?;
            file.sync_all()?;
        }
    }
    fs::rename(incoming, dir.path().join(name))
}

/// Returns the merge of the deployment `id` to the tree `to`, and changes nothing.
pub(crate) fn plan(volume: &Entry, id: &str, to: &str) -> io::Result<Journal> {
    let last = Journal::read(volume)?;
    if last.id == id && last.to == to {
        return Ok(last);
    }
    volume.open(&Path::new(COMMITS).join(to))?;
    let (old, new) = (tree(volume, &last.to)?, tree(volume, to)?);
    let mut paths = if last.is_pending { last.paths } else { BTreeSet::new() };
    let mut conflicts = BTreeSet::new();
    let is_due =
        |path: &&PathBuf| old.get(*path) != new.get(*path) || last.conflicts.contains(*path);
    for path in old.keys().chain(new.keys()).filter(is_due).collect::<BTreeSet<_>>() {
        let (now, after) = (current(volume, path)?, version(&new, path));
        if now.is_none() || now.as_ref() == version(&old, path) {
            paths.insert(path.clone());
        } else if after.is_some_and(|it| it.0 != Shape::Directory) && now.as_ref() != after {
            conflicts.insert(path.clone());
        }
    }
    let (id, to) = (id.to_owned(), to.to_owned());
    Ok(Journal { id, from: last.to, to, is_pending: true, paths, conflicts })
}

/// Performs the [`plan`].
pub(crate) fn apply(volume: &Entry, id: &str, to: &str) -> io::Result<Journal> {
    Journal::read(volume)?.run(volume)?;
    plan(volume, id, to)?.run(volume)
}

/// Returns the merge that undoes that of the deployment `id`. It has no paths if there was none.
pub(crate) fn plan_undo(volume: &Entry, id: &str) -> io::Result<Journal> {
    let last = Journal::read(volume)?;
    Ok(if last.id == id {
        Journal { id: String::new(), from: last.to, to: last.from, is_pending: true, ..last }
    } else if last.is_pending {
        last
    } else {
        Journal::default()
    })
}

pub(crate) fn undo(volume: &Entry, id: &str) -> io::Result<Journal> {
    plan_undo(volume, id)?.run(volume)
}

/// Returns those of `paths` at or below which the working copy has data of a service.
pub(crate) fn written(volume: &Entry, paths: BTreeSet<PathBuf>) -> io::Result<BTreeSet<PathBuf>> {
    let (base, mut found) = (tree(volume, &Journal::read(volume)?.to)?, BTreeSet::new());
    for path in paths {
        let Some(top) = find(volume, join(WORKING_COPY, &path))? else { continue };
        // The first difference ends the walk. An unreadable entry counts as one.
        let walked = top.walk(&mut |below, entry| match version(&base, &join(&path, below)) {
            _ if entry.meta.is_dir() => Ok(()),
            Some(tracked) if *tracked == content(entry)? => Ok(()),
            Some(_) | None => Err(io::ErrorKind::AlreadyExists.into()),
        });
        found.extend(walked.is_err().then_some(path));
    }
    Ok(found)
}
