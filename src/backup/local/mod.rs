//! A node's work on the data of its volumes, apart from the repository.
//!
//! - [`uses`], [`inventory`] and `nested` decide which data a backup holds.
//! - [`copier`] is the child process that copies it, with `mirror` and `entries`.
//! - [`freezer`] pauses tasks.
//! - [`paths`] resolves the paths of volumes, and selects the directory for their copies.
//! - [`vacate`] moves the content of a path to the trash.

pub mod copier;
mod entries;
pub mod freezer;
pub mod inventory;
mod mirror;
pub(crate) mod nested;
pub mod paths;
pub mod uses;
pub mod vacate;
