//! The `job validate` command.

use serde_json::json;
use stead_api_client::v1;
use stead_view::JobValidation;

use super::source::{self, SourceArgs};
use crate::client::ClientError;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::request::failed;

/// Check a job file without submitting it
///
/// The servers validate the job if an agent is reachable. Otherwise it is validated locally,
/// without the checks that need cluster state.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    source: SourceArgs,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let parsed = source::read(&args.source, connection).await?;
    let body = json!({ "Job": parsed.job });
    let (client, query) = (parsed.connection(connection).await.client(), parsed.namespace_query());
    let response = v1::validate_job().query(&query).body(&body).send(&client).await;
    let JobValidation { validation_errors, error, warnings } = match response {
        Err(ClientError::Connect { .. }) => source::validate_locally(parsed.job)?,
        response => response.map_err(failed("Error validating job"))?,
    };
    if !warnings.is_empty() {
        output::line(format!("Job Warnings:\n{warnings}\n"));
    }
    if !validation_errors.is_empty() || !error.is_empty() {
        return Err(Failure::new(format!("Job validation errors:\n{error}")));
    }
    output::line("Job validation successful");
    Ok(0)
}
