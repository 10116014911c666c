//! Passes the members that isolated networks have on other nodes to the network subsystem.

use stead_sys::error;

use super::context::ClientContext;
use super::upstream::retry_after;

/// Runs a blocking query from the moment that the network subsystem is open.
#[expect(clippy::infinite_loop, reason = "the caller cancels it when the client stops")]
pub(crate) async fn follow_remote_members(client: &ClientContext) {
    let Some(network) = client.networks.once_open().await else { return };
    let id = client.node.borrow().id.clone();
    let (mut known, mut failures) = (None, 0);
    loop {
        let fetched = client.upstream.network_members(&id, known.clone()).await;
        let applied = fetched.map_err(|error| error::chain(&error)).and_then(|members| {
            if known.as_ref() != Some(&members) {
                network
                    .set_remote_members(members.clone())
                    .map_err(|error| error::chain(&error))?;
            }
            Ok(members)
        });
        match applied {
            Ok(members) => (known, failures) = (Some(members), 0),
            Err(error) => {
                tracing::debug!(%error, "failed to update the network members on other nodes");
                failures += 1;
                tokio::time::sleep(retry_after(failures)).await;
            }
        }
    }
}
