//! The `operator grow` and `operator shrink` commands, which change the number of voters.

use serde_json::Value;
use stead_api_client::v1;
use stead_model::reason::Refusal;
use stead_sys::error::chain;
use stead_view::{RaftConfiguration, RaftPeer, ResizeEvent};

use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::request::failed;

/// Promote joined servers to voters
///
/// A cluster with three voters survives the loss of any one server. The new servers must have
/// joined first, with `server_join { retry_join = ["<address>"] }` and without `bootstrap_expect`.
/// They replicate the state and are then promoted together, so the cluster never has exactly two
/// voters. If the command is interrupted, run it again to resume.
///
/// Example:
///
///   stead operator grow -to 3
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Grow {
    /// Target number of voters; must be odd
    #[arg(long, value_name = "COUNT", default_value_t = 3)]
    to: u64,
    /// Name or ID of a voter that stays when others are demoted [default: this server]
    #[arg(long, value_name = "NAME")]
    keep: Option<String>,
}

/// Demote voters to non-voters
///
/// The server that receives the command remains a voter and becomes the leader, unless -keep names
/// another. Demoted servers keep replicating the state, but no longer count towards quorum. In
/// a cluster with one voter, -keep may name a non-voter, which then replaces it.
#[derive(Debug, clap::Args)]
pub(crate) struct Shrink {
    /// Target number of voters; must be odd
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    to: u64,
    /// Name or ID of a voter that stays [default: this server]
    #[arg(long, value_name = "NAME")]
    keep: Option<String>,
}

pub(crate) async fn grow(args: Grow, connection: &Connection) -> Outcome {
    run(args.to, args.keep.as_deref(), "Error growing the cluster", connection).await
}

pub(crate) async fn shrink(args: Shrink, connection: &Connection) -> Outcome {
    let context = "Error shrinking the cluster";
    let raft = connection.client().call(v1::raft(), context).await?;
    let voters = raft.voters();
    if u64::try_from(voters).is_ok_and(|voters| args.to > voters) {
        let text = format!(
            "{context}: -to exceeds the current number of voters ({voters})\n\
             hint: add voters with `stead operator grow`"
        );
        return Err(Failure::new(text));
    }
    let code = run(args.to, args.keep.as_deref(), context, connection).await?;
    for data in crate::node::data::on_non_voters(&connection.client()).await {
        let (summary, remedy) = (data.summary(), data.remedy());
        output::note(format!("note: {summary}\nhint: before you retire that server, and {remedy}"));
    }
    Ok(code)
}

const RESUME_HINT: &str = "the connection to the leader was lost; run the command again to resume";

/// Returns the server that must keep its vote: the one called `keep`, or else the server with ID
/// `own_id`. Returns `None` if no voter is demoted, or if the agent is not a server.
fn server_to_keep<'a>(
    raft: &'a RaftConfiguration,
    to: u64,
    keep: Option<&str>,
    own_id: Option<&str>,
) -> Result<Option<&'a RaftPeer>, String> {
    let demotes = u64::try_from(raft.voters()).is_ok_and(|voters| to < voters);
    let Some(wanted) = keep.or_else(|| own_id.filter(|_| demotes)) else { return Ok(None) };
    let name = |peer: &'a RaftPeer| peer.node.rsplit_once('.').map_or("", |(name, _region)| name);
    // The only voter can be replaced by any server.
    let is_single = to == 1 && raft.voters() == 1;
    let voters = || raft.servers.iter().filter(|peer| peer.voter || is_single);
    let matches: Vec<&RaftPeer> = voters()
        .filter(|peer| [peer.id.as_str(), peer.node.as_str(), name(peer)].contains(&wanted))
        .collect();
    let problem = match (&matches[..], keep) {
        ([peer], _) => return Ok((demotes || !peer.voter).then_some(*peer)),
        ([], None) => "this server is not a voter".to_owned(),
        ([], Some(_)) => format!("no voter is called `{wanted}`"),
        _ => format!("several voters are called `{wanted}`"),
    };
    let names: Vec<String> = voters().map(|peer| format!("{} ({})", name(peer), peer.id)).collect();
    Err(format!("{problem}\nhint: pass one of these to -keep: {}", names.join(", ")))
}

