//! The `job scale` and `job scaling-events` commands.

use std::collections::BTreeMap;

use serde_json::json;
use stead_api_client::v1;
use stead_model::reason::Refusal;
use stead_view::{GroupScaleStatus, Job};

use super::no_change;
use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::format;
use crate::monitor::MonitorArgs;
use crate::output::{self, row, table};
use crate::resolve::{self, JobRef};

async fn groups(
    client: &Client,
    job: &JobRef,
) -> Result<BTreeMap<String, GroupScaleStatus>, Failure> {
    let status = client.call(job.at(v1::job_scale), "Error querying job scale status").await?;
    Ok(status.task_groups)
}

/// Change the count of a task group
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Job ID or ID prefix
    job: String,
    /// Task group and new count; the group may be omitted if the job has only one
    #[arg(required = true, num_args = 1..=2, value_names = ["group", "count"])]
    group_and_count: Vec<String>,
    /// Scale only if the job's modify index equals this value
    #[arg(long, value_name = "INDEX")]
    check_index: Option<u64>,
    #[command(flatten)]
    monitor: MonitorArgs,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let (group, count) = match args.group_and_count.as_slice() {
        [group, count] => (Some(group.clone()), count),
        [count] => (None, count),
        _ => return Err(Failure::new("This command takes a job, a group, and a count")),
    };
    let count: u32 = count.parse().map_err(|_| {
        // Nomad's error text, which comes from Go's `strconv`.
        Failure::new(format!(
            "Failed to convert count string to int: strconv.Atoi: parsing \"{count}\": invalid \
             syntax"
        ))
    })?;
    let job = resolve::job(&client, &args.job).await?;
    let group = match group {
        Some(group) => group,
        None => only_group(&client, &job).await?,
    };
    let body = json!({
        "Count": count,
        "Target": { "Job": job.id, "Namespace": job.namespace, "Group": group },
        "Message": "submitted using the stead CLI",
        "JobModifyIndex": args.check_index.unwrap_or_default(),
    });
    let call = job.at(v1::scale_job).body(&body);
    let result = client.call(call, "Error scaling job").await.map_err(|failure| {
        if Refusal::of(&failure.text) != Some(Refusal::ActiveDeployment) {
            return failure;
        }
        let list = no_change::command("deployments", &job);
        failure
            .hint(format!("wait for it, or end it with `stead deployment fail`; {list} lists it"))
    })?;
    if result.is_unchanged() {
        let subject = format!("Task group \"{group}\" already has the count {count}");
        no_change::report(&client, &job, &result.eval_id, &subject).await;
    } else if client.find(job.at(v1::job)).await.is_some_and(|job: Job| job.stop) {
        let start = no_change::command("start", &job);
        output::note("No allocation was started: the job is stopped");
        output::note(format!(
            "hint: {start} restores the previous count; scale the job after that"
        ));
    }
    if args.monitor.detach {
        output::line("Job scale successful");
    }
    args.monitor.follow(&client, &result).await
}

/// Returns the job's only task group, or fails if it has several.
async fn only_group(client: &Client, job: &JobRef) -> Result<String, Failure> {
    let mut names: Vec<String> = groups(client, job).await?.into_keys().collect();
    if names.len() == 1 {
        return Ok(names.remove(0));
    }
    let (id, names) = (&job.id, names.join(", "));
    Err(Failure::new(format!("Job \"{id}\" has several task groups; specify one of: {names}")))
}

/// List the scaling events of a job
#[derive(Debug, clap::Args)]
pub(crate) struct EventsArgs {
    /// Job ID or ID prefix
    job: String,
    /// Show full IDs and additional columns
    #[arg(long)]
    verbose: bool,
}

pub(crate) async fn events(args: EventsArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let job = resolve::job(&client, &args.job).await?;
    let groups = groups(&client, &job).await?;
    let mut header = row(["Task Group", "Count", "PrevCount"]);
    if args.verbose {
        header.extend(row(["Error", "Message", "Eval ID"]));
    }
    header.extend(row(["Date"]));
    let mut rows = vec![header];
    for (name, group) in groups {
        for event in group.events {
            let count = event.count.map_or_else(String::new, |count| count.to_string());
            let mut cells = vec![name.clone(), count, event.previous_count.to_string()];
            if args.verbose {
                cells.extend([event.error.to_string(), event.message, event.eval_id]);
            }
            cells.push(format::time(event.time));
            rows.push(cells);
        }
    }
    output::line(if rows.len() == 1 { "No events found".to_owned() } else { table(&rows) });
    Ok(0)
}
