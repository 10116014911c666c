//! The `server join` and `server force-leave` commands.

use http::Method;
use serde_json::Value;

use crate::cli::connection::{Connection, failed};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::output;

/// Join the local server to an existing cluster
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Join {
    /// RPC addresses of servers in the cluster, as host or host:port
    #[arg(required = true, value_name = "addr")]
    addresses: Vec<String>,
}

/// Remove a non-voting server from the cluster
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ForceLeave {
    /// Server name, as shown by `server members`
    node: String,
    /// Accepted for Nomad compatibility; the server is always removed from the member list
    #[arg(long)]
    prune: bool,
}

pub(in crate::cli) async fn join(args: Join, connection: &Connection) -> Outcome {
    let query: Vec<(&str, &str)> =
        args.addresses.iter().map(|address| ("address", address.as_str())).collect();
    let client = connection.client();
    let response = client.send(Method::PUT, "/v1/agent/join", &query, None).await;
    let response: Value =
        response.and_then(|response| response.json()).map_err(failed("Error joining"))?;
    match response["error"].as_str() {
        Some(error) if !error.is_empty() => {
            Err(Failure::new(format!("Error joining: failed joining: {error}")))
        }
        Some(_) | None => {
            let count = response["num_joined"].as_u64().unwrap_or_default();
            output::line(format!("Joined {count} servers successfully"));
            Ok(0)
        }
    }
}

pub(in crate::cli) async fn force_leave(args: ForceLeave, connection: &Connection) -> Outcome {
    let prune = if args.prune { "1" } else { "0" };
    let query = [("node", args.node.as_str()), ("prune", prune)];
    let client = connection.client();
    // If the member list cannot be read, skip the unknown-server warning.
    let members = client.get_json::<Value>("/v1/agent/members", &[]).await.unwrap_or_default();
    let names =
        members["Members"].as_array().map(|all| all.iter().filter_map(|one| one["Name"].as_str()));
    let is_known = names.is_none_or(|mut names| {
        names.any(|name| {
            name == args.node || name.rsplit_once('.').is_some_and(|(name, _)| name == args.node)
        })
    });
    let left = client.send(Method::PUT, "/v1/agent/force-leave", &query, None).await;
    left.map_err(failed("Error force-leaving server"))?;
    if !is_known {
        output::note(format!("warning: no server is named \"{}\"; nothing was changed", args.node));
    }
    Ok(0)
}
