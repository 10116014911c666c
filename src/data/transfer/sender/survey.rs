//! The first step of a pass, and the only one that costs in proportion to the number of entries.
//!
//! It takes the names from the model, and so needs one `fstatat` for each file and lists no
//! directory. A new name shows in the change time of its directory.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::AtFlags;
use nix::sys::stat::fstatat;
use stead_sys::tree::Entry;

use super::{Kind, Model};
use crate::output::Output;

const LOST_AND_FOUND: &str = "lost+found";

/// The entries that count as unchanged if their change time is the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trust {
    Settled,
    All,
}

/// Returns whether a lookup has failed because the entry or an ancestor was removed or replaced.
pub(super) fn is_gone(error: &io::Error) -> bool {
    let errno = error.raw_os_error().map(Errno::from_raw);
    matches!(errno, Some(Errno::ENOENT | Errno::ENOTDIR | Errno::ELOOP))
}

/// Marks the unchanged entries as found by pass `number`. Returns the paths to visit, parents first.
/// The visit reports the errors of lookups.
pub(super) fn run(
    root: &Entry,
    model: &mut Model,
    number: u32,
    trust: Trust,
    output: &mut Output<'_>,
) -> io::Result<Vec<PathBuf>> {
    let Model { names, inodes } = model;
    let mut suspects = Vec::new();
    // It joins and leaves the tree without a change of the root.
    let has_lost_files = (root.open(Path::new(LOST_AND_FOUND)))
        .is_ok_and(|dir| !dir.meta.is_dir() || !dir.names().is_ok_and(|it| it.is_empty()));
    if names.is_empty() || has_lost_files != names.contains_key(Path::new(LOST_AND_FOUND)) {
        return Ok(vec![PathBuf::new()]);
    }
    // The open directories from the root down, with their paths.
    let mut open: Vec<(&[u8], Option<Entry>)> = Vec::new();
    let mut bytes = 0_u64;
    for (path, name) in names {
        let full = path.as_os_str().as_bytes();
        let slash = full.iter().rposition(|byte| *byte == b'/');
        let parent = &full[..slash.unwrap_or(0)];
        let last = Path::new(OsStr::from_bytes(&full[slash.map_or(0, |at| at + 1)..]));
        while open.last().is_some_and(|(dir, _)| *dir != parent) {
            open.pop();
        }
        let dir = open.last().map_or(Some(root), |(_, dir)| dir.as_ref());
        let unchanged_bytes = match &name.kind {
            Kind::Directory { seen, is_settled, .. } => {
                let entry = dir.and_then(|dir| dir.open(last).ok()).filter(|it| it.meta.is_dir());
                let same = entry.as_ref().filter(|it| *seen == Some((it.id(), it.changed())));
                let allocated =
                    same.filter(|_| *is_settled || trust == Trust::All).map(Entry::allocated);
                open.push((full, entry));
                output.advance(std::mem::take(&mut bytes))?;
                allocated
            }
            Kind::Link(id) => dir.and_then(|dir| {
                let flags = AtFlags::AT_SYMLINK_NOFOLLOW | AtFlags::AT_EMPTY_PATH;
                let (stat, inode) = (fstatat(&dir.file, last, flags).ok()?, inodes.get(id)?);
                let changed = (stat.st_ctime, stat.st_ctime_nsec);
                let is_same = (stat.st_dev, stat.st_ino) == *id
                    && (inode.changed, inode.size) == (changed, stat.st_size.cast_unsigned())
                    && (inode.is_settled || trust == Trust::All);
                let links = inode.paths.len().max(1) as u64;
                is_same.then(|| stat.st_blocks.cast_unsigned().saturating_mul(512) / links)
            }),
        };
        match unchanged_bytes {
            Some(allocated) => (name.pass, bytes) = (number, bytes.saturating_add(allocated)),
            None => suspects.push(path.clone()),
        }
    }
    output.advance(bytes).map(|()| suspects)
}
