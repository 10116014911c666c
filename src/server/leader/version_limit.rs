//! Replicates the leader's `job_tracked_versions`.

use stead_state::version_limit::VersionLimit;
use stead_sys::tasks::TaskSet;

use super::event_loop::retry;
use crate::Server;

/// Writes this server's setting in the background, if the state has another.
pub(super) fn publish(server: &Server, tasks: &TaskSet) {
    let limit = VersionLimit { versions: server.inner.config.tracked_versions };
    if server.state().tracked_versions() == limit.versions {
        return;
    }
    // Such a server ignores the record, so its state would diverge.
    let has_old_server =
        server.raft().members().iter().any(|status| status.member.version.starts_with("0.1."));
    if has_old_server && server.raft().members().len() > 1 {
        tracing::warn!(
            "`job_tracked_versions` has no effect while a server runs stead 0.1.0; hint: restart \
             the leader after upgrading all servers"
        );
        return;
    }
    let (server, stop) = (server.clone(), tasks.stop_token());
    tasks.spawn("version limit", async move {
        let write = || server.put_record(VersionLimit::KEY, &limit, None);
        if let Err(error) = retry(&stop, write).await {
            tracing::warn!(%error, "failed to apply `job_tracked_versions`");
        }
    });
}
