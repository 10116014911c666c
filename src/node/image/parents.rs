//! Restores the owner and mode of directories that a layer uses without listing them.
//!
//! overlayfs takes a directory's attributes from the topmost layer that has it. A layer with the
//! entry `tmp/x` but none for `tmp` would therefore reset `/tmp` to mode 755. Layers are shared
//! between images, so they cannot store what lies below them. An affected image instead gets one
//! more layer on top, which contains only those directories.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use stead_sys::sort::Order as _;
use stead_sys::user_namespace::overlay_opaque_xattr;

/// Maximum number of directories that are restored per image. Others keep the defaults.
pub(crate) const MAX_IMPLICIT_DIRS: usize = 4096;
/// Maximum depth of a restored directory.
pub(crate) const MAX_IMPLICIT_DEPTH: usize = 16;
/// Mode of a directory that no layer lists. It belongs to root.
const DEFAULT_MODE: u32 = 0o755;

/// An unpacked layer.
#[derive(Debug)]
pub(crate) struct LayerDirs {
    pub(crate) root: PathBuf,
    /// Directories that were created only as parents of entries, relative to `root`.
    pub(crate) implicit: BTreeSet<PathBuf>,
}

/// Directories to create, by relative path, with the attributes to copy. The root is included.
pub(crate) type Plan = BTreeMap<PathBuf, Metadata>;

/// Returns the directories of the additional layer. Empty if the image needs none. `layers` is base
/// layer first. Blocking.
pub(crate) fn plan(layers: &[LayerDirs]) -> Plan {
    let mut plan = Plan::new();
    let candidates: BTreeSet<&PathBuf> =
        layers.iter().skip(1).flat_map(|layer| &layer.implicit).collect();
    let mut candidates: Vec<&PathBuf> = candidates.into_iter().collect();
    candidates.order_by_key(|path| path.components().count());
    for path in candidates.into_iter().take(MAX_IMPLICIT_DIRS) {
        let Some(Found { attributes, is_inherited: true }) = find(layers, path) else { continue };
        if (attributes.mode() & 0o7777, attributes.uid(), attributes.gid()) == (DEFAULT_MODE, 0, 0)
        {
            continue;
        }
        plan.insert(path.clone(), attributes);
        for parent in path.ancestors().skip(1) {
            if !plan.contains_key(parent) {
                plan.extend(find(layers, parent).map(|it| (parent.to_owned(), it.attributes)));
            }
        }
    }
    plan
}

/// Creates the directories of `plan` in the empty directory `root`. Blocking.
pub(crate) fn create(plan: &Plan, root: &Path) -> io::Result<()> {
    for path in plan.keys() {
        fs::create_dir_all(root.join(path))?;
    }
    for (path, attributes) in plan {
        let path = root.join(path);
        chown(&path, Some(attributes.uid()), Some(attributes.gid()))?;
        fs::set_permissions(&path, Permissions::from_mode(attributes.mode() & 0o7777))?;
        File::open(&path)?.set_modified(attributes.modified()?)?;
    }
    Ok(())
}

/// A directory of the merged image.
struct Found {
    attributes: Metadata,
    /// Whether the attributes come from below the topmost layer that has the directory.
    is_inherited: bool,
}

/// Returns the attributes that the topmost listing of the directory `path` gives it, or `None` if
/// the merged image has no such directory.
fn find(layers: &[LayerDirs], path: &Path) -> Option<Found> {
    let mut unlisted = None;
    for layer in layers.iter().rev() {
        let (attributes, hides_lower) = lookup(&layer.root, path);
        match attributes {
            Some(attributes) if !layer.implicit.contains(path) => {
                return Some(Found { attributes, is_inherited: unlisted.is_some() });
            }
            attributes => unlisted = unlisted.or(attributes),
        }
        if hides_lower {
            break;
        }
    }
    unlisted.map(|attributes| Found { attributes, is_inherited: false })
}

/// Looks up a directory in one layer without following symlinks. Also returns whether the layer
/// hides that path in lower layers.
fn lookup(root: &Path, path: &Path) -> (Option<Metadata>, bool) {
    let (mut current, mut hides_lower) = (root.to_owned(), false);
    let mut attributes = fs::symlink_metadata(root).ok();
    for (depth, part) in path.components().enumerate() {
        // overlayfs ignores the marker on a layer's root.
        hides_lower |= depth > 0
            && xattr::get(&current, overlay_opaque_xattr()).is_ok_and(|value| value.is_some());
        current.push(part);
        match fs::symlink_metadata(&current) {
            Ok(found) if found.is_dir() => attributes = Some(found),
            // A whiteout, or a file in the directory's place.
            Ok(_) => return (None, true),
            Err(_) => return (None, hides_lower),
        }
    }
    (attributes, hides_lower)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a layer from directories with their modes. `None` marks an implicit directory.
    fn layer(root: PathBuf, dirs: &[(&str, Option<u32>)]) -> LayerDirs {
        fs::create_dir(&root).unwrap();
        for (path, mode) in dirs {
            fs::create_dir(root.join(path)).unwrap();
            let mode = Permissions::from_mode(mode.unwrap_or(DEFAULT_MODE));
            fs::set_permissions(root.join(path), mode).unwrap();
        }
        let implicit = dirs.iter().filter(|(_, mode)| mode.is_none());
        LayerDirs { root, implicit: implicit.map(|(path, _)| PathBuf::from(path)).collect() }
    }

    #[test]
    fn unlisted_directories_inherit_unless_replaced_or_listed_again() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name| dir.path().join(name);
        let (sticky, private) = (Some(0o1777), Some(0o750));
        let base = [("var", private), ("var/tmp", sticky), ("gone", sticky), ("again", sticky)];
        let middle = [("var", None), ("var/tmp", None), ("again", None)];
        let top = [("gone", None), ("again", Some(0o700)), ("new", None)];
        let layers = [layer(at("0"), &base), layer(at("1"), &middle), layer(at("2"), &top)];
        fs::write(at("1/gone"), "").unwrap();
        let planned = plan(&layers);
        assert_eq!(planned.keys().collect::<Vec<_>>(), ["", "var", "var/tmp"].map(Path::new));
        fs::create_dir(at("top")).unwrap();
        create(&planned, &at("top")).unwrap();
        let mode = |path| fs::metadata(at(path)).unwrap().mode() & 0o7777;
        assert_eq!((mode("top/var"), mode("top/var/tmp")), (0o750, 0o1777));
        assert!(plan(&layers[..1]).is_empty());
    }
}
