//! Gives a snapshot files of its own, just before it replaces its source.
//!
//! A file that is linked to an earlier snapshot changes places with its original, if that is unchanged.
//! Only the others are copied. The source then has the links, so no task may write to it again.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use stead_sys::tree::{Attributes, Entry, XattrPolicy, contents};

use super::{Base, copy_attributes};
use crate::local::{copier, paths};

/// Leaves the files that have several paths in the snapshot. `scratch` is a free path on the same file
/// system. A repeated call completes an interrupted one. Blocks.
pub(crate) fn trade(snapshot: &Path, source: &Path, scratch: &Path) -> io::Result<()> {
    let Some(base) = Base::open(snapshot) else { return Ok(()) };
    let (source, mut linked) = (Entry::root(source)?, HashMap::<u64, Option<PathBuf>>::new());
    base.root.walk(&mut |path, entry| {
        if entry.meta.is_file() && entry.meta.nlink() > 1 {
            linked
                .entry(entry.meta.ino())
                .and_modify(|it| *it = None)
                .or_insert_with(|| Some(path.to_owned()));
        }
        Ok(())
    })?;
    for path in linked.values().flatten() {
        let (dir, name) = base.root.open_parent(path)?;
        let (times, target) = (Attributes::of(&dir, XattrPolicy::Local)?, dir.path().join(name));
        if source.open(path).is_ok_and(|it| it.meta.nlink() == 1 && base.find(&it, path).is_some())
        {
            let (other, _) = source.open_parent(path)?;
            renameat2(
                AT_FDCWD,
                &target,
                AT_FDCWD,
                &other.path().join(name),
                RenameFlags::RENAME_EXCHANGE,
            )?;
        } else {
            copy(&base.root.open(path)?, scratch)?;
            fs::rename(scratch, &target)?;
        }
        times.apply(&dir, XattrPolicy::Local)?;
    }
    paths::sync(snapshot)
}

fn copy(from: &Entry, to: &Path) -> io::Result<()> {
    copier::check_space(&to.with_file_name(""), from.allocated())?;
    let file = File::create_new(to)?;
    contents::copy(&from.read()?, &file, from.meta.len(), &mut |_| Ok(()))?;
    copy_attributes(from, &Entry::root(to)?)?;
    file.sync_all()
}
