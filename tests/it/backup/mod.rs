//! Backups, against real S3 and SFTP servers and the real restic.

mod engine;
mod commands;
mod runs;
pub(crate) mod servers;
mod targets;
