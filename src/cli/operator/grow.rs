//! ◇ `operator grow` and `operator shrink`: how many servers vote.

use bytes::Bytes;
use http::Method;
use serde_json::Value;
use stead_sys::error::chain;

use crate::cli::client::whole;
use crate::cli::connection::{Connection, failed};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::format::text;
use crate::cli::output;

/// Let three servers vote instead of one
///
/// One server keeps everything as long as it lives; of three any one may be lost. The others have joined before: a server of which the
/// configuration has `server_join { retry_join = ["<this server>"] }` and no `bootstrap_expect`. They learn all that the first
/// knows, and then get their vote at once: two never decide alone. If this command is ended, run it again: it goes on.
///
///   stead operator grow -to 3
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(in crate::cli) struct Grow {
    /// How many servers are to vote: an odd number; the leader is among them
    #[arg(long, value_name = "COUNT", default_value_t = 3)]
    to: u64,
}

/// Let one server vote instead of three
///
/// The one that leads goes on alone; the others keep all that it knows, and count for nothing.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Shrink {
    /// How many servers are to vote: an odd number; the leader is among them
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    to: u64,
}

pub(in crate::cli) async fn grow(args: Grow, connection: &Connection) -> Outcome {
    run(args.to, "Error growing", connection).await
}

pub(in crate::cli) async fn shrink(args: Shrink, connection: &Connection) -> Outcome {
    let what = "Error shrinking";
    let found = connection.client().get_json("/v1/operator/raft/configuration", &[]).await;
    let found: Value = found.map_err(failed(what))?;
    let servers = found["Servers"].as_array().into_iter().flatten();
    let voters = servers.filter(|server| server["Voter"] == true).count();
    if u64::try_from(voters).is_ok_and(|voters| args.to > voters) {
        let text =
            format!("{what}: no more than {voters} vote; `operator grow` gives others their vote");
        return Err(Failure::new(text));
    }
    run(args.to, what, connection).await
}

const AGAIN: &str = "the leader went away; run it again, it goes on";

async fn run(to: u64, what: &str, connection: &Connection) -> Outcome {
    let (client, count) = (connection.client(), to.to_string());
    // Who answers this is reached in the right way: what fails later went away.
    let _leader: Value = client.get_json("/v1/status/leader", &[]).await.map_err(failed(what))?;
    let query = [("count", count.as_str())];
    let path = "/v1/operator/raft/voters";
    let asked = client.exchange(Method::PUT, path, &query, whole(Bytes::new())).await;
    let mut pieces = asked.map_err(|error| {
        let (said, failure) = (chain(&error), failed(what)(error));
        let is_lost = ["answer did not come", "closed before", "reset by peer"];
        if is_lost.iter().any(|words| said.contains(words)) { failure.hint(AGAIN) } else { failure }
    })?;
    let mut rest = Vec::new();
    let lost = |error| failed(what)(error).hint(AGAIN);
    while let Some(piece) = pieces.next().await.map_err(lost)? {
        rest.extend_from_slice(&piece);
        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = rest.drain(..=end).collect();
            let told: Value = serde_json::from_slice(&line).unwrap_or_default();
            if let Some(error) = told["Error"].as_str() {
                return Err(Failure::new(format!("{what}: {error}")));
            }
            if let Some(done) = told["Done"].as_str() {
                output::line(done);
                return Ok(0);
            }
            output::note(format!("waiting: {}", text(&told, "Waiting")));
        }
    }
    Err(Failure::new(format!("{what}: the server went away; run it again, it goes on")))
}
