//! The top-level `status` command, which searches for an ID and delegates to the matching `status`
//! subcommand.

use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};

use super::connection::{Connection, failed};
use super::exit::{Failure, Outcome};
use super::output_format::OutputFormat;
use super::{alloc, eval, job, node};

/// List jobs, or show any object by ID or ID prefix
///
/// The ID may belong to a job, allocation, evaluation, deployment or node.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// ID or ID prefix; omit it to list jobs
    #[arg(value_name = "identifier")]
    id: Option<String>,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

pub(super) async fn run(args: Args, connection: &Connection) -> Outcome {
    let Some(id) = args.id else {
        let jobs = job::status::Args::new(None, args.verbose);
        return job::status::run(jobs, connection).await;
    };
    let body = Bytes::from(json!({ "Prefix": id, "Context": "all" }).to_string());
    let what = "Error querying search";
    let response = connection
        .client()
        .send(Method::PUT, "/v1/search", &[], Some(body))
        .await
        .map_err(failed(what))?;
    let response: Value = response.json().map_err(failed(what))?;
    let matches = |context: &str| response["Matches"][context].as_array().map_or(0, Vec::len);
    let exact_job = response["Matches"]["jobs"]
        .as_array()
        .is_some_and(|jobs| jobs.iter().any(|job| job == id.as_str()));
    let contexts: Vec<&str> = ["jobs", "allocs", "nodes", "evals", "deployment"]
        .into_iter()
        .filter(|c| matches(c) > 0)
        .collect();
    let verbose = args.verbose;
    match contexts.as_slice() {
        [] => Err(Failure::new(format!("Unable to resolve ID: \"{id}\""))),
        _ if exact_job => show_job(id, verbose, connection).await,
        ["jobs"] => show_job(id, verbose, connection).await,
        ["allocs"] => {
            let args = alloc::status::Args {
                alloc: Some(id),
                short: false,
                stats: false,
                form: OutputFormat::default(),
                verbose,
            };
            alloc::status::run(args, connection).await
        }
        ["nodes"] => {
            let args = node::status::Args::new(id, verbose);
            node::status::run(args, connection).await
        }
        ["evals"] => {
            let args = eval::status::Args {
                eval: id,
                monitor: false,
                form: OutputFormat::default(),
                verbose,
            };
            eval::status::run(args, connection).await
        }
        ["deployment"] => {
            let found = super::resolve::deployment(&connection.client(), &id).await?;
            super::output::line(super::deployment::status::detail(&found, verbose));
            Ok(0)
        }
        several => Err(Failure::new(format!(
            "Multiple matches found for id \"{id}\": {}\nhint: use a longer prefix, or a specific command such as `stead alloc status {id}`",
            several.join(", ")
        ))),
    }
}

async fn show_job(id: String, verbose: bool, connection: &Connection) -> Outcome {
    let args = job::status::Args::new(Some(id), verbose);
    job::status::run(args, connection).await
}
