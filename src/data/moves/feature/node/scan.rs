//! Reads the metadata of a tree, apart from the paths that are cut out of it. All functions block.

use std::collections::HashMap;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use stead_sys::tree::located;

/// A path without symlinks, and the relative paths within it that are not a part of it.
pub(crate) type Tree = (PathBuf, Vec<PathBuf>);

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub bytes: u64,
    /// The part of that in files which also have a hard link outside the tree.
    pub linked_bytes: u64,
    /// Covers the names, owners and modes, the targets of symlinks, and the sizes and modification
    /// times of files.
    pub digest: [u8; 32],
    /// The latest change time in Unix nanoseconds, and its path.
    pub changed: (i64, PathBuf),
}

/// Visits each entry but sockets, until `visit` returns false. Returns whether it has visited all.
fn walk(
    (root, cuts): &Tree,
    mut visit: impl FnMut(&Path, &Path, &Metadata) -> bool,
) -> io::Result<bool> {
    let mut pending = vec![(PathBuf::new(), root.clone())];
    while let Some((offset, path)) = pending.pop() {
        let meta = match fs::symlink_metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            found => found.map_err(|it| located(&path, &it))?,
        };
        if !meta.file_type().is_socket() && !visit(&offset, &path, &meta) {
            return Ok(false);
        }
        if meta.is_dir() {
            for entry in fs::read_dir(&path).map_err(|it| located(&path, &it))? {
                let name = entry?.file_name();
                let inner = offset.join(&name);
                pending.extend((!cuts.contains(&inner)).then(|| (inner, path.join(name))));
            }
        }
    }
    Ok(true)
}

/// Returns the time in Unix nanoseconds, and then a summary of each tree.
pub(crate) fn all(trees: &[Tree]) -> io::Result<(i64, Vec<Summary>)> {
    Ok((stead_sys::clock::unix_nanos(), trees.iter().map(summarize).collect::<io::Result<_>>()?))
}

fn summarize(tree: &Tree) -> io::Result<Summary> {
    // The size of each file with several links, and the number of those that were not seen yet.
    let (mut all, mut linked) = (Summary::default(), HashMap::<u64, (u64, u64)>::new());
    walk(tree, |offset, path, meta| {
        let changed = meta.ctime().saturating_mul(1_000_000_000).saturating_add(meta.ctime_nsec());
        if changed > all.changed.0 {
            all.changed = (changed, path.to_owned());
        }
        let bytes = meta.blocks().saturating_mul(512);
        if meta.is_dir() || meta.nlink() < 2 {
            all.bytes = all.bytes.saturating_add(bytes);
        } else {
            let (_, unseen) = linked.entry(meta.ino()).or_insert_with(|| (bytes, meta.nlink()));
            *unseen = unseen.saturating_sub(1);
        }
        let mut hash = Sha256::new_with_prefix(offset.as_os_str().as_bytes());
        hash.update(format!("\0{} {} {} ", meta.mode(), meta.uid(), meta.gid()));
        if meta.is_symlink() {
            hash.update(fs::read_link(path).unwrap_or_default().as_os_str().as_bytes());
        } else if !meta.is_dir() {
            hash.update(format!("{} {}", meta.len(), meta.mtime()));
        }
        // The order of a directory differs between hosts.
        all.digest.iter_mut().zip(hash.finalize()).for_each(|(sum, byte)| *sum ^= byte);
        true
    })?;
    for (bytes, unseen) in linked.into_values() {
        all.bytes = all.bytes.saturating_add(bytes);
        all.linked_bytes = all.linked_bytes.saturating_add(if unseen > 0 { bytes } else { 0 });
    }
    Ok(all)
}

/// Whether a tree has nothing but directories, such as the parents of other data.
pub(crate) fn is_skeleton(tree: &Tree) -> io::Result<bool> {
    walk(tree, |offset, _, meta| {
        meta.is_dir() || (offset.as_os_str().is_empty() && meta.len() == 0)
    })
}

/// Returns the outermost paths that make up a tree. That is its root, unless a cut exists.
pub(crate) fn parts((root, cuts): &Tree) -> io::Result<Vec<PathBuf>> {
    let kept: Vec<PathBuf> = cuts.iter().map(|it| root.join(it)).collect();
    let (mut pending, mut found) = (vec![root.clone()], Vec::new());
    while let Some(path) = pending.pop() {
        let leads_to_cut = kept.iter().any(|it| it.starts_with(&path) && it.exists());
        if leads_to_cut && !path.is_symlink() && !kept.contains(&path) {
            for entry in fs::read_dir(&path)? {
                pending.push(entry?.path());
            }
        } else if !kept.contains(&path) {
            found.push(path);
        }
    }
    Ok(found)
}

/// Removes the content of a tree.
pub(crate) fn clear(tree: &Tree) -> io::Result<()> {
    parts(tree)?.iter().try_for_each(|path| {
        if *path == tree.0 {
            stead_transfer::clear(path)
        } else if path.is_symlink() {
            fs::remove_file(path)
        } else {
            stead_backup::local::paths::remove(path)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_is_neither_compared_nor_removed() {
        let dir = tempfile::tempdir().unwrap();
        let tree = (dir.path().canonicalize().unwrap(), vec![PathBuf::from("a/cut")]);
        fs::create_dir_all(tree.0.join("a/cut")).unwrap();
        let empty = summarize(&tree).unwrap().digest;
        fs::write(tree.0.join("a/cut/kept"), "1").unwrap();
        assert!(is_skeleton(&tree).unwrap() && summarize(&tree).unwrap().digest == empty);
        fs::write(tree.0.join("a/other"), "2").unwrap();
        assert!(!is_skeleton(&tree).unwrap() && summarize(&tree).unwrap().digest != empty);
        clear(&tree).unwrap();
        assert!(is_skeleton(&tree).unwrap() && tree.0.join("a/cut/kept").exists());
    }
}
