//! The top-level `status` command, which searches for an ID and delegates to the matching `status`
//! subcommand.

use std::collections::BTreeMap;

use serde_json::json;
use stead_api_client::v1;
use stead_view::SearchResult;

use super::connection::Connection;
use super::exit::{Failure, Outcome};
use super::output_format::OutputFormat;
use super::request::decode;
use super::volume::{self, Kind};
use super::{alloc, eval, job, node, plugin};

/// List jobs, or show any object by ID or ID prefix
///
/// The ID may belong to a job, allocation, evaluation, deployment, node, volume or plugin. A host
/// volume is also found by its name.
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
        connection.client().call(v1::search().body(&body).json(), "Error querying search").await?;
    let SearchResult { matches } = decode(response)?;
    let verbose = args.verbose;
    let client = connection.client();
    let show_volume =
        |id, kind| volume::status::run(volume::status::Args::new(id, kind, verbose), &client);
    match contexts(&matches, &id).as_slice() {
        [] => {
            let volumes = volume::resolve::list(&client, Kind::Host).await.unwrap_or_default();
            if volumes.iter().any(|volume| volume.name == id) {
                return show_volume(id, Kind::Host).await;
            }
            Err(Failure::new(format!("Unable to resolve ID: \"{id}\"")))
        }
        ["volumes"] => show_volume(id, Kind::Csi).await,
        ["host_volumes"] => show_volume(id, Kind::Host).await,
        ["plugins"] => plugin::status(plugin::Args::new(id, verbose), &client).await,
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

/// Returns the search contexts that match `id`. An exact match wins, and a job's before any other.
fn contexts(matches: &BTreeMap<String, Vec<String>>, id: &str) -> Vec<&'static str> {
    const CONTEXTS: [&str; 8] =
        ["jobs", "allocs", "nodes", "evals", "deployment", "volumes", "host_volumes", "plugins"];
    let ids = |context: &str| matches.get(context).map(Vec::as_slice).unwrap_or_default();
    match CONTEXTS.into_iter().find(|context| ids(context).iter().any(|found| found == id)) {
        Some(exact) => vec![exact],
        None => CONTEXTS.into_iter().filter(|context| !ids(context).is_empty()).collect(),
    }
}

async fn show_job(id: String, verbose: bool, connection: &Connection) -> Outcome {
    let args = job::status::Args::new(Some(id), verbose);
    job::status::run(args, connection).await
}
