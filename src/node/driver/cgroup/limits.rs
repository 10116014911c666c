//! Translates a task's resource limits into cgroup control file writes.
//! Pure: no I/O, clock or randomness.

use std::fmt::Display;

use serde::{Deserialize, Serialize};

use crate::context::Resources;

/// cgroup interface version. The hybrid layout counts as v1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Version {
    V1,
    V2,
}

/// A task's limits, from its `resources` block and its driver config.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Limits {
    pub cpu_shares: u64,
    /// CPU quota and period, in microseconds.
    pub cpu_quota: Option<(u64, u64)>,
    pub cores: Option<String>,
    /// Hard limit, in bytes.
    pub memory: Option<u64>,
    /// Soft reservation, in bytes.
    pub reservation: Option<u64>,
    pub pids: Option<u64>,
    /// Limit of memory plus swap, in bytes. `u64::MAX` is unlimited, and `None` allows no swap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_and_swap: Option<u64>,
    /// From 0 to 100. Only cgroup v1 has this setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub swappiness: Option<u64>,
}

impl Limits {
    pub(crate) fn from_resources(resources: &Resources) -> Self {
        Self {
            cpu_shares: resources.cpu_shares,
            cpu_quota: None,
            cores: resources.cores.clone(),
            memory: resources.memory_limit(),
            reservation: resources.memory_reservation(),
            pids: resources.pids_limit,
            ..Self::default()
        }
    }
}

/// A write to one control file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Setting {
    pub controller: &'static str,
    pub file: &'static str,
    pub value: String,
    /// The limit is not enforced without this write. Optional writes use files that some kernels
    /// lack.
    pub required: bool,
}

/// Returns the writes in the order they must be applied.
pub(super) fn settings(version: Version, limits: &Limits) -> Vec<Setting> {
    match version {
        Version::V1 => v1(limits),
        Version::V2 => v2(limits),
    }
}

fn required(controller: &'static str, file: &'static str, value: impl Display) -> Setting {
    Setting { controller, file, value: format!("{value}"), required: true }
}

fn optional(controller: &'static str, file: &'static str, value: impl Display) -> Setting {
    Setting { controller, file, value: format!("{value}"), required: false }
}

fn v1(limits: &Limits) -> Vec<Setting> {
    let mut settings = Vec::new();
    if limits.cpu_shares > 0 {
        settings.push(required("cpu", "cpu.shares", limits.cpu_shares.clamp(2, 262_144)));
    }
    if let Some((quota, period)) = limits.cpu_quota {
        settings.push(required("cpu", "cpu.cfs_period_us", period));
        settings.push(required("cpu", "cpu.cfs_quota_us", quota));
    }
    if let Some(cores) = &limits.cores {
        settings.push(required("cpuset", "cpuset.cpus", cores));
    }
    if let Some(memory) = limits.memory {
        settings.push(required("memory", "memory.limit_in_bytes", memory));
        // Limits memory plus swap. The file is missing if swap accounting is off.
        let total = limits.memory_and_swap.unwrap_or(memory).max(memory);
        let total = i64::try_from(total).unwrap_or(-1);
        settings.push(optional("memory", "memory.memsw.limit_in_bytes", total));
        settings.push(optional("memory", "memory.swappiness", limits.swappiness.unwrap_or(0)));
    }
    if let Some(reservation) = limits.reservation {
        settings.push(optional("memory", "memory.soft_limit_in_bytes", reservation));
    }
    if let Some(pids) = limits.pids {
        settings.push(required("pids", "pids.max", pids));
    }
    settings
}

fn v2(limits: &Limits) -> Vec<Setting> {
    let mut settings = Vec::new();
    if limits.cpu_shares > 0 {
        settings.push(required("cpu", "cpu.weight", weight(limits.cpu_shares)));
    }
    if let Some((quota, period)) = limits.cpu_quota {
        settings.push(required("cpu", "cpu.max", format!("{quota} {period}")));
    }
    if let Some(cores) = &limits.cores {
        settings.push(required("cpuset", "cpuset.cpus", cores));
    }
    if let Some(memory) = limits.memory {
        settings.push(required("memory", "memory.max", memory));
        let swap = match limits.memory_and_swap {
            Some(u64::MAX) => "max".to_owned(),
            total => total.unwrap_or(0).saturating_sub(memory).to_string(),
        };
        settings.push(optional("memory", "memory.swap.max", swap));
    }
    if let Some(reservation) = limits.reservation {
        settings.push(optional("memory", "memory.low", reservation));
    }
    if let Some(pids) = limits.pids {
        settings.push(required("pids", "pids.max", pids));
    }
    settings
}

/// Maps v1 shares (2 to 262144) linearly to a v2 weight (1 to 10000), with the formula of runc and
/// crun.
fn weight(shares: u64) -> u64 {
    1 + ((shares.clamp(2, 262_144) - 2) * 9999) / 262_142
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits() -> Limits {
        Limits {
            cpu_shares: 1000,
            cpu_quota: Some((50_000, 100_000)),
            cores: Some("0-1".into()),
            memory: Some(64 << 20),
            reservation: Some(32 << 20),
            pids: Some(100),
            ..Limits::default()
        }
    }

    fn value(settings: &[Setting], file: &str) -> Option<String> {
        settings.iter().find(|s| s.file == file).map(|s| s.value.clone())
    }

    #[test]
    fn same_limits_apply_on_both_versions() {
        let one = settings(Version::V1, &limits());
        assert_eq!(value(&one, "cpu.shares").as_deref(), Some("1000"));
        assert_eq!(value(&one, "cpu.cfs_quota_us").as_deref(), Some("50000"));
        assert_eq!(value(&one, "memory.limit_in_bytes").as_deref(), Some("67108864"));
        let two = settings(Version::V2, &limits());
        assert_eq!(value(&two, "cpu.weight").as_deref(), Some("39"));
        assert_eq!(value(&two, "cpu.max").as_deref(), Some("50000 100000"));
        assert_eq!(value(&two, "memory.max").as_deref(), Some("67108864"));
        assert_eq!(value(&two, "memory.swap.max").as_deref(), Some("0"));
        assert_eq!(value(&two, "pids.max").as_deref(), Some("100"));
    }

    #[test]
    fn weights_span_their_range() {
        assert_eq!(
            (weight(0), weight(2), weight(262_144), weight(u64::MAX)),
            (1, 1, 10_000, 10_000)
        );
    }

    #[test]
    fn no_limits_write_nothing() {
        assert!(settings(Version::V1, &Limits::default()).is_empty());
        assert!(settings(Version::V2, &Limits::default()).is_empty());
    }
}
