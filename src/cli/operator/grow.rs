//! The `operator grow` and `operator shrink` commands, which change the number of voters.

use bytes::Bytes;
use http::Method;
use serde_json::Value;
use stead_sys::error::chain;

use crate::cli::client::buffered;
use crate::cli::connection::Connection;
use crate::cli::exit::{Failure, Outcome};
use crate::cli::output;
use crate::cli::request::{failed, get};
use crate::cli::response::{RaftConfiguration, ResizeEvent};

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
pub(in crate::cli) struct Grow {
    /// Target number of voters, including the leader; must be odd
    #[arg(long, value_name = "COUNT", default_value_t = 3)]
    to: u64,
}

/// Demote voters to non-voters
///
/// The leader remains a voter. Demoted servers keep replicating the state, but no longer count
/// towards quorum.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Shrink {
    /// Target number of voters, including the leader; must be odd
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    to: u64,
}

pub(in crate::cli) async fn grow(args: Grow, connection: &Connection) -> Outcome {
    run(args.to, "Error growing the cluster", connection).await
}

pub(in crate::cli) async fn shrink(args: Shrink, connection: &Connection) -> Outcome {
    let context = "Error shrinking the cluster";
    let raft: RaftConfiguration =
        get(&connection.client(), "/v1/operator/raft/configuration", &[], context).await?;
    let voters = raft.voters();
    if u64::try_from(voters).is_ok_and(|voters| args.to > voters) {
        let text = format!(
            "{context}: -to exceeds the current number of voters ({voters})\n\
             hint: add voters with `stead operator grow`"
        );
        return Err(Failure::new(text));
    }
    run(args.to, context, connection).await
}

const RESUME_HINT: &str = "the connection to the leader was lost; run the command again to resume";

async fn run(to: u64, context: &str, connection: &Connection) -> Outcome {
    let (client, count) = (connection.client(), to.to_string());
    // Verify the address and TLS settings first, so that a later connection error means that the
    // leader was lost.
    let _leader: Value =
        client.get_json("/v1/status/leader", &[]).await.map_err(failed(context))?;
    let query = [("count", count.as_str())];
    let path = "/v1/operator/raft/voters";
    let result = client.exchange(Method::PUT, path, &query, buffered(Bytes::new())).await;
    let mut chunks = result.map_err(|error| {
        let (message, failure) = (chain(&error), failed(context)(error));
        let is_lost = ["answer did not come", "closed before", "reset by peer"];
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
