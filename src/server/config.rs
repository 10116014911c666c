//! ◇ A server's settings.

use std::path::PathBuf;

use stead_model::Nanos;
use stead_scheduler::Config as SchedulerConfig;

use super::leader::gc::Thresholds;
use super::leader::heartbeat::Pace;
use crate::secrets::{KeyEncryptionKey, Keyring};

/// A server's settings.
#[derive(Debug, Clone)]
pub struct ServerConfig {
    /// How many evaluations are worked on at once. They wait for the disk most of the time, so more than the cores.
    pub workers: usize,
    /// How often nodes must be heard of.
    pub pace: Pace,
    /// For how long things that are over are kept.
    pub keep: Thresholds,
    /// Nodes beyond so many are refused: whoever has a client's certificate may say that it is another one, again and again.
    pub most_nodes: usize,
    /// How often the server looks for what is over.
    pub collect_every: Nanos,
    /// What variables are sealed with. By default a new one that ends with this process, and so do the variables.
    pub keyring: Keyring,
    /// For how long a root key is active before another takes over; for ever when zero.
    pub rotate_every: Nanos,
    /// The scheduler's settings in a cluster that this server founds, where they are not the usual ones.
    pub scheduler: Option<SchedulerConfig>,
    /// Where the server may keep something for a moment.
    pub directory: PathBuf,
    /// The URL by which others know these servers; tokens name it.
    pub issuer: Option<String>,
    /// Whether there is access control. Without, a job's templates may read every variable, as whoever registers it may.
    pub has_acl: bool,
    /// The file that allows an operator to make a first token again, if there is one.
    pub acl_reset_file: Option<PathBuf>,
}

impl Default for ServerConfig {
    fn default() -> Self {
        Self {
            workers: 32,
            pace: Pace::default(),
            keep: Thresholds::default(),
            most_nodes: 10_000,
            collect_every: Nanos::from_secs(300),
            keyring: Keyring::new(KeyEncryptionKey::in_memory()),
            rotate_every: Nanos::from_secs(30 * 24 * 3600),
            scheduler: None,
            directory: std::env::temp_dir(),
            issuer: None,
            has_acl: true,
            acl_reset_file: None,
        }
    }
}
