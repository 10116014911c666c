//! Backups in restic's repository format.

pub mod history;
pub mod manifest;
pub mod retention;
pub mod schedule;
pub mod selection;
pub mod settings;
pub mod target;
