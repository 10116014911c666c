//! Decides which allocations on the bridges may reach each other. `stead_network` enforces it.
//!
//! Two allocations communicate if they share a network, or if neither is isolated.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use super::task_network::TaskNetwork;
use super::{Allocation, Constraint, Job, Node, NodeId, TaskGroup, port_binding, project};
use crate::job_meta;
pub use crate::job_meta::{INTERNAL_META, ISOLATION_META};

/// Attribute of the nodes that enforce isolation.
pub const ATTRIBUTE: &str = "stead.network.isolation";
/// The fix for a project that [`is_undecided`].
pub const CLOSE_HINT: &str = "add `x-stead-isolate: true` at the top level of the Compose file and \
    run `stead compose up`, which replaces the containers; projects that must reach each other \
    need a shared external network";

/// Returns whether a value of [`ISOLATION_META`] isolates.
pub(crate) fn parse(text: &str) -> job_meta::Parsed<bool> {
    Ok(text == "namespace" || text.parse().map_err(|_| "`true`, `false` or `namespace`")?)
}

/// Checks a value of [`ISOLATION_META`].
pub fn check(value: &str) -> Result<(), String> {
    parse(value).map(drop).map_err(|expected| job_meta::invalid(ISOLATION_META, expected))
}

/// Whether the job's groups communicate only within their networks.
pub fn is_isolated(job: &Job) -> bool {
    job_meta::isolation(job).value() == Some(true)
}

/// Whether the job is a project from 0.2.0, which stays open until its owner decides.
pub fn is_undecided(job: &Job) -> bool {
    project::is_project(job) && !job_meta::isolation(job).is_set()
}

/// Whether the group has no way out of its networks.
pub fn is_internal(job: &Job, group: &TaskGroup) -> bool {
    is_isolated(job) && job_meta::internal(group).value() == Some(true)
}

/// Returns the constraint that keeps a job off the nodes that would ignore its isolation.
pub fn constraint() -> Constraint {
    let left = format!("${{attr.{ATTRIBUTE}}}");
    Constraint { left, right: "true".to_owned(), operator: "=".to_owned() }
}

/// Gives an `older` definition of a project the isolation of the `current` one, and returns a
/// warning if it lacked that.
pub fn carry_over(current: &Job, older: &mut Job) -> Option<String> {
    let is_opened = project::is_project(older) && is_isolated(current) && !is_isolated(older);
    let value = job_meta::isolation(current).text.filter(|_| is_opened)?;
    older.meta.insert(ISOLATION_META.to_owned(), value.to_owned());
    if !older.constraints.contains(&constraint()) {
        older.constraints.push(constraint());
    }
    for group in &mut older.task_groups {
        if current.group(&group.name).is_some_and(|it| is_internal(current, it)) {
            group.meta.insert(INTERNAL_META.to_owned(), "true".to_owned());
        }
    }
    Some(format!(
        "project {} stays isolated; `stead compose up` with `x-stead-isolate: false` opens it",
        current.id
    ))
}

/// Applies the namespace's [`ISOLATION_META`] to a submitted job, and returns warnings.
pub fn admit(job: &mut Job, of_namespace: Option<&str>) -> Result<Vec<String>, String> {
    job_meta::isolation(job).error().map_or(Ok(()), Err)?;
    if let Some(value) = of_namespace.filter(|value| parse(value) == Ok(true) && !is_isolated(job))
    {
        job.meta.insert(ISOLATION_META.to_owned(), value.to_owned());
    }
    if is_isolated(job) && !job.constraints.contains(&constraint()) {
        job.constraints.push(constraint());
    }
    let mut warnings = Vec::new();
    for group in &job.task_groups {
        let name = &group.name;
        let mut metas = group.tasks.iter().map(|task| &task.meta).chain([&group.meta]);
        if metas.any(|meta| meta.contains_key(ISOLATION_META)) {
            return Err(format!("group \"{name}\": move `{ISOLATION_META}` to the job's `meta`"));
        }
        let is_requested = job_meta::internal(group).text.is_some_and(|value| value != "false");
        if is_requested && !is_internal(job, group) {
            return Err(format!(
                "group \"{name}\": invalid meta `{INTERNAL_META}`: expected `true` or `false`, in \
                 a job with `{ISOLATION_META}`"
            ));
        }
        let is_outside = group.network_mode().starts_with("cni/")
            || group.tasks.iter().any(|task| group.task_network(task) == TaskNetwork::Host);
        if is_outside && is_isolated(job) && !project::is_project(job) {
            warnings.push(format!(
                "group \"{name}\": tasks in the host's network or a CNI network are not isolated; \
                 hint: set `network {{ mode = \"bridge\" }}`"
            ));
        }
    }
    Ok(warnings)
}

