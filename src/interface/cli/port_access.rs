//! Shows who can reach the ports and routes of a job, or the ports of an allocation.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use stead_api_client::v1;
use stead_model::exposure::Reach;
use stead_model::{Job, Port, TaskGroup, glob};
use stead_routes::settings::{has_ingress_tag, has_traefik_tag};
use stead_view::status::NodeStatus;
use stead_view::{Allocation, Node, maps_ports, published_ports};

use super::client::Client;
use super::output::{row, table};

/// Maximum number of nodes whose settings are read for one job.
const MAX_NODES: usize = 16;
const UNKNOWN: &str = "unknown (the token cannot read nodes)";
const HINT: &str = "hint: to open a port to everyone, set `host_network = \"public\"` in its block";

/// Formats who would reach each port of `job`, given as API JSON, on the nodes that may run it.
/// Returns `None` if it has no ports or no such node.
pub(super) async fn of_job(client: &Client, job: &Value) -> Option<String> {
    Some(access_table(client, job).await?.0)
}

/// Like [`of_job`], but only for a job with a static port that is closed to the internet by default.
pub(super) async fn if_withheld(client: &Client, job: &Value) -> Option<String> {
    let (text, is_withheld) = access_table(client, job).await?;
    is_withheld.then_some(text)
}

async fn access_table(client: &Client, job: &Value) -> Option<(String, bool)> {
    let job = decode_job(job)?;
    if job.task_groups.iter().all(|group| group_ports(group).is_empty()) {
        return None;
    }
    let nodes = candidate_nodes(client, &job).await;
    if nodes.as_ref().is_some_and(Vec::is_empty) {
        return None;
    }
    let mut rows = vec![row(["Group", "Label", "Host Port", "Reachable From"])];
    let mut is_withheld = false;
    for group in &job.task_groups {
        for (port, number) in group_ports(group) {
            let mut found: BTreeMap<(Reach, String), Vec<&str>> = BTreeMap::new();
            for node in nodes.iter().flatten() {
                let (exposure, network) = (node.exposure(), port.host_network.as_str());
                let is_default = matches!(network, "" | "default");
                if is_default || !exposure.addresses(network).is_empty() {
                    let reach = exposure.reach(network, number, maps_ports(group));
                    let text = node.describe_reach(reach, group.network_mode(), Some(group));
                    is_withheld |= is_default
                        && text.starts_with(&reach.to_string())
                        && number.is_some()
                        && matches!(reach, Reach::Private | Reach::Cluster)
                        && exposure.has_public_address();
                    found.entry((reach, text)).or_default().push(&node.name);
                }
            }
            let reach = if nodes.is_some() { describe(&found) } else { UNKNOWN.to_owned() };
            let number = number.map_or_else(|| "dynamic".to_owned(), |number| number.to_string());
            rows.push(vec![group.name.clone(), port.label.clone(), number, reach]);
        }
    }
    let hint = if is_withheld { format!("\n{HINT}") } else { String::new() };
    Some((format!("Port Access:\n{}{hint}", table(&rows)), is_withheld))
}

/// Formats the routes of a registered `job`, given as API JSON. Returns `None` if it has none.
pub(super) async fn routes_of_job(client: &Client, namespace: &str, job: &Value) -> Option<String> {
    let job = decode_job(job)?;
    job.task_groups
        .iter()
        .flat_map(TaskGroup::all_services)
        .find(|service| has_ingress_tag(&service.tags) || has_traefik_tag(&service.tags))?;
    let query = [("namespace", namespace), ("job", job.id.as_str()), ("brief", "true")];
    let report = client.find(v1::ingress().query(&query)).await?;
    let mut found = BTreeSet::new();
    for route in &report.status.routes {
        found.extend(route.urls.iter().map(|url| row([&route.service, url, &report.reach(route)])));
    }
    let mut rows = vec![row(["Service", "URL", "Reachable From"])];
    rows.extend(found);
    (rows.len() > 1).then(|| format!("Routes:\n{}", table(&rows)))
}

/// Formats who reaches each port of `alloc`. `job` is its job as API JSON.
pub(super) async fn of_alloc(client: &Client, alloc: &Allocation, job: &Value) -> Option<String> {
    let ports = published_ports(alloc.allocated_resources.shared.networks.iter());
    if ports.is_empty() {
        return None;
    }
    let job = decode_job(job);
    let group = job.as_ref().and_then(|job| job.group(&alloc.task_group));
    let is_bridged = group.is_some_and(maps_ports);
    let node = client.find(v1::node(&alloc.node_id)).await;
    let mode = alloc.allocated_resources.shared.networks.first().map_or("", |one| &one.mode);
    let mut rows = vec![row(["Label", "Reachable From"])];
    for (port, number) in ports {
        let reach = match &node {
            Some(node) => node.describe_reach(
                node.exposure().reach(&port.host_network, number, is_bridged),
                mode,
                group,
            ),
            None => UNKNOWN.to_owned(),
        };
        rows.push(vec![port.label.clone(), reach]);
    }
    Some(format!("Port Access:\n{}", table(&rows)))
}

fn decode_job(json: &Value) -> Option<Job> {
    // The priority is not used here.
    Some(stead_api::job::Job::decode(json.clone()).ok()?.0.canonical(50))
}

/// Returns the ready nodes in the job's datacenters and pool, or `None` if they cannot be listed.
async fn candidate_nodes(client: &Client, job: &Job) -> Option<Vec<Node>> {
    let mut stubs = client.find(v1::nodes()).await?;
    stubs.retain(|node| {
        let datacenters = &job.datacenters;
        node.status() == NodeStatus::Ready
            && (matches!(job.node_pool.as_str(), "" | "all") || job.node_pool == node.node_pool)
            && (datacenters.is_empty()
                || datacenters.iter().any(|pattern| glob::matches(pattern, &node.datacenter)))
    });
    let mut nodes = Vec::new();
    for stub in stubs.into_iter().take(MAX_NODES) {
        nodes.extend(client.find(v1::node(&stub.id)).await);
    }
    Some(nodes)
}

/// Names the nodes only if they differ, the widest reach first.
fn describe(found: &BTreeMap<(Reach, String), Vec<&str>>) -> String {
    let one = |((_, reach), nodes): (&(Reach, String), &Vec<&str>)| {
        if found.len() == 1 { reach.clone() } else { format!("{reach} on {}", nodes.join(", ")) }
    };
    if found.is_empty() {
        return "nowhere (no node has its host network)".to_owned();
    }
    found.iter().rev().map(one).collect::<Vec<_>>().join("; ")
}

fn group_ports(group: &TaskGroup) -> Vec<(&Port, Option<u16>)> {
    published_ports(
        group.networks.iter().chain(group.tasks.iter().flat_map(|task| &task.resources.networks)),
    )
}
