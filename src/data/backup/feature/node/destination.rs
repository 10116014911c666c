//! Decides where the items of a restore go on this node, and whether they can. Changes nothing.

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use stead_client::volume::local_data::is_slot;
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_sys::error::ErrorKind;
use stead_sys::file_system::{FileSystem, FileSystems};
use stead_sys::sort::Order as _;

use super::journal::Entry;
use super::survey::Survey;
use super::{Local, failed, stage};
use crate::details::{Directory, Link, Place};
use crate::local::directories::DISK_HINT;
use crate::local::links::Resolved;
use crate::local::{inventory, paths};
use crate::manifest::{Item, Kind};

/// The parent of restored dumps, in the data directory.
pub(super) const DUMPS_DIR: &str = "restored-dumps";

/// An item that the leader wants restored.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "released nodes read these fields")]
pub(crate) struct Wanted {
    /// As in the manifest. Without a snapshot, it is restored as an empty directory.
    pub item: Item,
    pub place: Option<Place>,
    /// The directories within the item that its snapshot lacks.
    pub excluded: Vec<Directory>,
    /// The file system that must be mounted.
    pub disk: Option<FileSystem>,
    /// Whether the operator has confirmed that a disk that is not mounted is lost.
    pub without_disk: bool,
    /// The only part of the item to restore.
    pub piece: Option<Piece>,
    /// Whether data that exists stays as it is.
    pub only_if_lost: bool,
    /// The same for each file. Version 0.4.0 ignores it, and counts no files.
    pub only_missing: bool,
    /// The snapshot of the item in its newest backup.
    pub newest: String,
}

/// A file or directory in a volume. Its paths are relative to the volume.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub path: PathBuf,
    pub is_file: bool,
    /// Outermost first.
    pub parents: Vec<Directory>,
    /// Whether the backup has the file as a database with a log.
    #[serde(default)]
    pub has_log: bool,
}

impl Wanted {
    /// Returns the item, reduced to its piece.
    pub(crate) fn data(&self) -> Item {
        let (item, Some(piece)) = (self.item.clone(), &self.piece) else {
            return self.item.clone();
        };
        let join = |base: &str| Path::new(base).join(&piece.path).display().to_string();
        let (name, path, host_path) = (join(&item.name), join(&item.path), join(&item.host_path));
        Item { name, path, host_path, is_file: piece.is_file, ..item }
    }
}

/// The place of one item.
#[derive(Debug)]
pub(super) struct Destination<'a> {
    /// Position of `wanted` in the request.
    pub index: usize,
    pub wanted: &'a Wanted,
    /// The host path of the volume, or the name of a new one.
    pub location: String,
    pub entry: Entry,
}

/// Returns the destinations of the items that need a restore, outermost first, and the missing
/// symlinks of all items. In `all`, a volume precedes the mounts within it. Blocks.
pub(super) fn find<'a>(
    local: &Local<'_>,
    survey: &Survey,
    id: &str,
    all: &'a [Wanted],
    beside: bool,
) -> NodeApiResult<(Vec<Destination<'a>>, Vec<Link>)> {
    let mounts = FileSystems::read().map_err(failed("read the mount table"))?;
    let (mut found, mut links, mut writable) = (Vec::new(), Vec::new(), survey.writable.to_vec());
    for (index, wanted) in all.iter().enumerate() {
        let item = &wanted.item;
        let action = format!("restore {}", item.name);
        let refused = |kind, cause: &str| fail(kind, format!("failed to {action}: {cause}"));
        let (location, mut entry) = match within_outer(&found, item, beside) {
            Some(nested) => nested,
            None if item.kind == Kind::Dump => dump_file(local, id, item),
            None if beside => stage::new_volume(survey, &copy_id(&found, item, id), item)?,
            None if is_slot(item.host_path.as_ref()) => slot(local, item),
            None => stage::in_place(survey, item)?,
        };
        let place = wanted.place.as_ref().filter(|_| item.node_name == local.client.node().name);
        let recorded = place.map(|place| place.links.as_slice()).unwrap_or_default();
        writable.extend(local.client.writers().escaped_by(&entry.path));
        let accepted = place.map(Place::accepted_links).unwrap_or_default();
        let resolved = Resolved::accepting(&entry.path, recorded, accepted, &writable)
            .map_err(failed(&action))?;
        let real = resolved.real.clone();
        if wanted.only_if_lost && !is_lost(&real, item) {
            links.extend(resolved.missing);
            continue;
        }
        if inventory::is_system(&real) || !entry.path.is_absolute() {
            let cause = format!("{} is a system path", real.display());
            return Err(refused(ErrorKind::Invalid, &cause));
        }
        let disk = wanted.disk.as_ref().filter(|_| !wanted.without_disk);
        if let Some(cause) = disk.and_then(|it| resolved.missing_disk(&mounts, it)) {
            return Err(refused(ErrorKind::Conflict, &format!("{cause}; hint: {DISK_HINT}")));
        }
        // The job that wrote the item may be purged, so that the survey does not show it.
        writable.extend((item.readers.len() < item.jobs.len()).then(|| real.clone()));
        let inner = mounts.below(&real).into_iter().map(|it| it.mount_point);
        entry.keep.extend(relative_to(&real, inner));
        entry.aliases = vec![std::mem::replace(&mut entry.path, real)];
        if let Some(volume) = &mut entry.definition {
            volume.node_id = local.client.node().id.clone();
        }
        if let Some(piece) = wanted.piece.as_ref().filter(|_| !beside) {
            let narrowed = narrow(entry, piece);
            entry = narrowed.map_err(|error| refused(ErrorKind::Conflict, &error.to_string()))?;
        }
        entry.keep.sort();
        entry.keep.dedup();
        links.extend(resolved.missing);
        found.push(Destination { index, wanted, location, entry });
    }
    found.order_by(|one, other| one.entry.path.cmp(&other.entry.path));
    // The snapshot of a volume has the symlinks within it.
    links.retain(|link| !found.iter().any(|it| link.path.starts_with(&it.entry.path)));
    Ok((found, links))
}