/// Transfers leadership to the server to keep, because the leader always keeps its vote. Returns
/// that server's ID.
async fn choose_leader(
    client: &Client,
    to: u64,
    keep: Option<&str>,
    context: &str,
) -> Result<Option<String>, Failure> {
    // The server rejects an even number, and leadership must not move before that.
    if to.is_multiple_of(2) {
        return Ok(None);
    }
    let raft = client.call(v1::raft(), context).await?;
    let agent = client.call(v1::agent(), context).await?;
    let own_id = agent.member.tags.get("id").and_then(Value::as_str);
    let kept = server_to_keep(&raft, to, keep, own_id)
        .map_err(|problem| Failure::new(format!("{context}: {problem}")))?;
    if let Some(peer) = kept.filter(|peer| !peer.leader) {
        output::note(format!("transferring leadership to {}", peer.node));
        let query =
            [("id", peer.id.as_str()), ("replace", if peer.voter { "false" } else { "true" })];
        client.call(v1::transfer_leadership().query(&query), context).await?;
    }
    Ok(kept.map(|peer| peer.id.clone()))
}

async fn run(to: u64, keep: Option<&str>, context: &str, connection: &Connection) -> Outcome {
    let client = connection.client();
    // Verify the address and TLS settings first, so that a later connection error means that the
    // leader was lost.
    client.call(v1::leader(), context).await?;
    let kept = choose_leader(&client, to, keep, context).await?;
    set_voters(&client, to, kept.as_deref(), context).await
}

/// Changes the number of voters, and prints the progress. `kept` is the ID of the expected leader.
pub(super) async fn set_voters(
    client: &Client,
    to: u64,
    kept: Option<&str>,
    context: &str,
) -> Outcome {
    let count = to.to_string();
    let mut query = vec![("count", count.as_str())];
    query.extend(kept.map(|id| ("keep", id)));
    let result = client.open(v1::resize().query(&query)).await;
    let mut chunks = result.map_err(|error| {
        let (message, failure) = (chain(&error), failed(context)(error));
        let is_lost = [Refusal::ResponseLost.text(), "closed before", "reset by peer"];
        if is_lost.iter().any(|words| message.contains(words)) {
            failure.hint(RESUME_HINT)
        } else {
            failure
        }
    })?;
    let mut rest = Vec::new();
    let lost = |error| failed(context)(error).hint(RESUME_HINT);
    while let Some(chunk) = chunks.next().await.map_err(lost)? {
        rest.extend_from_slice(&chunk);
        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = rest.drain(..=end).collect();
            let event: ResizeEvent = stead_api::decode::from_slice(&line).unwrap_or_default();
            if let Some(error) = event.error {
                return Err(Failure::new(format!("{context}: {error}")));
            }
            if let Some(done) = event.done {
                output::line(done);
                return Ok(0);
            }
            output::note(format!("waiting: {}", event.waiting));
        }
    }
    Err(Failure::new(format!(
        "{context}: the server closed the connection\nhint: run the command again to resume"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_local_or_named_voter_is_kept() {
        let peers = [("1", "a", true), ("2", "b.lan", true), ("3", "c", true), ("4", "d", false)];
        let servers = peers.map(|(id, name, voter)| RaftPeer {
            id: id.to_owned(),
            node: format!("{name}.global"),
            voter,
            ..RaftPeer::default()
        });
        let raft = RaftConfiguration { servers: servers.into() };
        let kept = |to, keep, own_id| {
            server_to_keep(&raft, to, keep, own_id).map(|peer| peer.map(|peer| peer.id.as_str()))
        };
        assert_eq!(kept(1, None, Some("3")), Ok(Some("3")));
        for name in ["2", "b.lan", "b.lan.global"] {
            assert_eq!(kept(1, Some(name), Some("3")), Ok(Some("2")));
        }
        assert_eq!(kept(1, None, None), Ok(None), "a client-only agent keeps the leader");
        assert_eq!(kept(3, None, Some("4")), Ok(None), "no voter is demoted");
        assert!(kept(1, None, Some("4")).unwrap_err().contains("-keep: a (1), b.lan (2), c (3)"));
        assert!(kept(1, Some("d"), Some("1")).unwrap_err().starts_with("no voter is called `d`"));
    }
}
