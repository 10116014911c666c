//! Notes about the volumes on hosts that leave the cluster.

use stead_api_client::v1;
use stead_model::node_data::NodeData;

use crate::client::Client;
use crate::output;

/// The flag of the commands that remove a node or a server
#[derive(Debug, clap::Args)]
pub(crate) struct LeaveVolumes {
    /// Proceed although the host has volumes; they stay on its disk, and their jobs wait
    #[arg(long)]
    leave_volumes: bool,
}

impl LeaveVolumes {
    pub(crate) fn param(&self) -> (&'static str, &'static str) {
        ("leave_volumes", if self.leave_volumes { "true" } else { "false" })
    }
}

/// Returns the nodes with volumes, or none if the agent is older or denies the request.
pub(crate) async fn list(client: &Client) -> Vec<NodeData> {
    client.find(v1::node_data()).await.unwrap_or_default()
}

/// Returns the nodes with volumes whose agents are non-voting servers.
pub(crate) async fn on_non_voters(client: &Client) -> Vec<NodeData> {
    let mut all = list(client).await;
    if all.is_empty() {
        return all;
    }
    let raft = client.find(v1::raft()).await.unwrap_or_default();
    all.retain(|data| {
        let is_own = |peer: &str| peer.rsplit_once('.').is_some_and(|it| it.0 == data.node_name);
        let own: Vec<_> = raft.servers.iter().filter(|peer| is_own(&peer.node)).collect();
        !own.is_empty() && own.iter().all(|peer| !peer.voter)
    });
    all
}

/// Warns about the servers that were removed since [`on_non_voters`] returned `before`.
pub(crate) async fn warn_if_left(client: &Client, before: &[NodeData]) {
    if before.is_empty() {
        return;
    }
    let now = on_non_voters(client).await;
    for data in before.iter().filter(|data| now.iter().all(|it| it.node_id != data.node_id)) {
        output::note(format!(
            "warning: {}\nhint: to use or move them, stop the service on that host, and join it as a client \
             with `stead setup -join`",
            data.summary()
        ));
    }
}

/// Lists the volumes whose data a snapshot lacks.
pub(crate) async fn note_snapshot(client: &Client) {
    let lines: Vec<String> = list(client).await.iter().map(NodeData::summary).collect();
    if !lines.is_empty() {
        output::note(format!(
            "note: a snapshot has no volume data, which stays on its nodes:\n  {}\n\
             hint: `stead backup` saves volumes; to bring them to a new server, join the old host \
             to it with `stead setup -join`, then run `stead node drain -enable -move-volumes`",
            lines.join("\n  ")
        ));
    }
}
