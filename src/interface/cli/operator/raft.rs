//! The `operator raft` commands: `info`, `list-peers`, `recover`, `remove-peer` and
//! `transfer-leadership`. `logs` and `state` are in `offline`.

use std::time::Duration;

use stead_api_client::v1;

use super::offline;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::node::data::{self, LeaveVolumes};
use crate::output::{self, pairs, row, table};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Show the state of the local server's Raft log
    Info,
    /// List the Raft peers
    ListPeers {
        /// Allow a response from a non-leader, such as when the cluster has no leader
        #[arg(long)]
        stale: bool,
    },
    Logs(offline::LogsArgs),
    /// Recover from a permanent loss of quorum
    ///
    /// Use this only when a majority of the servers is lost for good. The local server becomes a
    /// single-server cluster with its current state, and running tasks are not interrupted. Without
    /// -yes, the command only lists the peers that would be removed.
    Recover {
        /// Perform the recovery instead of previewing it
        #[arg(long)]
        yes: bool,
    },
    /// Remove a non-voting server from the cluster
    RemovePeer {
        /// ID of the server, as shown by list-peers
        #[arg(long, value_name = "ID")]
        peer_id: Option<String>,
        /// Not supported, because an address may have been reused; use -peer-id
        #[arg(long, value_name = "ADDR", hide = true)]
        peer_address: Option<String>,
        #[command(flatten)]
        volumes: LeaveVolumes,
    },
    State(offline::StateArgs),
    /// Transfer leadership to another voter
    TransferLeadership {
        /// ID of the new leader, as shown by list-peers
        #[arg(long, value_name = "ID", conflicts_with = "peer_address")]
        peer_id: Option<String>,
        /// Address of the new leader, as shown by list-peers
        #[arg(long, value_name = "ADDR")]
        peer_address: Option<String>,
    },
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    match command {
        Command::Info => {
            let info = client.call(v1::raft_info(), "Error reading Raft log info").await?;
            output::line(pairs(&[
                ("path", info.path),
                ("length", (info.last_index - info.first_index + 1).to_string()),
                ("first index", info.first_index.to_string()),
                ("last index", info.last_index.to_string()),
                ("applied index", info.applied_index.to_string()),
                ("snapshot index", info.snapshot_index.to_string()),
                ("term", info.term.to_string()),
            ]));
            Ok(0)
        }
        Command::ListPeers { stale } => list_peers(stale, connection).await,
        Command::Logs(args) => offline::logs(&args),
        Command::State(args) => offline::state(&args),
        Command::Recover { yes } => recover(yes, connection).await,
        Command::RemovePeer { peer_id, peer_address, volumes } => {
            if peer_address.is_some() {
                let text = "removing a peer by address is not supported, because several servers may \
                 have used the same address";
                let hint = "find the ID with `stead operator raft list-peers`, and pass -peer-id";
                return Err(Failure::new(text).hint(hint));
            }
            let id = peer_id.ok_or_else(|| Failure::new("Missing peer id required"))?;
            let query = [("id", id.as_str()), volumes.param()];
            let before = data::on_non_voters(&client).await;
            client.call(v1::remove_peer().query(&query), "Error removing peer").await?;
            output::line(format!("Removed peer with id \"{id}\""));
            data::warn_if_left(&client, &before).await;
            Ok(0)
        }
        Command::TransferLeadership { peer_id, peer_address } => {
            let context = "Error transferring leadership to peer";
            let missing = "an address or id is required for the destination peer";
            let by_id = peer_id.as_ref().map(|id| ("id", id.as_str()));
            let by_address = peer_address.as_ref().map(|address| ("address", address.as_str()));
            let to = by_id.or(by_address);
            let to = to.ok_or_else(|| Failure::new(format!("{context}: {missing}")))?;
            client.call(v1::transfer_leadership().query(&[to]), context).await?;
            output::line("Success");
            Ok(0)
        }
    }
}

/// Maximum time to wait for the agent to restart and become leader after a recovery.
const RESTART_TIMEOUT: Duration = Duration::from_secs(20);

async fn recover(is_confirmed: bool, connection: &Connection) -> Outcome {
    // If this read is denied, the recovery request reports the error.
    let agent = connection.client().find(v1::agent()).await.unwrap_or_default();
    if agent.config.server.enabled == Some(false) {
        return Err(Failure::new(
            "the agent is not a server\nhint: run this command on a surviving server",
        ));
    }
    if !is_confirmed {
        list_peers(true, connection).await?;
        output::note(
            "Recovery makes this server a single-server cluster and permanently removes the \
             other peers. They can rejoin as new members, and keep their volumes.\n\
             An unreachable peer may still be running: if the other servers have quorum, every \
             write they have accepted since would be lost. Check or stop them first.",
        );
        return Err(Failure::new("nothing was changed")
            .hint("to proceed, run `stead operator raft recover -yes`"));
    }
    let client = connection.client();
    client.call(v1::recover_raft(), "Error recovering the cluster").await?;
    output::note(
        "The agent is exiting and will recover on its next start. systemd restarts it \
         automatically; otherwise, start it now. Waiting...",
    );
    let wait_for_leader = async {
        // The old process responds briefly before it exits, so only a consistent read proves that
        // there is a leader.
        while client.newest::<_, stead_api_client::Ignored>(v1::scheduler()).await.is_err() {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    let has_leader = tokio::time::timeout(RESTART_TIMEOUT, wait_for_leader).await.is_ok();
    let raft = client.find(v1::raft().with("stale", "true")).await.unwrap_or_default();
    match raft.voters() {
        2.. => {
            let hint = "check `stead operator raft list-peers`; to recover anyway, stop the other \
             servers first";
            let text = "recovery aborted: other servers of this cluster are reachable again";
            Err(Failure::new(text).hint(hint))
        }
        _ if has_leader => {
            output::line("Recovery complete: this server is now a single-server cluster");
            Ok(0)
        }
        _ => {
            let hint = "if the agent is not managed by systemd, start it manually";
            Err(Failure::new("timed out waiting for the agent to restart").hint(hint))
        }
    }
}

async fn list_peers(stale: bool, connection: &Connection) -> Outcome {
    let query: &[(&str, &str)] = if stale { &[("stale", "true")] } else { &[] };
    let context = "Failed to retrieve raft configuration";
    let raft = connection.client().call(v1::raft().query(query), context).await?;
    let mut rows = vec![row(["Node", "ID", "Address", "State", "Voter", "RaftProtocol"])];
    rows.extend(raft.servers.iter().map(|peer| {
        let state = if peer.leader { "leader" } else { "follower" };
        row([
            &peer.node,
            &peer.id,
            &peer.address,
            state,
            &peer.voter.to_string(),
            &peer.raft_protocol,
        ])
    }));
    output::line(table(&rows));
    Ok(0)
}
