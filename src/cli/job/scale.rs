//! The `job scale` and `job scaling-events` commands.

use serde_json::{Value, json};

use crate::cli::client::{Client, escape};
use crate::cli::connection::{Connection, failed, put};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::format::{self, is_true, list, number, text};
use crate::cli::monitor::MonitorArgs;
use crate::cli::output::{self, row, table};
use crate::cli::resolve;

async fn groups(client: &Client, namespace: &str, id: &str) -> Result<Value, Failure> {
    let path = format!("/v1/job/{}/scale", escape(id));
    let status: Value = client
        .get_json(&path, &[("namespace", namespace)])
        .await
        .map_err(failed("Error querying job scale status"))?;
    Ok(status["TaskGroups"].clone())
}

/// Change the count of a task group
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Args {
    /// Job ID or ID prefix
    job: String,
    /// Task group and new count; the group may be omitted if the job has only one
    #[arg(required = true, num_args = 1..=2, value_names = ["group", "count"])]
    group_and_count: Vec<String>,
    /// Scale only if the job's modify index equals this value
    #[arg(long, value_name = "INDEX")]
    check_index: Option<u64>,
    #[command(flatten)]
    follow: MonitorArgs,
}

pub(in crate::cli) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let (group, count) = match args.group_and_count.as_slice() {
        [group, count] => (Some(group.clone()), count),
        [count] => (None, count),
        _ => return Err(Failure::new("This command takes a job, a group, and a count")),
    };
    let count: u32 = count.parse().map_err(|_| {
        // Nomad's error text, which comes from Go's `strconv`.
        Failure::new(format!(
            "Failed to convert count string to int: strconv.Atoi: parsing \"{count}\": invalid syntax"
        ))
    })?;
    let (namespace, id) = resolve::job(&client, &args.job).await?;
    let group = match group {
        Some(group) => group,
        None => only_group(&client, &namespace, &id).await?,
    };
    let body = json!({
        "Count": count,
        "Target": { "Job": id, "Namespace": namespace, "Group": group },
        "Message": "submitted using the stead CLI",
        "JobModifyIndex": args.check_index.unwrap_or_default(),
    });
    let path = format!("/v1/job/{}/scale", escape(&id));
    let query = [("namespace", namespace.as_str())];
    let response = put(&client, &path, &query, &body, "Error scaling job").await?;
    if args.follow.detach {
        output::line("Job scale successful");
    }
    args.follow.monitor_response(&client, &response).await
}

/// Returns the job's only task group, or fails if it has several.
async fn only_group(client: &Client, namespace: &str, id: &str) -> Result<String, Failure> {
    let groups = groups(client, namespace, id).await?;
    let names: Vec<&str> =
        groups.as_object().into_iter().flatten().map(|(name, _)| name.as_str()).collect();
    if let [only] = names.as_slice() {
        return Ok((*only).to_owned());
    }
    let names = names.join(", ");
    Err(Failure::new(format!("Job \"{id}\" has several task groups; specify one of: {names}")))
}

/// List the scaling events of a job
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct EventsArgs {
    /// Job ID or ID prefix
    job: String,
    /// Show full IDs and additional columns
    #[arg(long)]
    verbose: bool,
}

pub(in crate::cli) async fn events(args: EventsArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let (namespace, id) = resolve::job(&client, &args.job).await?;
    let groups = groups(&client, &namespace, &id).await?;
    let mut header = row(["Task Group", "Count", "PrevCount"]);
    if args.verbose {
        header.extend(row(["Error", "Message", "Eval ID"]));
    }
    header.extend(row(["Date"]));
    let mut rows = vec![header];
    for (name, group) in groups.as_object().into_iter().flatten() {
        for event in list(group, "Events") {
            let count = event["Count"].as_i64().map_or_else(String::new, |count| count.to_string());
            let mut cells = vec![name.clone(), count, number(event, "PreviousCount").to_string()];
            if args.verbose {
                cells.extend([
                    is_true(event, "Error").to_string(),
                    text(event, "Message").to_owned(),
                    text(event, "EvalID").to_owned(),
                ]);
            }
            cells.push(format::time(number(event, "Time")));
            rows.push(cells);
        }
    }
    output::line(if rows.len() == 1 { "No events found".to_owned() } else { table(&rows) });
    Ok(0)
}