/// The networks of an allocation, and its restrictions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Membership {
    /// Names of the networks, each with its namespace.
    pub networks: BTreeSet<String>,
    /// See [`is_isolated`].
    pub is_isolated: bool,
    /// See [`is_internal`].
    pub is_internal: bool,
    /// Host ports that exist only for the ingress, and are closed to other networks.
    pub route_ports: Vec<u16>,
}

impl Membership {
    /// Returns `None` for an allocation that is in no network.
    pub fn of(alloc: &Allocation) -> Option<Self> {
        let (job, group) = alloc.job.as_deref().zip(alloc.group())?;
        let (mut names, is_isolated) = (project::networks(job, group), is_isolated(job));
        if is_isolated && names.is_empty() {
            let id = if job.parent_id.is_empty() { &job.id } else { &job.parent_id };
            names.push(project::default_network(id));
        }
        let mut networks: BTreeSet<String> =
            names.iter().map(|name| format!("{}/{name}", alloc.namespace)).collect();
        if job_meta::isolation(job).text == Some("namespace") {
            networks.insert(alloc.namespace.clone());
        }
        let hides = is_isolated && project::is_project(job) && group.network_mode() == "bridge";
        let ports = alloc.allocated_resources.shared.ports.iter();
        let routes = ports.filter(|port| hides && port_binding::is_route(&port.label));
        let route_ports = routes.map(|port| port.value).collect();
        let is_internal = is_internal(job, group);
        (!networks.is_empty()).then_some(Self { networks, is_isolated, is_internal, route_ports })
    }
}

/// The allocations of other nodes that one node's rules depend on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RemoteMembers {
    /// Bridge addresses, for each network in which the node has an isolated allocation.
    pub networks: BTreeMap<String, BTreeSet<IpAddr>>,
    /// The [`Membership::route_ports`], on each address of their hosts.
    pub routes: BTreeSet<SocketAddr>,
}

impl RemoteMembers {
    /// Selects from the cluster's live allocations, each with its node.
    pub fn select<'a>(
        own: &NodeId,
        allocs: impl Iterator<Item = (&'a Allocation, &'a Node)>,
    ) -> Self {
        let (mut found, mut wanted) = (Self::default(), BTreeSet::new());
        for (alloc, node) in allocs {
            let Some(member) = Membership::of(alloc) else { continue };
            if node.id == *own {
                wanted.extend(member.networks.into_iter().filter(|_| member.is_isolated));
                continue;
            }
            let hosts = node.node_resources.node_networks.iter().flat_map(|one| &one.addresses);
            let hosts = hosts.filter_map(|one| one.address.parse::<IpAddr>().ok());
            for host in hosts.filter(|host| !host.is_loopback()) {
                found.routes.extend(member.route_ports.iter().map(|it| SocketAddr::new(host, *it)));
            }
            let status = alloc.network_status.iter();
            let addresses = status.flat_map(|status| [&status.address, &status.address_ipv6]);
            for address in addresses.filter_map(|text| text.parse::<IpAddr>().ok()) {
                for network in &member.networks {
                    found.networks.entry(network.clone()).or_default().insert(address);
                }
            }
        }
        found.networks.retain(|name, _| wanted.contains(name));
        found
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn job(of_job: &Value, of_group: &Value) -> Job {
        let job = json!({"ID": "j", "Meta": of_job, "TaskGroups": [{"Meta": of_group}]});
        serde_json::from_value(job).unwrap()
    }

    #[test]
    fn a_job_cannot_leave_the_isolation_of_its_namespace() {
        let mut job = job(&json!({ISOLATION_META: "false"}), &json!({}));
        admit(&mut job, None).unwrap();
        assert!(!is_isolated(&job) && job.constraints.is_empty());
        for _ in 0..2 {
            admit(&mut job, Some("namespace")).unwrap();
            assert!(is_isolated(&job) && job.constraints == [constraint()]);
        }
    }

    #[test]
    fn keys_that_would_not_isolate_are_rejected() {
        for (of_job, of_group) in [
            (json!({ISOLATION_META: "yes"}), json!({})),
            (json!({}), json!({ISOLATION_META: "true"})),
            (json!({}), json!({INTERNAL_META: "true"})),
        ] {
            assert!(admit(&mut job(&of_job, &of_group), None).is_err(), "{of_job} {of_group}");
        }
    }
}
