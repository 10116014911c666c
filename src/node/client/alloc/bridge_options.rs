//! Applies what an allocation's tasks, rather than its `network` block, ask of the network: the
//! host ports of a mixed group, fixed addresses, aliases and Docker's bridge address.

use std::net::Ipv4Addr;
use std::sync::Arc;

use stead_model::fixed_address::{self, FixedAddresses};
use stead_model::task_network::{Bridging, TaskNetwork};
use stead_model::{Allocation, TaskGroup};
use stead_network::{Network, NetworkError, docker_bridge};
use stead_sys::error;

use super::{mixed, network};
use crate::bridge_subnet::DOCKER_GATEWAY;
use crate::context::ClientContext;
use crate::journal::AllocRow;
use crate::task::env::identity;
use crate::task::interpolate::Interpolator;

/// Prepares the network subsystem for the setup of `alloc`, the allocation of `row` with the ports
/// that it starts with. Returns the allocation to derive the request from.
pub(super) async fn prepare(
    client: &ClientContext,
    row: &AllocRow,
    alloc: Arc<Allocation>,
    interpolator: &Interpolator<'_>,
) -> Result<Arc<Allocation>, String> {
    let Some(group) = row.alloc.group() else { return Ok(alloc) };
    let is_separated = mixed::is_separated(row, interpolator.node);
    let is_shared = group.bridging() == Bridging::Mixed && !is_separated;
    let mut fixed = FixedAddresses::default();
    for (option, text) in fixed_address::written(group) {
        let added = if is_shared {
            Err("it needs the bridge, but without `safe_defaults` this node runs all tasks of the \
                 group in the host's network"
                .to_owned())
        } else {
            fixed.add(option, &interpolator.fill(text))
        };
        added.map_err(|reason| format!("config key `{option}`: {reason}"))?;
    }
    if names_bridge_on_host(group, is_shared) {
        // The tasks may never use the address, so they start without it.
        if let Err(error) = serve_host(client, row.alloc.id.as_str()).await {
            tracing::warn!(alloc = %row.alloc.id, error = %error::chain(&error), "failed to provide Docker's bridge address");
        }
    }
    if fixed.is_empty() && !is_separated {
        return Ok(alloc);
    }
    let subsystem = client.networks.get().await.map_err(|error| error::chain(&error))?;
    let subsystem = subsystem.ok_or("this agent cannot create networks; hint: run it as root")?;
    if !fixed.is_empty() {
        subsystem.fix_addresses(alloc.id.as_str(), fixed).map_err(|error| error::chain(&error))?;
    }
    if !is_separated {
        return Ok(alloc);
    }
    if let Some(part) = mixed::host_part(&alloc) {
        let request =
            network::request(&part, interpolator).map_err(|error| error::chain(&error))?;
        let access = crate::exposure::access(&part, interpolator.node);
        subsystem.setup_with(&request, access).await.map_err(|error| error::chain(&error))?;
    }
    Ok(Arc::new(mixed::bridged_part(&alloc)))
}

/// Whether a task in the host's network, or its group's `network` block, names Docker's bridge
/// address. The alias then applies to all programs on the host, so it is not there by default.
fn names_bridge_on_host(group: &TaskGroup, is_shared: bool) -> bool {
    let names = |json: serde_json::Result<String>| {
        json.is_ok_and(|text| {
            text.contains(DOCKER_GATEWAY) || text.contains(&docker_bridge::ADDRESS.to_string())
        })
    };
    let tasks = group.tasks.iter();
    let mut on_host =
        tasks.filter(|task| is_shared || group.task_network(task) == TaskNetwork::Host);
    on_host.any(|task| {
        names(serde_json::to_string(task)) || names(serde_json::to_string(&group.networks))
    })
}

async fn serve_host(client: &ClientContext, alloc_id: &str) -> Result<(), NetworkError> {
    match client.networks.get().await? {
        Some(subsystem) => subsystem.serve_host(alloc_id).await,
        None => Ok(()),
    }
}

/// Makes the containers' `network_aliases` resolve to the allocation's bridge address, in its whole
/// namespace. Those of a project are announced by its runner.
pub(super) fn add_aliases(client: &ClientContext, alloc: &Allocation, address: Option<Ipv4Addr>) {
    let (Some(resolver), Some(address), Some(job), Some(group)) =
        (&client.resolver, address, &alloc.job, alloc.group())
    else {
        return;
    };
    if stead_model::project::networks(job, group).is_empty() {
        resolver.set_aliases(alloc, aliases(client, alloc).into_iter().map(|name| (name, address)));
    }
}

/// Returns the valid `network_aliases` of the containers on the bridge, after interpolation.
pub(crate) fn aliases(client: &ClientContext, alloc: &Allocation) -> Vec<String> {
    let Some((job, group)) = alloc.job.as_deref().zip(alloc.group()) else { return Vec::new() };
    let bridged = group.tasks.iter().filter(|task| group.task_network(task) == TaskNetwork::Group);
    let written: Vec<&str> = bridged.flat_map(fixed_address::aliases).collect();
    if written.is_empty() {
        return Vec::new();
    }
    let (node, region) = (Arc::clone(&client.node.borrow()), &client.settings.region);
    let interpolator =
        Interpolator { node: &node, region, env: &identity(alloc, job, &node, region) };
    let names = written.into_iter().map(|name| interpolator.fill(name));
    // The driver reports an invalid name.
    names.filter(|name| fixed_address::is_alias(name)).collect()
}

/// Removes the allocation's aliases and all of its networks. Idempotent.
pub(super) async fn tear_down(
    client: &ClientContext,
    subsystem: &Network,
    alloc: &Allocation,
) -> Result<(), NetworkError> {
    if let Some(resolver) = &client.resolver {
        resolver.set_aliases(alloc, std::iter::empty());
        resolver.set_member(alloc.id.as_str(), None);
        resolver.release_peer(alloc.id.as_str()).await;
    }
    client.projects.endpoints.remove(alloc.id.as_str());
    let of_host = match mixed::host_part(alloc) {
        Some(part) => subsystem.teardown(part.id.as_str()).await,
        None => Ok(()),
    };
    subsystem.teardown(alloc.id.as_str()).await.and(of_host)
}
