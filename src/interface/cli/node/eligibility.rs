//! The `node eligibility` command.

use serde_json::json;
use stead_api_client::v1;

use super::Target;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::{format, output};

/// Enable or disable scheduling on a node
///
/// Existing allocations keep running. Use `node drain` to move them.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,
    /// Mark the node as eligible for new allocations
    #[arg(long)]
    enable: bool,
    /// Mark the node as ineligible for new allocations
    #[arg(long)]
    disable: bool,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    if args.enable == args.disable {
        return Err(Failure::new("Either the '-enable' or '-disable' flag must be set"));
    }
    let client = connection.client();
    let node = args.target.node(&client).await?;
    let (id, short_id) = (&node.id, format::id(&node.id, false));
    let eligibility = if args.enable { "eligible" } else { "ineligible" };
    let body = json!({ "NodeID": id, "Eligibility": eligibility });
    let call = v1::set_eligibility(id).body(&body);
    client.call(call, "Error updating scheduling eligibility").await?;
    output::line(format!("Node \"{id}\" scheduling eligibility set: {eligibility} for scheduling"));
    if node.scheduling_eligibility == eligibility {
        output::note(format!("The node was already {eligibility}"));
        output::note(if args.enable {
            "hint: `stead job status JOB` shows why a job is not placed".to_owned()
        } else {
            format!("hint: move its allocations away with `stead node drain -enable {short_id}`")
        });
    } else if args.disable && super::is_last_eligible(&client, id).await {
        output::note(format!(
            "warning: no other node is eligible, so no job is started, updated or rescheduled \
             until `stead node eligibility -enable {short_id}`"
        ));
    }
    Ok(0)
}
