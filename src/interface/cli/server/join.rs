//! The `server join` and `server force-leave` commands.

use serde_json::json;
use stead_api_client::v1;
use stead_view::{JoinResult, Member};

use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::node::data::{self, LeaveVolumes};
use crate::output;
use crate::request::decode;

/// Join the local server to an existing cluster, or federate with another region
///
/// A server that has no cluster yet joins the one at the addresses. A server that has one federates
/// its region with the region at each address. After all servers have got new addresses, run it on
/// one of them with the addresses of the others.
#[derive(Debug, clap::Args)]
pub(crate) struct Join {
    /// RPC addresses of servers in the cluster, as host or host:port
    #[arg(required = true, value_name = "addr")]
    addresses: Vec<String>,
    /// Token from `operator join-token` in the other region; not needed if both regions have the
    /// same external CA
    #[arg(long, value_name = "TOKEN")]
    join_token: Option<String>,
}

/// Remove a non-voting server from the cluster, or a server of a lost region from the member list
#[derive(Debug, clap::Args)]
pub(crate) struct ForceLeave {
    /// Server name, as shown by `server members`
    node: String,
    /// Accepted for Nomad compatibility; the server is always removed from the member list
    #[arg(long)]
    prune: bool,
    #[command(flatten)]
    volumes: LeaveVolumes,
}

pub(crate) async fn join(args: Join, connection: &Connection) -> Outcome {
    let query: Vec<(&str, &str)> =
        args.addresses.iter().map(|address| ("address", address.as_str())).collect();
    let mut connection = connection.clone();
    let join_token = args.join_token.or_else(|| connection.take_join_token());
    let client = connection.client();
    let response = match join_token {
        Some(token) if token.trim().is_empty() => {
            let hint = "create one with `stead operator join-token` in the other region";
            return Err(Failure::new("Error joining: the join token is empty").hint(hint));
        }
        Some(token) => {
            let call = v1::join().json().query(&query).body(&json!({ "JoinToken": token }));
            client.call(call, "Error joining").await?
        }
        None => client.call(v1::join().json().query(&query), "Error joining").await?,
    };
    let v1::Joined { warning, .. } = decode(response.clone())?;
    if !warning.is_empty() {
        output::note(format!("warning: {warning}"));
    }
    let JoinResult { num_joined, error } = decode(response)?;
    if !error.is_empty() {
        return Err(Failure::new(format!("Error joining: failed joining: {error}")));
    }
    if num_joined == 0 {
        output::line("No server is joined yet; the agent keeps trying");
    } else {
        output::line(format!("Joined {num_joined} servers successfully"));
    }
    Ok(0)
}

pub(crate) async fn force_leave(args: ForceLeave, connection: &Connection) -> Outcome {
    let prune = if args.prune { "1" } else { "0" };
    let query = [("node", args.node.as_str()), ("prune", prune), args.volumes.param()];
    let client = connection.client();
    // If the member list cannot be read, skip the unknown-server warning.
    let members = client.find(v1::members()).await;
    let is_target = |member: &Member| {
        member.name == args.node
            || member.name.rsplit_once('.').is_some_and(|(name, _region)| name == args.node)
    };
    let is_known = members.is_none_or(|list| list.members.iter().any(is_target));
    let before = data::on_non_voters(&client).await;
    client.call(v1::force_leave().query(&query), "Error force-leaving server").await?;
    data::warn_if_left(&client, &before).await;
    if !is_known {
        output::note(format!("warning: no server is named \"{}\"; nothing was changed", args.node));
    }
    Ok(0)
}
