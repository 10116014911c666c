//! Watches a real Consul agent with a blocking query of its node. It reports outages as node
//! events, updates the node's attributes, and wakes the registrar after every change or restart.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use stead_consul::Error;
use stead_model::Index;
use stead_model::consul::Query;
use stead_sys::error::ErrorKind;

use super::{FAST_RETRIES, MIN_QUERY_INTERVAL, Remote, attributes, retry_delay};
use crate::context::ClientContext;

/// Number of consecutive failures that make an outage. One may be a closed idle connection.
const OUTAGE_THRESHOLD: usize = 2;

#[expect(clippy::infinite_loop, reason = "the caller cancels it")]
pub(super) async fn run(client: &ClientContext, remote: &Remote) {
    let (mut after, mut failures) = (0, 0_usize);
    loop {
        match poll(client, remote, after).await {
            Ok(index) => {
                remote.is_down.store(false, Ordering::Relaxed);
                if failures >= OUTAGE_THRESHOLD {
                    let address = remote.client.address();
                    client.emit_node_event(&format!("Consul at {address} is available again"));
                }
                (after, failures) = (index, 0);
                remote.services.wake();
                tokio::time::sleep(MIN_QUERY_INTERVAL).await;
            }
            Err(error) => {
                let is_down = error.kind() == ErrorKind::Unavailable;
                remote.is_down.store(is_down, Ordering::Relaxed);
                (after, failures) = (0, failures.saturating_add(1));
                if failures == OUTAGE_THRESHOLD {
                    let (problem, hint) = remote.client.explain(&error);
                    client.emit_node_event(&format!("{problem}; hint: {hint}"));
                }
                tokio::time::sleep(retry_delay(if is_down { failures } else { FAST_RETRIES }))
                    .await;
            }
        }
    }
}

async fn poll(client: &ClientContext, remote: &Remote, after: Index) -> Result<Index, Error> {
    let info = remote.client.agent_info().await?;
    client.node_out.send_if_modified(|node| {
        let changed = attributes::with_agent(node, &info);
        changed.map(|changed| *node = Arc::new(changed)).is_some()
    });
    let query = Query::Node(info.node_name().to_owned());
    Ok(remote.client.read(&query.into(), after).await?.0)
}
