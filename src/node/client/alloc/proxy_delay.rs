//! Gives the proxies that watch the Consul-compatible API time to drop an instance before it stops.
//!
//! Unlike a template, such a proxy does not report when it has switched. The wait is therefore
//! fixed, and is skipped where it would only prolong an outage.

use std::sync::atomic::Ordering;
use std::time::Duration;

use stead_model::consul::{API_PORT_ATTRIBUTE, HealthStatus, Query, Response, ServiceEntry};
use stead_model::{Allocation, Registration};

use crate::context::ClientContext;

/// Traefik applies at most one change in two seconds (`providersThrottleDuration`). Without a
/// default certificate it then generates an RSA key, which takes seconds on a busy host.
const PROXY_DELAY: Duration = Duration::from_secs(5);
/// A node without contact to the servers must not delay the stop of its tasks.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);
/// Port of the service `consul` in a cluster in which no node has the listener.
const CONSUL_SERVER_PORT: u16 = 8300;

/// Waits if the cluster has a listener, and one of the deregistered `services` has a healthy
/// instance at another address. A `shutdown_delay` counts towards the wait.
pub(super) async fn wait(client: &ClientContext, alloc: &Allocation, services: &[Registration]) {
    let may_have_listener = client.node.borrow().attributes.contains_key(API_PORT_ATTRIBUTE)
        || client.has_neighbours.load(Ordering::Relaxed);
    let is_skipped = alloc.desired_transition.no_shutdown_delay == Some(true);
    if services.is_empty() || !may_have_listener || is_skipped || client.consul.is_remote() {
        return;
    }
    let is_needed = async {
        let is_listener = |entry: &ServiceEntry| entry.service.port != CONSUL_SERVER_PORT;
        instances(client, "consul").await.iter().any(is_listener)
            && has_alternative(client, services).await
    };
    if tokio::time::timeout(LOOKUP_TIMEOUT, is_needed).await.unwrap_or_default() {
        tokio::time::sleep(PROXY_DELAY.saturating_sub(shutdown_delay(alloc))).await;
    }
}

/// Returns the time for which every task with a service keeps running after the deregistration.
fn shutdown_delay(alloc: &Allocation) -> Duration {
    let Some(group) = alloc.group() else { return Duration::ZERO };
    let serving =
        group.tasks.iter().filter(|it| !(it.services.is_empty() && group.services.is_empty()));
    let of_tasks = serving.map(|task| task.shutdown_delay).min().unwrap_or_default();
    group.shutdown_delay.unwrap_or_default().to_std().saturating_add(of_tasks.to_std())
}

async fn has_alternative(client: &ClientContext, services: &[Registration]) -> bool {
    for own in services.iter().filter(|service| service.port != 0) {
        let is_alternative = |other: &ServiceEntry| {
            other.service.id != own.id
                && other.status() <= HealthStatus::Warning
                && (other.address(), other.service.port) != (own.address.as_str(), own.port)
        };
        if instances(client, &own.name).await.iter().any(is_alternative) {
            return true;
        }
    }
    false
}

/// Returns the instances of a service, or none if the servers cannot tell.
async fn instances(client: &ClientContext, name: &str) -> Vec<ServiceEntry> {
    let (node, query) = (client.node.borrow().id.clone(), Query::Service(name.to_owned()));
    match client.upstream.consul_read(&node, query.into(), 0).await {
        Ok((_, Response::Service(entries))) => entries,
        Ok(_) | Err(_) => Vec::new(),
    }
}
