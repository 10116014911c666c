//! Backups, against real S3 and SFTP servers and the real restic.

mod browse;
mod capture;
mod commands;
mod coverage;
mod damage;
mod disks;
mod engine;
mod freezer;
mod further_targets;
mod image_volumes;
mod local_images;
mod lost_server;
mod pins;
mod restores;
mod runs;
mod scenarios;
pub(crate) mod servers;
mod setup;
mod targets;
mod verdicts;
mod volumes;
