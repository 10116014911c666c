//! The end of `setup -join` on a host with a node: waits until the leader accepts the node.

use std::path::Path;
use std::time::Duration;

use stead_api_client::v1;

use crate::client::{Client, ClientError};
use crate::exit::Failure;
use crate::output::note;

const READY_TIMEOUT: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until the node of the agent with the admin socket `socket` is ready.
pub fn await_node(socket: &Path) -> Result<(), Failure> {
    let mut reason = "the agent does not respond".to_owned();
    let ready = crate::runtime()?.block_on(Box::pin(async {
        let client = super::connect(socket);
        tokio::time::timeout(READY_TIMEOUT, poll(&client, &mut reason)).await
    }));
    ready.map_err(|_| {
        Failure::new(format!("stead is installed, but its node is not ready: {reason}")).hint(
            "see the agent's log with `journalctl -u stead -e`; then repeat this command with a \
             new token, which also readmits a removed node",
        )
    })
}

/// Returns once the node is ready, and until then keeps the cause in `reason`.
async fn poll(client: &Client, reason: &mut String) {
    loop {
        *reason = match v1::node_refusal().send(client).await {
            Ok(None) => return,
            Ok(Some(refusal)) => refusal,
            // The service of a package may run an earlier release.
            Err(ClientError::Status { status: 404, .. }) => {
                return note(
                    "warning: this agent cannot confirm the join; check `stead node status`",
                );
            }
            Err(error) => stead_sys::error::chain(&error),
        };
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
