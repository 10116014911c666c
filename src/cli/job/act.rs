//! The `job allocs`, `job deployments`, `job eval` and `job promote` commands.

use serde_json::{Value, json};

use crate::cli::client::{Client, escape};
use crate::cli::connection::{Connection, failed, put};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::format::{self, list, text};
use crate::cli::job::status::allocs_table;
use crate::cli::monitor::{self, MonitorArgs};
use crate::cli::output_format::OutputFormat;
use crate::cli::{deployment, output, resolve};

pub(super) async fn of_job<T: serde::de::DeserializeOwned>(
    client: &Client,
    (namespace, id): &(String, String),
    context: &str,
) -> Result<T, Failure> {
    let path = format!("/v1/job/{}/{context}", escape(id));
    let error = format!("Error retrieving {context}");
    let query = [("namespace", namespace.as_str())];
    client.get_json(&path, &query).await.map_err(failed(&error))
}

/// List the allocations of a job
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct AllocsArgs {
    /// Job ID or ID prefix
    job: String,
    /// Include allocations of purged jobs with the same ID
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    form: OutputFormat,
    /// Show full IDs and additional columns
    #[arg(long)]
    verbose: bool,
}

pub(in crate::cli) async fn allocs(args: AllocsArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let (namespace, id) = resolve::job(&client, &args.job).await?;
    let all = if args.all { "true" } else { "false" };
    let allocs: Vec<Value> = client
        .get_json(
            &format!("/v1/job/{}/allocations", escape(&id)),
            &[("namespace", namespace.as_str()), ("all", all)],
        )
        .await
        .map_err(failed("Error retrieving allocations"))?;
    let form = args.form.render(&json!(allocs))?;
    output::line(form.unwrap_or_else(|| allocs_table(&allocs, args.verbose)));
    Ok(0)
}

/// List the deployments of a job
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(in crate::cli) struct DeploymentsArgs {
    /// Job ID or ID prefix
    job: String,
    /// Show only the latest deployment, in detail
    #[arg(long)]
    latest: bool,
    /// Accepted for Nomad compatibility; deployments of purged jobs with the same ID are always
    /// included
    #[arg(long, conflicts_with = "latest")]
    all: bool,
    #[command(flatten)]
    form: OutputFormat,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

pub(in crate::cli) async fn deployments(args: DeploymentsArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let job = resolve::job(&client, &args.job).await?;
    let context = if args.latest { "deployment" } else { "deployments" };
    let found: Value = of_job(&client, &job, context).await?;
    let is_none = found.is_null() || found.as_array().is_some_and(Vec::is_empty);
    if let Some(text) = args.form.render(&found)? {
        output::line(text);
        return Ok(0);
    }
    output::line(match found {
        _ if is_none => "No deployments found".to_owned(),
        Value::Array(list) => deployment::list::list_table(list, args.verbose),
        one => deployment::status::detail(&one, args.verbose),
    });
    Ok(0)
}

/// Create a new evaluation for a job
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct EvalArgs {
    /// Job ID or ID prefix
    job: String,
    /// Reschedule failed allocations even if their reschedule policy is exhausted
    #[arg(long)]
    force_reschedule: bool,
    #[command(flatten)]
    follow: MonitorArgs,
}

pub(in crate::cli) async fn eval(args: EvalArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let (namespace, id) = resolve::job(&client, &args.job).await?;
    let path = format!("/v1/job/{}/evaluate", escape(&id));
    let body = json!({ "JobID": id, "EvalOptions": { "ForceReschedule": args.force_reschedule } });
    let query = [("namespace", namespace.as_str())];
    let response = put(&client, &path, &query, &body, "Error evaluating job").await?;
    let eval = text(&response, "EvalID");
    if args.follow.detach {
        output::line(format!("Created eval ID: \"{}\"", format::id(eval, args.follow.verbose)));
        return Ok(0);
    }
    monitor::evaluation(&client, eval, args.follow.verbose).await
}

/// Promote the canaries of a job's latest deployment
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct PromoteArgs {
    /// Job ID or ID prefix
    job: String,
    /// Task group to promote; repeatable [default: all groups]
    #[arg(long)]
    group: Vec<String>,
    #[command(flatten)]
    follow: MonitorArgs,
}

pub(in crate::cli) async fn promote(args: PromoteArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let job = resolve::job(&client, &args.job).await?;
    let latest: Value = of_job(&client, &job, "deployment").await?;
    if latest.is_null() {
        return Err(Failure::new(format!("Job \"{}\" has no deployment to promote", job.1)));
    }
    deployment::control::promote_one(&client, &latest, &args.group, args.follow).await
}

/// Formats the table of a job's actions for `job status`.
pub(super) fn actions_table(actions: &Value) -> Option<String> {
    let actions = actions.as_array().filter(|actions| !actions.is_empty())?;
    let mut rows = vec![output::row(["Action Name", "Task Group", "Task"])];
    rows.extend(actions.iter().map(|action| {
        ["Name", "TaskGroupName", "TaskName"].map(|field| text(action, field).to_owned()).to_vec()
    }));
    Some(output::table(&rows))
}

/// Formats a list of names, comma-separated.
pub(super) fn names(value: &Value, field: &str) -> String {
    let names: Vec<&str> = list(value, field).iter().filter_map(Value::as_str).collect();
    format::or_none(&names.join(", "))
}
