//! Finds the groups of an app that clients can reach, and the allocations that may have served them.
//!
//! A rollback must not take back a write that a working version has acknowledged. The answers follow
//! from definitions and states, and never from traffic. In doubt, a group counts as reachable and an
//! allocation as working.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use stead_model::allocation::TaskPhase;
use stead_model::endpoint::Endpoint;
use stead_model::project::{self, Completion};
use stead_model::task_network::TaskNetwork;
use stead_model::{
    Allocation, CheckStatus, ClientStatus, Job, Task, TaskGroup, fault, fixed_address, port_binding,
};

use crate::ports;

/// Parts of a task's `config` that bring clients in without a port: tunnels, and the labels of proxies.
const TUNNELS: [&str; 12] = [
    "/dev/net/tun",
    "caddy.reverse_proxy",
    "cloudflared",
    "frpc",
    "net_admin",
    "newt",
    "ngrok",
    "playit",
    "rathole",
    "tailscale",
    "traefik.http",
    "twingate",
];

/// The way in which clients reach a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Entrance {
    /// Only through the ingress, which can hold their requests.
    Ingress,
    Direct,
}

fn has_tunnel(task: &Task) -> bool {
    let keys = ["image", "cap_add", "devices", "labels"];
    let text = json!(keys.map(|key| task.config.as_ref()?.get(key))).to_string().to_lowercase();
    TUNNELS.iter().any(|it| text.contains(it))
}

fn entrance(job: &Job, group: &TaskGroup, shared: &BTreeSet<String>) -> Option<Entrance> {
    let networks = || group.tasks.iter().map(|task| group.task_network(task));
    if group.count == 0 || networks().all(|it| it == TaskNetwork::Loopback) {
        return None;
    }
    let services = || group.services.iter().chain(group.tasks.iter().flat_map(|it| &it.services));
    // The names of a job file's groups resolve in its whole namespace.
    let is_named = !project::is_project(job)
        && (services().next().is_some()
            || group.networks.iter().any(|it| it.mode.starts_with("cni/"))
            || group.tasks.iter().any(|it| fixed_address::aliases(it).next().is_some()));
    if is_named
        || networks().any(|it| it == TaskNetwork::Host)
        || ports::of(group).any(|it| !port_binding::is_route(&it.label))
        || project::networks(job, group).iter().any(|it| shared.contains(it))
        || Endpoint::of(group).networks.values().any(|it| it.lan.is_some())
        || group.tasks.iter().any(has_tunnel)
    {
        return Some(Entrance::Direct);
    }
    let is_routed = ports::of(group).next().is_some() || services().any(|it| !it.tags.is_empty());
    is_routed.then_some(Entrance::Ingress)
}

/// Returns the groups of `job` that clients can reach. `all` are the jobs of the cluster.
pub fn entrances<'a>(job: &Job, all: impl Iterator<Item = &'a Job>) -> BTreeMap<String, Entrance> {
    let others = all
        .filter(|it| it.namespace == job.namespace && it.id != job.id && !project::is_one_off(it));
    let shared: BTreeSet<String> = others
        .flat_map(|other| other.task_groups.iter().flat_map(|it| project::networks(other, it)))
        .collect();
    let groups = job.task_groups.iter();
    groups.filter_map(|it| Some((it.name.clone(), entrance(job, it, &shared)?))).collect()
}

/// Whether a task of an allocation has started, and has not failed itself. Ignores the `own_databases`.
pub fn may_have_served(alloc: &Allocation, own_databases: &BTreeSet<(String, String)>) -> bool {
    let Some(group) = alloc.group().filter(|_| alloc.client_status != ClientStatus::Lost) else {
        return true;
    };
    let is_server = |task: &&Task| {
        task.lifecycle.as_ref().is_none_or(|it| it.sidecar)
            && project::completion(group, task) != Some(Completion::Required)
            && !own_databases.contains(&(group.name.clone(), task.name.clone()))
    };
    let servers: Vec<&Task> = group.tasks.iter().filter(is_server).collect();
    // The checks of a slow start pass only after the deployment has given up.
    let has_recovered = !alloc.services.is_empty()
        && alloc.services.iter().all(|it| it.status == CheckStatus::Success);
    let is_unhealthy = alloc.deployment_status.as_ref().is_some_and(|it| it.healthy == Some(false))
        && !has_recovered;
    // With several tasks, the verdict on the allocation does not name the one that has failed.
    if servers.len() == 1 && (is_unhealthy || alloc.client_status == ClientStatus::Failed) {
        return false;
    }
    servers.iter().filter_map(|it| alloc.task_states.get(&it.name)).any(|task| {
        let is_crashing = fault::keeps_crashing(task.restarts, fault::STEADY_TIME, false)
            || (task.restarts > 0 && task.state == TaskPhase::Pending);
        !task.started_at.is_never() && !task.failed && !is_crashing
    })
}
