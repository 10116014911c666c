//! Finds the mounts and btrfs subvolumes within a volume. Each is an item of its own, because copies
//! and snapshots stop at its boundary.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use nix::sys::statfs::{BTRFS_SUPER_MAGIC, fstatfs};
use stead_sys::file_system::FileSystems;
use stead_sys::mount_table;
use stead_sys::tree::{Entry, Found};

use super::inventory::Volume;
use super::paths::WORK_DIR;
use super::uses::{Source, Use};
use crate::manifest::{Item, SYSTEM_PATH, Status};

const MAX_NESTED: usize = 256;
/// ZFS mounts a snapshot below this directory while it is read.
pub(crate) const ZFS_SNAPSHOTS: &str = ".zfs";
/// File systems that hold no data of their own.
const VIRTUAL_KINDS: &[&str] =
    &["bpf", "cgroup", "cgroup2", "devpts", "devtmpfs", "mqueue", "nsfs", "proc", "sysfs"];

/// A mount or subvolume.
#[derive(Debug)]
pub(crate) struct Nested {
    /// Its path relative to the volume.
    pub offset: String,
    is_virtual: bool,
}

/// Returns the outermost boundaries below `root`, apart from those in `excluded`. Blocks.
pub(crate) fn find(root: &Path, excluded: &[String]) -> io::Result<Vec<Nested>> {
    let is_wanted = |path: &Path| {
        !path.as_os_str().is_empty()
            && path.iter().all(|name| name != WORK_DIR && name != ZFS_SNAPSHOTS)
            && !excluded.iter().any(|it| path.starts_with(it))
    };
    let points = mount_table::points_under(root)?;
    let points = points.iter().filter_map(|point| point.strip_prefix(root).ok());
    let top = Entry::root(root)?;
    // The table also lists mounts that a later mount hides.
    let is_visible = |path: &Path| !matches!(top.find(path), Ok(Found::Entry(_) | Found::Missing));
    let mut found: Vec<PathBuf> =
        points.filter(|it| is_wanted(it) && is_visible(it)).map(Path::to_owned).collect();
    if fstatfs(&top.file)?.filesystem_type() == BTRFS_SUPER_MAGIC {
        found.extend(subvolumes(&top, is_wanted)?);
    }
    found.sort();
    found.dedup_by(|inner, outer| inner.starts_with(outer));
    if found.len() > MAX_NESTED {
        return Err(io::Error::other(format!(
            "it has more than {MAX_NESTED} mounts and subvolumes; hint: exclude their directory"
        )));
    }
    let describe = |path: &PathBuf| {
        let invalid = || io::Error::other(format!("the path {} is not UTF-8", path.display()));
        let kind = FileSystems::read()?.holding(&root.join(path)).kind;
        let is_virtual = VIRTUAL_KINDS.contains(&kind.as_str());
        Ok(Nested { offset: path.to_str().ok_or_else(invalid)?.to_owned(), is_virtual })
    };
    found.iter().map(describe).collect()
}

/// Reads all directories, because the mount table does not list subvolumes.
fn subvolumes(top: &Entry, is_wanted: impl Fn(&Path) -> bool) -> io::Result<Vec<PathBuf>> {
    let (mut pending, mut found) = (vec![PathBuf::new()], Vec::new());
    while let Some(path) = pending.pop().filter(|_| found.len() <= MAX_NESTED) {
        let Found::Entry(dir) = top.find(Path::new(".").join(&path))? else { continue };
        if dir.meta.dev() != top.meta.dev() {
            found.push(path);
        } else if dir.meta.is_dir() {
            let entries = fs::read_dir(dir.path())?.flatten();
            let dirs = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
            pending.extend(dirs.map(|it| path.join(it.file_name())).filter(|it| is_wanted(it)));
        }
    }
    Ok(found)
}

impl Nested {
    /// Returns its volume, which has the users of `outer`.
    pub(crate) fn volume(&self, outer: &Volume) -> Volume {
        let path = outer.path().join(&self.offset);
        let item = Item {
            name: Path::new(&outer.item.name).join(&self.offset).display().to_string(),
            namespace: outer.item.namespace.clone(),
            host_path: path.display().to_string(),
            status: Status::Saved,
            ..Item::default()
        };
        let inherit = |used: &Use| {
            let (source, target) = (Source::Path(path.clone()), used.target.join(&self.offset));
            let mut used = Use { source, target, ..used.clone() };
            if used.options.excludes.contains(&outer.item.name) {
                used.options.excludes.push(item.name.clone());
            }
            used
        };
        let uses = outer.uses.iter().map(inherit).collect();
        let mut volume = Volume { item, uses, ..Volume::default() };
        if self.is_virtual {
            volume.leave_out(Status::Skipped, SYSTEM_PATH);
        }
        volume
    }
}
