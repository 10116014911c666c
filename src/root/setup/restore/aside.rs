//! Moves a host's own data out of the way. Only renames, so it needs no space and loses nothing.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use stead_sys::{file_system, mount_table};

use super::create_dir;

/// Start of the name of a directory that holds the former entries of its parent.
const PREFIX: &str = "stead-replaced-";
/// Name of the directory with an incomplete download.
pub(super) const DOWNLOAD: &str = ".stead-download";

/// Returns whether `path` is a file, or a directory with entries other than mounts and stead's
/// leftovers.
pub(crate) fn has_data(path: &Path) -> bool {
    if !path.is_dir() {
        return path.exists();
    }
    !unmounted_entries(path, &mounts_below(path)).is_ok_and(|all| all.is_empty())
}

/// Returns the mount points within a directory, spelled with its path.
pub(super) fn mounts_below(dir: &Path) -> Vec<PathBuf> {
    let real = file_system::resolve(dir);
    let points = mount_table::points_under(&real).unwrap_or_default();
    let offsets =
        points.iter().filter(|it| **it != real).filter_map(|it| it.strip_prefix(&real).ok());
    offsets.map(|offset| dir.join(offset)).collect()
}

/// Returns the outermost paths in `dir` that neither are nor contain one of `mounts`.
pub(super) fn unmounted_entries(dir: &Path, mounts: &[PathBuf]) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in entries(dir)?.into_iter().filter(|entry| !mounts.contains(entry)) {
        if mounts.iter().any(|point| point.starts_with(&entry)) {
            found.extend(unmounted_entries(&entry, mounts)?);
        } else {
            found.push(entry);
        }
    }
    Ok(found)
}

/// Returns whether `path` belongs to the operating system, so that replacing it could break the
/// host.
pub(crate) fn is_system_path(path: &Path) -> bool {
    const TREES: [&str; 11] = [
        "/bin",
        "/boot",
        "/dev",
        "/lib",
        "/lib64",
        "/proc",
        "/run",
        "/sbin",
        "/sys",
        "/var/run",
        "/etc/stead",
    ];
    const DIRS: [&str; 8] = ["/", "/etc", "/root", "/tmp", "/usr", "/var", "/var/lib", "/var/log"];
    TREES.iter().any(|tree| path.starts_with(tree))
        || DIRS.iter().any(|dir| path == Path::new(dir))
        || (["/etc", "/usr"].iter().any(|tree| path.starts_with(tree)) && has_data(path))
}

fn entries(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let is_data = |name: &OsStr| {
        ["lost+found", ".stead-backup", DOWNLOAD].iter().all(|own| name != *own)
            && !name.to_string_lossy().starts_with(PREFIX)
    };
    let all = fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    Ok(all.into_iter().filter(|path| path.file_name().is_some_and(is_data)).collect())
}

/// Moves `path` beside itself, and returns the new path. A mount point, a directory with one, or a
/// symlink to a directory stays, and its entries move into a subdirectory.
pub(super) fn move_path(path: &Path, suffix: &str) -> anyhow::Result<Option<PathBuf>> {
    if !has_data(path) {
        return Ok(None);
    }
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{PREFIX}{suffix}"));
    let beside = PathBuf::from(name);
    let mounts = mounts_below(path);
    if mounts.is_empty() && rename(path, &beside)? {
        return Ok(Some(beside));
    }
    let into = path.join(format!("{PREFIX}{suffix}"));
    for entry in unmounted_entries(path, &mounts)? {
        let to = into.join(entry.strip_prefix(path)?);
        create_dir(to.parent().unwrap_or(&into), 0o700)?;
        anyhow::ensure!(to.symlink_metadata().is_err(), "{} already exists", to.display());
        fs::rename(&entry, &to).with_context(|| format!("failed to move {}", entry.display()))?;
    }
    Ok(Some(into))
}

/// Moves the entries of `dir` into a subdirectory, except those that are or contain one of `stay`.
/// Returns the directories that received data.
pub(super) fn move_entries(
    dir: &Path,
    stay: &[PathBuf],
    suffix: &str,
) -> anyhow::Result<Vec<PathBuf>> {
    let into = dir.join(format!("{PREFIX}{suffix}"));
    let mut moved = Vec::new();
    for entry in entries(dir).with_context(|| format!("failed to read {}", dir.display()))? {
        if stay.iter().any(|path| path.starts_with(&entry)) {
            continue;
        }
        create_dir(&into, 0o700)?;
        if !rename(&entry, &into.join(entry.file_name().unwrap_or_default()))? {
            moved.extend(move_entries(&entry, stay, suffix)?);
        }
    }
    moved.extend(into.exists().then_some(into));
    Ok(moved)
}

/// Returns false if `from` is a mount point or a symlink to a directory, which must stay in place.
fn rename(from: &Path, to: &Path) -> anyhow::Result<bool> {
    if from.is_symlink() && from.is_dir() {
        return Ok(false);
    }
    let is_taken = to.symlink_metadata().is_ok();
    let renamed =
        if is_taken { Err(io::ErrorKind::AlreadyExists.into()) } else { fs::rename(from, to) };
    match renamed {
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy && from.is_dir() => Ok(false),
        renamed => renamed
            .map(|()| true)
            .with_context(|| format!("failed to move {} to {}", from.display(), to.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_symlinked_directory_stays_and_its_entries_move() {
        let root = tempfile::tempdir().unwrap();
        let [disk, link] = ["disk", "link"].map(|name| root.path().join(name));
        fs::create_dir_all(disk.join("lost+found")).unwrap();
        std::os::unix::fs::symlink(&disk, &link).unwrap();
        assert_eq!(move_path(&link, "1").unwrap(), None);
        fs::write(disk.join("file"), "data").unwrap();
        assert_eq!(move_path(&link, "1").unwrap(), Some(link.join("stead-replaced-1")));
        assert_eq!(fs::read(disk.join("stead-replaced-1/file")).unwrap(), b"data");
        assert!(link.is_symlink() && !has_data(&link));
    }

    #[test]
    fn replaced_data_is_never_overwritten() {
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join("file");
        fs::write(&file, "first").unwrap();
        let moved = move_path(&file, "1").unwrap().unwrap();
        fs::write(&file, "second").unwrap();
        assert!(move_path(&file, "1").is_err());
        assert_eq!(fs::read(moved).unwrap(), b"first");
    }
}
