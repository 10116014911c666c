//! The `eval delete` command.

use serde_json::json;
use stead_api_client::v1;
use stead_view::{Evaluation, SchedulerConfigResponse};

use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::request::decode;
use crate::{output, resolve};

/// Delete evaluations
///
/// The eval broker must be paused first, with `stead operator scheduler set-config
/// -pause-eval-broker=true`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Evaluation IDs or ID prefixes
    #[arg(required_unless_present = "filter", value_name = "evaluation")]
    evals: Vec<String>,
    /// Filter expression that selects the evaluations to delete
    #[arg(long, conflicts_with = "evals")]
    filter: Option<String>,
    /// Accepted for Nomad compatibility; this command never prompts
    #[arg(long, short = 'y')]
    yes: bool,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let SchedulerConfigResponse { scheduler_config } =
        client.call(v1::scheduler(), "Error querying scheduler configuration").await?;
    if !scheduler_config.pause_eval_broker {
        for (when, value) in [
            ("To delete evaluations you must first pause", true),
            ("After the deletion is complete, unpause", false),
        ] {
            output::line(format!(
                "{when} the eval broker by running \"stead operator scheduler set-config \
                 -pause-eval-broker={value}\""
            ));
        }
        return Err(Failure::new("Eval broker is not paused"));
    }
    let mut ids = Vec::new();
    for eval in &args.evals {
        ids.push(decode::<Evaluation>(resolve::eval_json(&client, eval).await?)?.id);
    }
    let body = json!({ "EvalIDs": ids, "Filter": args.filter });
    let deleted = client.call(v1::delete_evals().body(&body), "Error deleting evaluations").await?;
    output::line(format!("Successfully deleted {} evaluations", deleted.count));
    Ok(0)
}
