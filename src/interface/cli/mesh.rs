//! The `mesh` commands, for the WireGuard network between nodes. Nomad has no equivalent.

use std::time::Duration;

use serde_json::json;
use stead_api_client::v1;
use stead_sys::clock;
use stead_view::{MeshNode, MeshStatus};

use super::client::Client;
use super::connection::Connection;
use super::exit::{Failure, Outcome};
use super::format;
use super::output::{self, row, table};
use super::output_format::OutputFormat;

const STATUS_CONTEXT: &str = "Error querying the mesh";
/// Maximum wait until all nodes have applied a change.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Turn the mesh off on all nodes, so that their traffic is no longer encrypted
    Disable,
    /// Turn the mesh on, and wait until all nodes are connected
    ///
    /// Exits with 1 if a node is not connected after 45 seconds. The mesh stays on.
    Enable {
        /// Return without waiting for the nodes
        #[arg(long)]
        detach: bool,
    },
    /// Replace the keys of all nodes now, and wait until they are connected again
    ///
    /// A node whose agent is down loses its connections until the agent runs again.
    Rotate {
        /// Return without waiting for the nodes
        #[arg(long)]
        detach: bool,
    },
    /// Show the nodes of the mesh, and the reasons why any is not connected
    Status {
        #[command(flatten)]
        format: OutputFormat,
        /// Also show the keys, and the session of each pair of nodes
        #[arg(long)]
        verbose: bool,
    },
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    match command {
        Command::Disable => {
            let body = json!({ "Enabled": false });
            client.call(v1::set_mesh().body(&body), "Error disabling the mesh").await?;
            output::line("The mesh is off");
            Ok(0)
        }
        Command::Enable { detach } => {
            let body = json!({ "Enabled": true });
            client.call(v1::set_mesh().body(&body), "Error enabling the mesh").await?;
            output::line("The mesh is on");
            if detach { Ok(0) } else { settle(&client).await }
        }
        Command::Rotate { detach } => {
            client.call(v1::rotate_mesh_keys().body(&json!({})), "Error rotating the keys").await?;
            output::line("The nodes are replacing their keys");
            if detach { Ok(0) } else { settle(&client).await }
        }
        Command::Status { format, verbose } => {
            let status = client.call(v1::mesh().json(), STATUS_CONTEXT).await?;
            format.print(status, |status| describe(&status, verbose))
        }
    }
}

/// Waits until no node is pending or degraded, and prints the status.
pub(super) async fn settle(client: &Client) -> Outcome {
    let started = clock::monotonic();
    loop {
        let status = client.call(v1::mesh(), STATUS_CONTEXT).await?;
        let is_busy = |node: &MeshNode| {
            matches!(node.status.as_str(), MeshNode::PENDING | MeshNode::DEGRADED)
        };
        let is_settled = !status.nodes.iter().any(is_busy);
        if is_settled || started.elapsed() > SETTLE_TIMEOUT {
            output::line(format!("\n{}", describe(&status, false)));
            let failure = Failure::new("Not all nodes are connected")
                .hint("fix the problems above, or run `stead mesh disable`");
            return if is_settled { Ok(0) } else { Err(failure) };
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn describe(status: &MeshStatus, verbose: bool) -> String {
    if status.nodes.is_empty() {
        return status.explanation.clone();
    }
    let now = clock::unix_nanos();
    let mut sections = vec![nodes_table(&status.nodes, now)];
    if verbose {
        let key = |node: &MeshNode| row([&node.node_name, &format::or_none(&node.public_key)]);
        let rows = std::iter::once(row(["Node", "Public Key"])).chain(status.nodes.iter().map(key));
        sections.push(format!("Keys\n{}", table(&rows.collect::<Vec<_>>())));
        sections.push(format!("Sessions\n{}", sessions_table(&status.nodes, now)));
    }
    let mut problems = Vec::new();
    for node in &status.nodes {
        let texts = node.problems.iter().map(|it| format!("{}; hint: {}", it.message, it.hint));
        problems.extend(texts.map(|text| row([&node.node_name, &text])));
    }
    if !problems.is_empty() {
        sections.push(format!("Problems\n{}", table(&problems)));
    }
    sections.join("\n\n")
}

fn nodes_table(nodes: &[MeshNode], now: i64) -> String {
    let mut rows = vec![row(["Node", "Status", "Peers", "Backend", "MTU", "Key", "Addresses"])];
    for node in nodes {
        let connected = node.peers.iter().filter(|peer| peer.connected).count();
        let mtu = if node.mtu == 0 { String::new() } else { node.mtu.to_string() };
        rows.push(row([
            &node.node_name,
            &node.status,
            &format!("{connected}/{}", node.peers.len()),
            &format::or_none(&node.backend),
            &format::or_none(&mtu),
            &format::ago(node.key_created_at, now),
            &format::or_none(&node.addresses.join(", ")),
        ]));
    }
    table(&rows)
}

fn sessions_table(nodes: &[MeshNode], now: i64) -> String {
    let mut rows = vec![row(["Node", "Peer", "Endpoint", "Handshake", "Bytes In", "Bytes Out"])];
    for node in nodes {
        rows.extend(node.peers.iter().map(|peer| {
            row([
                &node.node_name,
                &peer.node_name,
                &format::or_none(&peer.endpoint),
                &format::ago(peer.last_handshake, now),
                &peer.received_bytes.to_string(),
                &peer.sent_bytes.to_string(),
            ])
        }));
    }
    table(&rows)
}
