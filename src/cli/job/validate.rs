//! The `job validate` command.

use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};

use super::source::{self, SourceArgs};
use crate::cli::client::ClientError;
use crate::cli::connection::{Connection, failed};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::format::{list, text};
use crate::cli::output;

/// Check a job file without submitting it
///
/// The servers validate the job if an agent is reachable. Otherwise it is validated locally,
/// without the checks that need cluster state.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Args {
    #[command(flatten)]
    source: SourceArgs,
}

pub(in crate::cli) async fn run(args: Args, connection: &Connection) -> Outcome {
    let parsed = source::read(&args.source, connection).await?;
    let body = Bytes::from(json!({ "Job": parsed.job }).to_string());
    let (client, place) = (connection.client(), parsed.namespace_query());
    let response = client.send(Method::PUT, "/v1/validate/job", &place, Some(body)).await;
    let (errors, text_of_errors, warnings) = match response {
        Ok(response) => {
            let response: Value = response.json().map_err(failed("Error validating job"))?;
            let errors = list(&response, "ValidationErrors").len();
            (errors, text(&response, "Error").to_owned(), text(&response, "Warnings").to_owned())
        }
        Err(ClientError::Connect { .. }) => source::validate_locally(parsed.job)?,
        Err(error) => return Err(failed("Error validating job")(error)),
    };
    if !warnings.is_empty() {
        output::line(format!("Job Warnings:\n{warnings}\n"));
    }
    if errors > 0 || !text_of_errors.is_empty() {
        return Err(Failure::new(format!("Job validation errors:\n{text_of_errors}")));
    }
    output::line("Job validation successful");
    Ok(0)
}
