//! The `node remove` command. Nomad has no equivalent.

use serde_json::json;
use stead_api_client::v1;
use stead_view::{Node, PrefixMatch};

use super::data::{self, LeaveVolumes};
use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::{output, resolve};

/// Remove a node from the cluster and the mesh, and keep it out
///
/// The servers refuse the node even while its agent runs, and revoke its certificate if the
/// built-in CA issued it. It stops its tasks and keeps its volumes, so first run
/// `node drain -enable -move-volumes`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Node name, ID or ID prefix; with -undo, its ID
    node: String,
    /// Let a removed node register again
    #[arg(long)]
    undo: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    volumes: LeaveVolumes,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    if args.undo {
        let undone = client.call(v1::readmit_node(&args.node), "Error undoing the removal").await?;
        output::line(format!("Node {:?} may register again", undone.node_id));
        return Ok(0);
    }
    let node = find(&client, &args.node).await?;
    let held = data::list(&client).await.into_iter().find(|it| it.node_id.as_str() == node.id);
    if let Some(held) = held.as_ref().filter(|_| !args.yes) {
        output::note(format!("warning: {}", held.warning()));
    }
    let prompt = format!("Remove node {:?}? Its allocations will be lost. [y/N]", node.name);
    if !args.yes && !output::confirm(&prompt)? {
        return Err(Failure::new("The node was not removed"));
    }
    let call = v1::remove_node(&node.id).query(&[args.volumes.param()]).body(&json!({}));
    let removed = client.call(call, "Error removing the node").await?;
    output::line(format!("Node {:?} removed", node.id));
    if !removed.certificate_revoked {
        output::note(
            "warning: its certificate stays valid, so its host can still join as a new node; \
             hint: block its access to the RPC port",
        );
    }
    if let Some(held) = held {
        output::note(format!(
            "warning: {}\nhint: their jobs wait; to reach the data again, run `stead node remove -undo {}`",
            held.summary(),
            node.id
        ));
    }
    output::note(
        "hint: uninstall stead on its host with `stead setup -remove`, which keeps the data",
    );
    Ok(0)
}

/// Resolves a name or an ID prefix, which must select one node.
async fn find(client: &Client, word: &str) -> Result<Node, Failure> {
    let mut nodes: Vec<PrefixMatch> =
        client.call(v1::nodes().read_as(), "Error querying nodes").await?;
    if !nodes.iter().any(|node| node.name == word) {
        return resolve::node(client, word).await;
    }
    nodes.retain(|node| node.name == word || node.id.starts_with(word));
    let [node] = nodes.as_slice() else {
        let failure = Failure::new(format!("{word:?} matched multiple nodes"));
        return Err(failure.hint("pass the ID that `stead node status` lists"));
    };
    resolve::node(client, &node.id).await
}
