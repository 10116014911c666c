//! Server configuration.

use std::path::PathBuf;

use stead_model::Nanos;
use stead_model::task::WorkloadIdentity;
use stead_scheduler::Config as SchedulerConfig;

use super::leader::gc::Thresholds;
use super::leader::heartbeat::HeartbeatConfig;
use crate::secrets::{KeyEncryptionKey, Keyring};

/// Settings of a server.
#[derive(Debug, Clone)]
pub struct ServerConfig {
    /// Number of scheduler workers. May exceed the core count, because workers mostly wait for the
    /// disk.
    pub workers: usize,
    /// Heartbeat timing.
    pub pace: HeartbeatConfig,
    /// Retention of terminal objects.
    pub keep: Thresholds,
    /// Maximum number of nodes. Bounds the registrations that a holder of a client certificate can
    /// create.
    pub most_nodes: usize,
    /// Garbage collection interval.
    pub collect_every: Nanos,
    /// The keyring. The default uses an in-memory key, so variables do not survive a restart.
    pub keyring: Keyring,
    /// Root key rotation interval. Zero disables rotation.
    pub rotate_every: Nanos,
    /// Initial scheduler configuration of a cluster that this server bootstraps, if not the
    /// default.
    pub scheduler: Option<SchedulerConfig>,
    /// Number of versions retained per job while this server is the leader.
    pub tracked_versions: usize,
    /// Directory for temporary files.
    pub directory: PathBuf,
    /// Identity for Consul of the tasks that define none.
    pub consul_task_identity: Option<WorkloadIdentity>,
    /// Identity for Consul of the services that define none.
    pub consul_service_identity: Option<WorkloadIdentity>,
    /// Issuer URL of workload identity tokens.
    pub issuer: Option<String>,
    /// Whether ACLs are enabled. Without them a job's templates may read every variable, as its
    /// submitter can.
    pub has_acl: bool,
    /// Path of the file that lets an operator repeat the ACL bootstrap.
    pub acl_reset_file: Option<PathBuf>,
    /// Whether the safe defaults apply, or the more permissive ones of 0.1.0.
    pub safe_defaults: bool,
    /// Defaults for the `vault` blocks of jobs.
    pub vault: stead_model::vault::ServerSettings,
}

impl Default for ServerConfig {
    fn default() -> Self {
        Self {
            workers: 32,
            pace: HeartbeatConfig::default(),
            keep: Thresholds::default(),
            most_nodes: 10_000,
            collect_every: Nanos::from_secs(300),
            keyring: Keyring::new(KeyEncryptionKey::in_memory()),
            rotate_every: Nanos::from_secs(30 * 24 * 3600),
            scheduler: None,
            tracked_versions: stead_state::version_limit::VersionLimit::DEFAULT,
            directory: std::env::temp_dir(),
            consul_task_identity: None,
            consul_service_identity: None,
            issuer: None,
            has_acl: true,
            acl_reset_file: None,
            safe_defaults: true,
            vault: stead_model::vault::ServerSettings::default(),
        }
    }
}