/// Returns the end of the name of a copy. Two bind mounts can have the same file name.
fn copy_id(found: &[Destination<'_>], item: &Item, id: &str) -> String {
    let stem = |item: &Item| Path::new(&item.name).file_name().map(ToOwned::to_owned);
    match found.iter().filter(|other| stem(&other.wanted.item) == stem(item)).count() {
        0 => id.to_owned(),
        earlier => format!("{}-{id}", earlier + 1),
    }
}

/// Returns the location of a mount within a volume of `found`, which may have another path now.
fn within_outer(found: &[Destination<'_>], item: &Item, beside: bool) -> Option<(String, Entry)> {
    let outer = found.iter().find(|outer| item.offset_in(&outer.wanted.item).is_some())?;
    let offset = Path::new(&item.host_path).strip_prefix(outer.wanted.data().host_path).ok()?;
    let path = outer.entry.path.join(offset);
    let (location, keep) = if beside {
        (Path::new(&outer.location).join(offset), Vec::new())
    } else {
        (path.clone(), item.excluded.clone())
    };
    let entry = Entry { path, keep, is_file: item.is_file, ..Entry::default() };
    Some((location.display().to_string(), entry))
}

/// Reduces the entry of a volume to a piece. Its aliases still keep tasks off the whole volume.
fn narrow(mut volume: Entry, piece: &Piece) -> io::Result<Entry> {
    if !volume.path.is_dir() {
        let text = "the volume does not exist; hint: restore all of it, or use -beside";
        return Err(io::Error::other(text));
    }
    let path = paths::resolve(&volume.path.join(&piece.path), std::slice::from_ref(&volume.path))?;
    if paths::inspect(&path)?.is_some_and(|now| now.is_dir() == piece.is_file) {
        let text = format!("{} has another file type now; hint: rename it", path.display());
        return Err(io::Error::other(text));
    }
    let keep = relative_to(&piece.path, volume.keep.iter().map(PathBuf::from));
    volume.aliases.push(volume.path);
    let (aliases, is_file) = (volume.aliases, piece.is_file);
    Ok(Entry { path, keep, aliases, is_file, is_piece: true, ..Entry::default() })
}

/// Returns the offsets of the paths that are below `base`.
pub(super) fn relative_to(base: &Path, paths: impl Iterator<Item = PathBuf>) -> Vec<String> {
    let offsets =
        paths.filter_map(|path| Some(path.strip_prefix(base).ok()?.display().to_string()));
    offsets.filter(|offset| !offset.is_empty()).collect()
}

/// Returns whether the path of an item is missing, or has lost all of the data in the backup.
fn is_lost(real: &Path, item: &Item) -> bool {
    let is_empty = real.read_dir().is_ok_and(|mut entries| entries.next().is_none());
    real.symlink_metadata().is_err() || (is_empty && item.size_bytes > 0)
}

pub(super) fn dump_file(local: &Local<'_>, id: &str, item: &Item) -> (String, Entry) {
    let dir = local.cx.config.data_dir.join(DUMPS_DIR).join(id);
    let path = dir.join(format!("{}.dump", item.name.replace('/', "_")));
    (path.display().to_string(), Entry { path, is_file: true, ..Entry::default() })
}

/// Returns this node's slot for an item. It keeps no path, so that a rename can replace it.
fn slot(local: &Local<'_>, item: &Item) -> (String, Entry) {
    let path =
        local.client.slots_dir().join(Path::new(&item.host_path).file_name().unwrap_or_default());
    (path.display().to_string(), Entry { path, ..Entry::default() })
}
