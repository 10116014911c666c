//! The end of `setup -server -join`: waits until the cluster has admitted this server, and promotes
//! the new servers if requested.

use std::time::Duration;

use serde_json::Value;
use stead_api_client::v1;
use stead_sys::clock;
use stead_view::RaftConfiguration;

use super::grow;
use crate::client::Client;
use crate::exit::Failure;
use crate::output;

const ADMISSION_TIMEOUT: Duration = Duration::from_mins(1);
const PROMOTION_TIMEOUT: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The smallest number of voters that survives the loss of one.
const VOTERS: u8 = 3;
const NOT_ADMITTED: &str = "stead is installed, but the cluster has not admitted this server";
const NOT_PROMOTED: &str = "this server has joined, but was not promoted";

pub(crate) async fn finish(client: &Client, grows: bool) -> Result<(), Failure> {
    let started = clock::monotonic();
    let raft = loop {
        match admitted(client).await {
            Ok(raft) => break raft,
            Err(failure) if started.elapsed() > ADMISSION_TIMEOUT => {
                return Err(failure.hint(
                    "the other servers must reach this host's RPC port, by default TCP 4647; the \
                     agent keeps trying, and logs the cause in `journalctl -u stead -e`",
                ));
            }
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    };
    if raft.servers.iter().all(|it| it.voter) || raft.voters() > usize::from(VOTERS) {
        output::line("This server has joined.");
    } else if raft.servers.len() < usize::from(VOTERS) {
        output::line("This server has joined. To survive the loss of a server, join one more.");
    } else if grows {
        let promoted = tokio::time::timeout(PROMOTION_TIMEOUT, promote(client)).await;
        let promoted = promoted.unwrap_or_else(|_| Err(Failure::new(NOT_PROMOTED)));
        return promoted.map_err(|it| it.hint("fix the cause, and run `stead operator grow`"));
    } else {
        output::line("This server has joined. Promote new servers with `stead operator grow`.");
    }
    Ok(())
}

/// Returns the leader's membership if it includes this server.
async fn admitted(client: &Client) -> Result<RaftConfiguration, Failure> {
    let raft = client.call(v1::raft(), NOT_ADMITTED).await?;
    let agent = client.call(v1::agent(), NOT_ADMITTED).await?;
    let own_id = agent.member.tags.get("id").and_then(Value::as_str);
    let is_member = raft.servers.iter().any(|it| Some(it.id.as_str()) == own_id);
    if is_member { Ok(raft) } else { Err(Failure::new(NOT_ADMITTED)) }
}

/// Tries twice, because the other new host may start the same change at the same moment.
async fn promote(client: &Client) -> Result<(), Failure> {
    if grow::set_voters(client, VOTERS.into(), None, NOT_PROMOTED).await.is_err() {
        tokio::time::sleep(POLL_INTERVAL).await;
        grow::set_voters(client, VOTERS.into(), None, NOT_PROMOTED).await?;
    }
    Ok(())
}
