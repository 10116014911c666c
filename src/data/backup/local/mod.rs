//! A node's work on the data of its volumes, apart from the repository.
//!
//! - [`uses`], [`inventory`] and `nested` decide which data a backup holds.
//! - [`copier`] is the child process that copies it, with `mirror` and `entries`.
//! - [`freezer`] pauses tasks, and [`fs_snapshot`] takes snapshots of file systems, with `kernel`.
//! - [`paths`] resolves the paths of volumes, and selects the directory for their copies.
//! - `patch` replaces only some entries of a volume.
//! - [`vacate`] moves the content of a path to the trash.

mod added;
#[doc(hidden)]
pub mod contents;
pub mod copier;
pub(crate) mod databases;
pub mod directories;
pub(crate) mod entries;
pub mod freezer;
pub mod fs_snapshot;
pub mod inventory;
pub(crate) mod kernel;
pub mod links;
pub(crate) mod mirror;
pub(crate) mod nested;
pub(crate) mod patch;
pub mod paths;

pub mod space;
pub mod uses;
pub mod vacate;

pub use crate::compat::subset;

/// Returns the relative paths of the outermost mounts and subvolumes below `root`. Blocks.
#[doc(hidden)]
pub fn nested_paths(root: &std::path::Path) -> std::io::Result<Vec<std::path::PathBuf>> {
    Ok(nested::find(root, &[])?.into_iter().map(|it| it.offset.into()).collect())
}
