//! The top-level `status` command, which searches for an ID and delegates to the matching `status`
//! subcommand.

use serde_json::json;

use super::connection::Connection;
use super::exit::{Failure, Outcome};
use super::output_format::OutputFormat;
use super::request::{decode, put};
use super::response::SearchResult;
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
    let body = json!({ "Prefix": id, "Context": "all" });
    let response =
        put(&connection.client(), "/v1/search", &[], &body, "Error querying search").await?;
    let SearchResult { matches } = decode(response)?;
    let exact_job = matches.get("jobs").is_some_and(|jobs| jobs.contains(&id));
    let contexts: Vec<&str> = ["jobs", "allocs", "nodes", "evals", "deployment"]
        .into_iter()
        .filter(|context| matches.get(*context).is_some_and(|ids| !ids.is_empty()))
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
                format: OutputFormat::default(),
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
                format: OutputFormat::default(),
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
            "Multiple matches found for id \"{id}\": {}\n\
             hint: use a longer prefix, or a specific command such as `stead alloc status {id}`",
            several.join(", ")
        ))),
    }
}

async fn show_job(id: String, verbose: bool, connection: &Connection) -> Outcome {
    let args = job::status::Args::new(Some(id), verbose);
    job::status::run(args, connection).await
}
