//! Finds the reasons why a valid job will not work, for the warnings at submission.
//!
//! A warning about nodes applies only if it holds for every node that the job may use, whether that
//! node is ready or not. Unknown facts, such as the settings of an older node or a value that is
//! interpolated later, produce no warning.
//!
//! - `placement`: requirements that no node meets.
//! - `cni`: networks, addresses and services that cannot work with CNI.
//! - `task`: driver options, template functions and timeouts that fail or that the nodes forbid.
//! - `task_network`: network options of containers that cannot work.
//! - `mounts`: bind sources and devices that do not exist.
//! - `devices`: GPUs and USB devices that are missing or too few.
//! - `references`: Docker's bridge address and unknown attributes in a task's configuration.
//! - `requirements`: the agent settings that stand in for Consul, Vault and Docker.
//! - `consul`: missing keys, invalid queries and names that do not resolve.
//! - `docker_socket`: mounts of Docker's socket on nodes that do not serve it.
//! - `csi`: CSI volumes that are missing or that the group cannot share.
//! - `canary`: canaries that would write the running version's data.
//! - `image_volumes`: data in an image's `VOLUME` that an update would not refresh, or would lack.
//! - `differences`: uses of behavior in which a task differs from Nomad's.
//! - `job_check`: these checks for `stead job check` and `stead import`.
//! - `feature`: the dry run of a job's start, for the same commands.
//! - `host`: looks up resources on this node.
//!
//! The admission code of `stead_api` warns about options without effect.

pub mod canary;
mod cni;
mod consul;
mod csi;
mod devices;
mod differences;
mod docker_socket;
pub mod feature;
pub mod host;
mod image_volumes;
pub mod job_check;
mod mounts;
mod placement;
mod references;
pub(crate) mod requirements;
mod task;
mod task_network;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use stead_http::preflight::{HostCheck, HostResource, Preflight};
use stead_model::consul::variable_key;
use stead_model::{Job, Node, Task, TaskGroup};
use stead_state::State;

pub use self::task::start_errors;

/// A cluster with more nodes than this is not checked against them.
const MAX_NODES: usize = 256;
/// Maximum number of warnings per job.
const MAX_WARNINGS: usize = 50;

/// The facts about a cluster that the checks use.
struct Cluster<'a> {
    nodes: Vec<&'a Arc<Node>>,
    /// Whether the built-in store has a Consul key.
    has_key: &'a dyn Fn(&str) -> bool,
    has_service: &'a dyn Fn(&str) -> bool,
}

/// A task with its surroundings.
#[derive(Clone, Copy)]
struct Subject<'a> {
    job: &'a Job,
    group: &'a TaskGroup,
    task: &'a Task,
    /// The nodes that the group may use. Empty if they are unknown.
    nodes: &'a [&'a Arc<Node>],
}

impl Subject<'_> {
    /// Returns whether the nodes are known and `holds` is true for all of them.
    fn on_all_nodes(&self, holds: impl Fn(&Node) -> bool) -> bool {
        !self.nodes.is_empty() && self.nodes.iter().all(|node| holds(node))
    }

    /// Builds a check that returns `warning` if all nodes lack `resource`.
    fn host_check(&self, resource: HostResource, warning: String) -> HostCheck {
        HostCheck { nodes: self.nodes.iter().copied().cloned().collect(), resource, warning }
    }
}

/// Checks `job`. Without `state`, only the checks that need no cluster run.
pub fn check(job: &Job, state: Option<&State>) -> Preflight {
    let mut nodes: Vec<&Arc<Node>> =
        state.into_iter().flat_map(State::nodes).take(MAX_NODES + 1).collect();
    if nodes.len() > MAX_NODES {
        nodes.clear();
    }
    let has_key =
        |key: &str| state.is_none_or(|state| state.variable(&variable_key(key)).is_some());
    let has_service =
        |name: &str| state.is_none_or(|state| state.services().any(|(key, _)| &*key.name == name));
    let mut found = check_in(job, &Cluster { nodes, has_key: &has_key, has_service: &has_service });
    found.warnings.extend(canary::warnings(job));
    found.warnings.extend(state.into_iter().flat_map(|it| image_volumes::warnings(job, it)));
    found.warnings.extend(csi::warnings(job, state));
    found.warnings.extend(stead_backup::options::check(job));
    found.warnings.dedup();
    found.warnings.truncate(MAX_WARNINGS);
    found
}

fn check_in(job: &Job, cluster: &Cluster<'_>) -> Preflight {
    let mut found = Preflight::default();
    let usable = placement::usable_nodes(job, &cluster.nodes, &mut found.warnings);
    for (group, nodes) in job.task_groups.iter().zip(&usable) {
        task_network::check_group(group, nodes, &mut found.warnings);
        for task in group.tasks.iter().filter(|task| !task.is_built_in()) {
            let subject = Subject { job, group, task, nodes };
            task::check(subject, &mut found.warnings);
            differences::check(task, &mut found.warnings);
            task_network::check_task(subject, &mut found.warnings);
            mounts::check(subject, &mut found);
            devices::check(subject, &mut found);
            references::check(subject, &mut found);
            consul::check(subject, cluster, &mut found.warnings);
            docker_socket::check(subject, &mut found);
        }
        if found.warnings.len() >= MAX_WARNINGS {
            break;
        }
    }
    let mut seen = BTreeSet::new();
    found.warnings.retain(|warning| seen.insert(warning.clone()));
    found.warnings.truncate(MAX_WARNINGS);
    found.host_checks.retain(|check| !check.nodes.is_empty() && seen.insert(check.warning.clone()));
    found
}
