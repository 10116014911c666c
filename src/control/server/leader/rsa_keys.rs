//! The leader's loop for stored RSA keys. It deletes those of removed root keys and, if there are
//! other servers, generates missing ones so that followers can publish them.

use stead_model::Nanos;
use stead_state::{Table, Topic};
use stead_sys::tasks::CancellationToken;

use super::event_loop::{sleep_until, steady_now};
use crate::{Server, ServerError};

/// Delay after a failure.
const RETRY_INTERVAL: Nanos = Nanos::from_secs(60);

/// Reconciles after each change to the root keys, their RSA keys or the membership.
pub(super) async fn run(server: Server, stop: CancellationToken) {
    let topics = [Topic::Table(Table::RootKeys), Topic::Table(Table::Salts)];
    let changes = server.watch().wait_for(&topics);
    let mut members = server.raft().follow_members();
    while let Some(result) = stop.run_until_cancelled(reconcile(&server)).await {
        let retry_at = result.err().map(|error| {
            tracing::warn!(%error, "failed to update the RSA signing keys");
            steady_now().plus(RETRY_INTERVAL)
        });
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Both are cancel-safe: each retains a change until it is polled.
            () = changes.changed() => {}
            Ok(()) = members.changed() => {}
            () = sleep_until(retry_at) => {}
        }
    }
}

async fn reconcile(server: &Server) -> Result<(), ServerError> {
    server.delete_orphaned_rsa_keys().await?;
    if server.raft().has_other(|_| true) {
        server.generate_missing_rsa_keys().await?;
    }
    Ok(())
}
