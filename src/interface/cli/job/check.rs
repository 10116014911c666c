//! The `job check` command.

use std::path::PathBuf;

use serde_json::json;
use stead_migrate::check::{Checker, Cluster, Status, files};
use stead_migrate::{ApiError, Reader, identify, report};
use stead_preflight::job_check::AgentPreflight;

use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::{format, output};

/// Report what job files need in order to run
///
/// Says for each job whether it runs as it is, which agent settings it needs, or what blocks it,
/// and prints the agent configuration for all of them. Needs no agent. A reachable one does a dry
/// run of each task's start. Submits nothing. Exits with 2 if a job is blocked.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    /// Job files, or directories that are searched for .nomad, .hcl, .job and .json files
    #[arg(value_name = "path", required = true)]
    paths: Vec<PathBuf>,
    /// Value of an HCL variable, for the jobs that declare it; repeatable
    #[arg(long, value_name = "NAME=VALUE", allow_hyphen_values = true)]
    var: Vec<String>,
    /// File of HCL variable values; repeatable
    #[arg(long, value_name = "FILE")]
    var_file: Vec<String>,
    /// Judge the jobs for an agent with the default configuration, and contact none
    #[arg(long)]
    offline: bool,
    /// Print only the agent configuration
    #[arg(long, conflicts_with = "json")]
    agent_config: bool,
    /// Print the report as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let var_files: Result<_, _> =
        args.var_file.iter().map(|path| stead_jobspec::read_source(path)).collect();
    let inputs = stead_jobspec::Inputs {
        var_files: var_files.map_err(|error| Failure::new(stead_jobspec::format_error(&error)))?,
        vars: args.var,
        environment: super::source::environment(),
        strict: false,
    };
    let mut found = Vec::new();
    for root in &args.paths {
        let context = format!("failed to read {}", root.display());
        let paths = files::find(root).map_err(|error| Failure::with_context(&context, &error))?;
        found.extend(paths.iter().filter_map(|path| files::read(path, &inputs)));
    }
    if found.is_empty() {
        let hint = "a job file has a `job` block, and ends with .nomad, .hcl, .job or .json";
        return Err(Failure::new("no job file was found").hint(hint));
    }
    let client = connection.in_namespace("").client();
    let cluster = if args.offline { None } else { cluster(&client).await };
    if cluster.is_none() && !args.agent_config {
        output::note(
            "Without an agent, images, programs and free capacity are assumed to exist.\n",
        );
    }
    let mut checker = Checker::new(&AgentPreflight, cluster);
    for file in found {
        let added = checker.add_file(file).await;
        added.map_err(|error| Failure::with_context("failed to validate a job", &error))?;
    }
    let result = checker.finish();
    if args.agent_config {
        output::line(result.agent_config.trim_end());
        return Ok(0);
    }
    output::line(if args.json { format::json(&json!(result)) } else { report::jobs(&result) });
    Ok(if result.jobs.iter().any(|job| job.status == Status::Blocked) { 2 } else { 0 })
}

/// Reads the cluster, or explains why the jobs are judged without it. The address may be Nomad's.
async fn cluster(client: &Client) -> Option<Cluster<'_>> {
    let read = match identify::is_stead(Reader::new(&client.anonymous())).await {
        Ok(true) => Cluster::read(client).await,
        Ok(false) => Err(ApiError::Invalid("it is not stead".to_owned())),
        Err(_) => Err(ApiError::Invalid("it is not reachable".to_owned())),
    };
    let reason = match read {
        Ok(Some(cluster)) => return Some(cluster),
        Ok(None) => "it has no nodes".to_owned(),
        Err(error) => error.to_string(),
    };
    let address = &client.config().address;
    output::note(format!("Checking against the default configuration, not {address}: {reason}\n"));
    None
}
