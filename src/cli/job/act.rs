//! ◇ `job allocs|deployments|eval|promote`.

use serde_json::{Value, json};

use crate::cli::client::{Client, escape};
use crate::cli::connection::{Connection, failed, put};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::format::{self, list, text};
use crate::cli::job::status::allocs_table;
use crate::cli::monitor::{self, Follow};
use crate::cli::output_format::Form;
use crate::cli::{deployment, output, resolve};

pub(super) async fn of_job<T: serde::de::DeserializeOwned>(
    client: &Client,
    (namespace, id): &(String, String),
    what: &str,
) -> Result<T, Failure> {
    let path = format!("/v1/job/{}/{what}", escape(id));
    let error = format!("Error retrieving {what}");
    let query = [("namespace", namespace.as_str())];
    client.get_json(&path, &query).await.map_err(failed(&error))
}

/// Show a job's allocations
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct AllocsArgs {
    /// The job: its ID or the beginning of it
    job: String,
    /// Also those of earlier jobs of the same ID
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    form: Form,
    /// Show whole ids and more columns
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
    let form = args.form.of(&json!(allocs))?;
    output::line(form.unwrap_or_else(|| allocs_table(&allocs, args.verbose)));
    Ok(0)
}

/// Show a job's deployments
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "flags of a command")]
pub(in crate::cli) struct DeploymentsArgs {
    /// The job: its ID or the beginning of it
    job: String,
    /// Only the latest, in detail
    #[arg(long)]
    latest: bool,
    /// Also those of an earlier job of this name (they are always shown; for scripts that pass it)
    #[arg(long, conflicts_with = "latest")]
    all: bool,
    #[command(flatten)]
    form: Form,
    /// Show whole ids
    #[arg(long)]
    verbose: bool,
}

pub(in crate::cli) async fn deployments(args: DeploymentsArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let job = resolve::job(&client, &args.job).await?;
    let what = if args.latest { "deployment" } else { "deployments" };
    let found: Value = of_job(&client, &job, what).await?;
    let is_none = found.is_null() || found.as_array().is_some_and(Vec::is_empty);
    if let Some(text) = args.form.of(&found)? {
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

/// Let the scheduler look at a job
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct EvalArgs {
    /// The job: its ID or the beginning of it
    job: String,
    /// Replace failed allocations whatever their policy says
    #[arg(long)]
    force_reschedule: bool,
    #[command(flatten)]
    follow: Follow,
}

pub(in crate::cli) async fn eval(args: EvalArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let (namespace, id) = resolve::job(&client, &args.job).await?;
    let path = format!("/v1/job/{}/evaluate", escape(&id));
    let body = json!({ "JobID": id, "EvalOptions": { "ForceReschedule": args.force_reschedule } });
    let query = [("namespace", namespace.as_str())];
    let answer = put(&client, &path, &query, &body, "Error evaluating job").await?;
    let eval = text(&answer, "EvalID");
    if args.follow.detach {
        output::line(format!("Created eval ID: \"{}\"", format::id(eval, args.follow.verbose)));
        return Ok(0);
    }
    monitor::evaluation(&client, eval, args.follow.verbose).await
}

/// Promote the canaries of a job's latest deployment
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct PromoteArgs {
    /// The job: its ID or the beginning of it
    job: String,
    /// Only this group's; may be given several times
    #[arg(long)]
    group: Vec<String>,
    #[command(flatten)]
    follow: Follow,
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

/// The commands of a job's tasks that people may run by name, as `job status` shows them.
pub(super) fn actions_table(actions: &Value) -> Option<String> {
    let actions = actions.as_array().filter(|actions| !actions.is_empty())?;
    let mut rows = vec![output::row(["Action Name", "Task Group", "Task"])];
    rows.extend(actions.iter().map(|action| {
        ["Name", "TaskGroupName", "TaskName"].map(|field| text(action, field).to_owned()).to_vec()
    }));
    Some(output::table(&rows))
}

/// Names in a list, as people read them.
pub(super) fn names(value: &Value, field: &str) -> String {
    let names: Vec<&str> = list(value, field).iter().filter_map(Value::as_str).collect();
    format::or_none(&names.join(", "))
}
