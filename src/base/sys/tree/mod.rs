//! Reads and copies directory trees that a task may be changing.
//!
//! - [`Entry`] is a file that is held by its descriptor. Lookups below an entry never follow a
//!   symlink or enter another mount. [`Entry::walk`] visits a whole tree.
//! - [`Attributes`] are the owner, mode, times and extended attributes of an entry.
//! - [`contents`] copies the data of a regular file, and keeps its holes.
//! - [`copy()`] copies a tree once. Backups and moves build their passes from the parts above.
//! - [`trusted`] copies files that only root can write, and is the only part that follows symlinks.

mod attributes;
pub mod contents;
mod copy;
mod entry;
#[cfg(test)]
mod tests;
pub mod trusted;
mod walk;

pub use attributes::{Attributes, XattrPolicy};
pub use copy::{copy, copy_attributes};
pub use entry::{ChangeTime, Entry, Found, InodeId, Shape, hide};
pub use walk::{MAX_DEPTH, Visit, located};
