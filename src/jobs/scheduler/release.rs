//! The releases of stead, and the settings of a job that a node of an earlier one would ignore.
//!
//! Pure: no I/O, clock or randomness.

use std::fmt;

use stead_model::network::NetworkResource;
use stead_model::user_namespace::{Decision, decide};
use stead_model::{Job, Node, TaskGroup, isolation, job_meta, port_binding, standby};

/// A major and a minor version. A patch release adds no feature.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release(u32, u32);

impl Release {
    pub const V0_2: Self = Self(0, 2);
    pub const V0_3: Self = Self(0, 3);
    pub const V0_5: Self = Self(0, 5);

    /// Whether `version` is an earlier release. Each of those reports a valid version.
    pub fn is_after(self, version: &str) -> bool {
        let mut numbers = version.split('.').map_while(|number| number.parse().ok());
        numbers.next().zip(numbers.next()).is_some_and(|(major, minor)| Self(major, minor) < self)
    }

    /// Whether `node` runs an earlier release.
    pub fn is_after_node(self, node: &Node) -> bool {
        node.attributes.get("stead.version").is_some_and(|version| self.is_after(version))
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.0", self.0, self.1)
    }
}

/// Names a setting of `group` that nodes ignore before the returned release.
pub fn required_of_nodes(job: &Job, group: &TaskGroup) -> Option<(Release, &'static str)> {
    let mut ports = group.networks.iter().flat_map(NetworkResource::ports);
    let setting = if isolation::is_isolated(job) {
        "network isolation"
    } else if standby::is_automatic(job) {
        "automatic failover"
    } else if group.tasks.iter().any(|task| decide(job, group, task) == Decision::Required) {
        "user namespaces"
    } else if ports.any(|port| port_binding::address(&port.label).is_some()) {
        "the `host_ip` of a port"
    } else if job_meta::endpoint(group).is_set() {
        "subnets and fixed addresses"
    } else if group.tasks.iter().any(|task| job_meta::hooks(task).is_set()) {
        "lifecycle hooks"
    } else {
        return None;
    };
    Some((Release::V0_3, setting))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_as_numbers() {
        for version in ["0.1.0", "0.2.0", "0.2.17", "0.2.1-rc.1"] {
            assert!(Release::V0_3.is_after(version), "{version}");
        }
        for version in ["0.3.0", "0.3.0-rc.1", "0.10.0", "1.0.0", env!("CARGO_PKG_VERSION"), ""] {
            assert!(!Release::V0_3.is_after(version), "{version}");
        }
    }
}
