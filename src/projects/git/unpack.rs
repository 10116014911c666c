//! Unpacks the archive of a commit, in a time that is proportional to its size.

use std::fs::{self, File};
use std::io::{self, Seek as _};
use std::path::Path;

use stead_sys::text::excerpt;
use stead_sys::tree::{Entry, Found, located};

const MAX_FILES: usize = 100_000;
/// Maximum number of names in a path. Removing a tree takes a descriptor for each.
const MAX_DEPTH: usize = 512;

/// Unpacks files, directories and symlinks into a new directory, whose parent only root can enter.
/// A directory must precede its entries. Writes nothing if the archive exceeds a limit. Blocks.
pub(crate) fn unpack(file: &File, root: &Path) -> io::Result<()> {
    let mut count = 0;
    for_each(file, |path, _| {
        count += 1;
        let problem = if count > MAX_FILES {
            format!("there are more than {MAX_FILES} files")
        } else if path.iter().count() > MAX_DEPTH {
            format!("`{}` has more than {MAX_DEPTH} levels", excerpt(&path.to_string_lossy()))
        } else {
            return Ok(());
        };
        Err(io::Error::other(format!("{problem}; hint: deploy from a branch without them")))
    })?;
    fs::create_dir(root)?;
    let root = Entry::root(root)?;
    // `unpack_in` would canonicalize each parent, which is quadratic in its depth.
    for_each(file, |path, entry| {
        let (dir, name) = root.open_parent(path).map_err(|error| located(path, &error))?;
        match dir.find(name)? {
            Found::Missing => entry.unpack(dir.path().join(name)).map(drop),
            Found::Entry(_) | Found::MountPoint => {
                Err(located(path, &io::ErrorKind::AlreadyExists.into()))
            }
        }
    })
}

/// Visits the entries that are unpacked.
fn for_each<'f>(
    mut file: &'f File,
    mut visit: impl FnMut(&Path, &mut tar::Entry<'_, &'f File>) -> io::Result<()>,
) -> io::Result<()> {
    file.rewind()?;
    let mut archive = tar::Archive::new(file);
    archive.set_mask(0o022);
    for entry in archive.entries_with_seek()? {
        let mut entry = entry?;
        let (kind, path) = (entry.header().entry_type(), entry.path()?.into_owned());
        let is_metadata = path.iter().any(|part| part.eq_ignore_ascii_case(".git"));
        if !is_metadata && (kind.is_file() || kind.is_dir() || kind.is_symlink()) {
            visit(&path, &mut entry)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tar::EntryType::{self, Directory, Regular, Symlink};
    use tempfile::TempDir;

    use super::*;

    /// Unpacks into `files`. Each symlink leads to the returned directory.
    fn run(entries: impl IntoIterator<Item = (String, EntryType)>) -> (TempDir, io::Result<()>) {
        let dir = tempfile::tempdir().unwrap();
        let mut archive = tar::Builder::new(tempfile::tempfile().unwrap());
        for (path, kind) in entries {
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(kind);
            header.set_mode(0o775);
            header.set_size(0);
            if kind == Symlink {
                header.set_link_name("..").unwrap();
            }
            archive.append_data(&mut header, path, io::empty()).unwrap();
        }
        let result = unpack(&archive.into_inner().unwrap(), &dir.path().join("files"));
        (dir, result)
    }

    fn levels(count: usize) -> impl Iterator<Item = (String, EntryType)> {
        (1..=count).map(|depth| ("d/".repeat(depth), Directory))
    }

    #[test]
    fn the_deepest_tree_is_unpacked() {
        let file = |number: usize| format!("{}{number}", "d/".repeat(MAX_DEPTH - 1));
        let (dir, result) = run(levels(MAX_DEPTH).chain((0..2000).map(|it| (file(it), Regular))));
        result.unwrap();
        assert!(dir.path().join("files").join(file(1999)).is_file());
        dir.close().unwrap();
    }

    #[test]
    fn an_archive_above_a_limit_writes_nothing() {
        let files = (0..=MAX_FILES).map(|it| (it.to_string(), Regular));
        for ((dir, result), text) in [(run(levels(1500)), "levels"), (run(files), "files")] {
            assert!(result.unwrap_err().to_string().contains(text));
            assert!(!dir.path().join("files").exists());
        }
    }

    #[test]
    fn no_symlink_is_followed() {
        for (path, kind) in [("link/new", Regular), ("link", Directory), ("link", Regular)] {
            let (dir, result) = run([("link".to_owned(), Symlink), (path.to_owned(), kind)]);
            assert!(result.is_err() && !dir.path().join("new").exists(), "{path}");
        }
    }
}
