//! Replicates the leader's `job_tracked_versions`.

use stead_state::version_limit::VersionLimit;
use stead_sys::tasks::TaskSet;

use super::event_loop::retry;
use crate::Server;
use crate::gate::Gate;

/// Writes this server's setting in the background, if the state has another.
pub(super) fn publish(server: &Server, tasks: &TaskSet) {
    let limit = VersionLimit { versions: server.inner.config.tracked_versions };
    if server.state().tracked_versions() == limit.versions {
        return;
    }
    let (server, stop) = (server.clone(), tasks.stop_token());
    tasks.spawn("version limit", async move {
        if stop.run_until_cancelled(server.wait_until_open(Gate::VERSION_LIMIT)).await.is_none() {
            return;
        }
        let write = || server.put_record(VersionLimit::KEY, &limit, None);
        if let Err(error) = retry(&stop, write).await {
            tracing::warn!(%error, "failed to apply `job_tracked_versions`");
        }
    });
}
