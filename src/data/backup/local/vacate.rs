//! Moves the content of a path to the trash, and leaves the path in place.

use std::fs::File;
use std::io;
use std::path::Path;

use stead_sys::tree::{self, Entry};
use stead_trash::{PRIVATE_DIR, Record, Trash, disk};
use stead_view::TrashEntry;

use super::entries::{self, Kept};
use super::paths;

/// Returns the trash's `near` directory for a result of [`paths::work_parent`].
pub fn near(work_parent: &Path) -> Option<&Path> {
    work_parent.parent().filter(|_| work_parent.ends_with(PRIVATE_DIR))
}

/// Exchanges `path` with an empty file or directory in the trash. A mount point, a directory with a
/// quota, and a path that a task `is_reading` are copied and emptied instead. `path` has no symlinks.
pub fn vacate(
    trash: &Trash,
    entry: TrashEntry,
    path: &Path,
    near: Option<&Path>,
    is_reading: bool,
) -> io::Result<()> {
    let Some(meta) = paths::inspect(path)? else { return Ok(()) };
    if disk::is_empty(path)? {
        return Ok(());
    }
    let is_file = !meta.is_dir();
    let record = Record { entry: TrashEntry { is_file, ..entry }, ..Record::default() };
    let exchanged = trash.put_with(&record, near, |data| {
        paths::create_empty(data, is_file)?;
        let result = if !is_reading && paths::can_exchange(path, data, &[])? {
            tree::copy_attributes(path, data).and_then(|()| paths::exchange(path, data))
        } else {
            Err(io::ErrorKind::CrossesDevices.into())
        };
        if result.is_err() && disk::is_empty(data)? {
            paths::remove(data)?;
        }
        result
    });
    match exchanged {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {}
        result => return result,
    }
    trash.put_copy(&record, path, near)?;
    let root = Entry::root(path)?;
    if is_file {
        File::create(root.path()).map(drop)
    } else {
        entries::clear(&root, Path::new(""), Kept(&[]))
    }
}

/// Like [`vacate`], while no agent runs. Returns the new entries.
pub fn into_trash(
    state_dir: &Path,
    path: &Path,
    name: &str,
    cause: &str,
) -> io::Result<Vec<TrashEntry>> {
    let (trash, real) = (Trash::new(state_dir), paths::resolve(path, &[])?);
    if !real.exists() {
        return Ok(Vec::new());
    }
    paths::create_private(state_dir)?;
    let operation = stead_sys::ids::uuid();
    let entry = TrashEntry {
        operation: operation.clone(),
        cause: cause.to_owned(),
        name: name.to_owned(),
        host_path: path.display().to_string(),
        ..TrashEntry::default()
    };
    let parent = paths::work_parent(&real, &state_dir.canonicalize()?, &[])?;
    vacate(&trash, entry, &real, near(&parent), false).map(|()| trash.created_by(&operation))
}
