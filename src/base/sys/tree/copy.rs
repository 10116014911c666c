//! Copies a tree once, with its owners, modes, times, extended attributes, hard links and holes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use super::{Attributes, Entry, InodeId, Shape, XattrPolicy, contents};

/// Copies the directory `from` to the new directory `to`, without device nodes and sockets. Returns
/// the number of regular files.
///
/// Symlinks are never followed. The source must not change during the copy, and may have any depth.
/// A task that changes the destination cannot redirect a write out of it.
pub fn copy(from: &Path, to: &Path) -> io::Result<usize> {
    fs::create_dir(to)?;
    let top = Entry::at(to)?;
    let mut pending = vec![(from.to_owned(), PathBuf::new())];
    let mut dirs = Vec::new();
    let mut linked: BTreeMap<InodeId, PathBuf> = BTreeMap::new();
    let mut files = 0;
    while let Some((from, relative)) = pending.pop() {
        let source = Entry::at(&from)?;
        let kind = source.meta.file_type();
        if kind.is_dir() {
            if relative.file_name().is_some() {
                let (dir, name) = top.open_parent(&relative)?;
                dir.create(name, &Shape::Directory)?;
            }
            pending.extend(source.names()?.iter().map(|it| (from.join(it), relative.join(it))));
            dirs.push((relative, attributes(&source)?));
            continue;
        }
        let (dir, name) = top.open_parent(&relative)?;
        if kind.is_file() {
            if let Some(first) = linked.get(&source.id()) {
                dir.link(name, &top.open(first)?)?;
                continue;
            }
            if source.meta.nlink() > 1 {
                linked.insert(source.id(), relative.clone());
            }
            let copy = File::create_new(dir.path().join(name))?;
            contents::copy(&source.read()?, &copy, source.meta.len(), &mut |_| Ok(()))?;
            files += 1;
        } else if kind.is_symlink() || kind.is_fifo() {
            dir.create(name, &source.shape()?)?;
        } else {
            continue;
        }
        attributes(&source)?.apply(&dir.open(Path::new(name))?, XattrPolicy::BestEffort)?;
    }
    // Last, because creating an entry changes the directory's time and inherits its default ACL.
    for (relative, attributes) in dirs {
        attributes.apply(&top.open(&relative)?, XattrPolicy::BestEffort)?;
    }
    Ok(files)
}

/// Gives `to` the attributes that [`copy`] gives a copy of `from`. Does not follow a symlink in the
/// last component of either path.
pub fn copy_attributes(from: &Path, to: &Path) -> io::Result<()> {
    attributes(&Entry::at(from)?)?.apply(&Entry::at(to)?, XattrPolicy::BestEffort)
}

fn attributes(source: &Entry) -> io::Result<Attributes> {
    let attributes = Attributes::of(source, XattrPolicy::BestEffort)?;
    Ok(Attributes { accessed: attributes.modified, ..attributes })
}
