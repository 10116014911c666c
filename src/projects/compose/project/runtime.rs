//! Health checks, restarts, updates, resources and devices of a service.

use std::time::Duration;

use super::{Text, TextMap};
use crate::Location;

/// `healthcheck`. Unset fields come from the image, or else from Docker's defaults.
#[derive(Debug, Clone, Default)]
pub struct Healthcheck {
    pub location: Location,
    pub test: HealthTest,
    pub interval: Option<Duration>,
    pub timeout: Option<Duration>,
    pub start_period: Option<Duration>,
    pub start_interval: Option<Duration>,
    pub retries: Option<u32>,
}

/// The command of a health check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum HealthTest {
    /// No `test`: the image's check applies.
    #[default]
    Image,
    /// `disable: true` or `NONE`.
    Disabled,
    /// `CMD`: a program and its arguments. Not empty.
    Command(Vec<Text>),
    /// `CMD-SHELL` or a string: a script for `/bin/sh -c`.
    Shell(Text),
}

/// The exits after which a container restarts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RestartCondition {
    #[default]
    No,
    OnFailure,
    Always,
    UnlessStopped,
}

/// `restart` or `deploy.restart_policy`.
#[derive(Debug, Clone, Default)]
pub struct Restart {
    pub location: Location,
    pub condition: RestartCondition,
    pub max_attempts: Option<u32>,
    pub delay: Option<Duration>,
    pub window: Option<Duration>,
}

/// `deploy`, without its resources and restart policy.
#[derive(Debug, Clone, Default)]
pub struct Deploy {
    /// `deploy.replicas` or `scale`.
    pub replicas: Option<u32>,
    /// `replicated`, `global`, `replicated-job` or `global-job`.
    pub mode: Option<Text>,
    /// Traefik reads these instead of the container's labels in Swarm mode.
    pub labels: TextMap,
    pub update_config: Option<UpdateConfig>,
}

/// `deploy.update_config`.
#[derive(Debug, Clone, Default)]
pub struct UpdateConfig {
    pub location: Location,
    pub parallelism: Option<u32>,
    pub delay: Option<Duration>,
    pub monitor: Option<Duration>,
    /// `continue`, `rollback` or `pause`.
    pub failure_action: Option<String>,
    /// `start-first` or `stop-first`.
    pub order: Option<String>,
}

/// Limits and reservations. A value of zero is `None`, as is a limit of -1.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Resources {
    /// `mem_limit` or `limits.memory`.
    pub memory_limit: Option<u64>,
    /// `mem_reservation` or `reservations.memory`.
    pub memory_reservation: Option<u64>,
    /// In cores: `cpus`, `limits.cpus`, or `cpu_quota` divided by `cpu_period`.
    pub cpu_limit: Option<f64>,
    /// In cores: `reservations.cpus`.
    pub cpu_reservation: Option<f64>,
    /// Relative weight; Docker's default is 1024.
    pub cpu_shares: Option<u64>,
    pub cpuset: Option<String>,
    /// `pids_limit` or `limits.pids`.
    pub pids_limit: Option<u64>,
}

/// An entry of `devices`.
#[derive(Debug, Clone, Default)]
pub struct Device {
    pub location: Location,
    /// A path on the host, or a CDI name such as `nvidia.com/gpu=all`.
    pub source: String,
    pub target: String,
    /// Letters of `rwm`.
    pub permissions: String,
}

/// A request for GPUs or similar devices.
#[derive(Debug, Clone, Default)]
pub struct DeviceRequest {
    pub location: Location,
    pub driver: Option<String>,
    /// `None` requests all devices, or those of `device_ids`.
    pub count: Option<u32>,
    pub device_ids: Vec<String>,
    /// Includes `gpu` for an entry of `gpus`.
    pub capabilities: Vec<String>,
}

/// A resource limit; -1 is unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ulimit {
    pub soft: i64,
    pub hard: i64,
}

/// `logging`.
#[derive(Debug, Clone, Default)]
pub struct Logging {
    pub location: Location,
    pub driver: Option<Text>,
    pub options: TextMap,
}
