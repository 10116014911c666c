//! The `node eligibility` command.

use serde_json::json;

use super::Target;
use crate::cli::client::escape;
use crate::cli::connection::Connection;
use crate::cli::exit::{Failure, Outcome};
use crate::cli::output;
use crate::cli::request::put;

/// Enable or disable scheduling on a node
///
/// Existing allocations keep running. Use `node drain` to move them.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Args {
    #[command(flatten)]
    target: Target,
    /// Mark the node as eligible for new allocations
    #[arg(long)]
    enable: bool,
    /// Mark the node as ineligible for new allocations
    #[arg(long)]
    disable: bool,
}

pub(in crate::cli) async fn run(args: Args, connection: &Connection) -> Outcome {
    if args.enable == args.disable {
        return Err(Failure::new("Either the '-enable' or '-disable' flag must be set"));
    }
    let client = connection.client();
    let id = args.target.node_id(&client).await?;
    let eligibility = if args.enable { "eligible" } else { "ineligible" };
    let path = format!("/v1/node/{}/eligibility", escape(&id));
    let body = json!({ "NodeID": id, "Eligibility": eligibility });
    put(&client, &path, &[], &body, "Error updating scheduling eligibility").await?;
    output::line(format!("Node \"{id}\" scheduling eligibility set: {eligibility} for scheduling"));
    Ok(0)
}
