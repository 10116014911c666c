//! The `vault.*` node attributes, and the node events about an unavailable Vault server.
//!
//! The server is polled only while it is unavailable. Otherwise a task's failed request triggers
//! the next check.

use std::sync::Arc;
use std::time::Duration;

use stead_model::vault::{BACKEND_ATTRIBUTE, PATHS_ATTRIBUTE};
use stead_sys::error;
use stead_sys::tasks::TaskSet;
use stead_vault::Health;

use super::Remote;
use crate::config::ClientConfig;
use crate::context::ClientContext;

/// Minimum time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Reported by the built-in store, and until a server has responded. It satisfies the constraint
/// that Nomad adds to jobs, so that an outage does not prevent placements.
const ASSUMED_VERSION: &str = "1.0.0";

/// Returns the attributes that a node starts with.
pub(crate) fn attributes(config: &ClientConfig) -> Vec<(&'static str, String)> {
    let is_external = config.vault.is_some();
    let mut all = vec![
        (BACKEND_ATTRIBUTE, if is_external { "external" } else { "builtin" }.to_owned()),
        ("vault.accessible", (!is_external).to_string()),
        ("vault.version", ASSUMED_VERSION.to_owned()),
        ("plugins.secrets.vault.version", ASSUMED_VERSION.to_owned()),
    ];
    let paths = config.meta.get(PATHS_ATTRIBUTE).filter(|_| is_external);
    all.extend(paths.map(|paths| (PATHS_ATTRIBUTE, paths.clone())));
    all
}

/// Starts the monitor, if the node has a Vault server.
pub(crate) fn spawn(client: &Arc<ClientContext>, tasks: &TaskSet) {
    let Some(remote) = client.vault.remote.clone() else { return };
    let (client, stop) = (Arc::clone(client), tasks.stop_token());
    tasks.spawn("vault", async move {
        stop.run_until_cancelled(monitor(&client, &remote)).await;
    });
}

#[expect(clippy::infinite_loop, reason = "cancelled when the agent stops")]
async fn monitor(client: &ClientContext, remote: &Remote) {
    let (address, mut was_available) = (remote.client.address(), true);
    loop {
        let health = remote.client.health().await;
        let problem = match &health {
            Ok(health) => health.problem().map(str::to_owned),
            Err(error) => Some(error::chain(error)),
        };
        set_attributes(client, health.ok().filter(|_| problem.is_none()));
        match &problem {
            Some(problem) if was_available => client.emit_node_event(&format!(
                "Vault at {address} is unavailable: {problem}; running tasks keep their secrets"
            )),
            None if !was_available => {
                client.emit_node_event(&format!("Vault at {address} is available again"));
            }
            Some(_) | None => {}
        }
        was_available = problem.is_none();
        tokio::time::sleep(CHECK_INTERVAL).await;
        if was_available {
            remote.failed.notified().await;
        }
    }
}

/// `health` is `None` while the server is unavailable.
fn set_attributes(client: &ClientContext, health: Option<Health>) {
    let mut found = vec![("vault.accessible", health.is_some().to_string())];
    if let Some(Health { version, cluster_name, cluster_id, .. }) = health {
        found.push(("vault.version", version));
        found.extend([("vault.cluster_name", cluster_name), ("vault.cluster_id", cluster_id)]);
    }
    client.node_out.send_if_modified(|node| {
        found.retain(|(name, value)| node.attributes.get(*name) != Some(value));
        let has_changed = !found.is_empty();
        for (name, value) in found {
            Arc::make_mut(node).attributes.insert(name.to_owned(), value);
        }
        has_changed
    });
}
