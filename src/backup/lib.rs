//! Backups in restic's repository format.

pub mod manifest;
pub mod target;
