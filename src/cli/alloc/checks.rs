//! The `alloc checks` command.

use serde_json::Value;

use crate::cli::client::{Client, escape};
use crate::cli::connection::{Connection, failed};
use crate::cli::exit::Outcome;
use crate::cli::format::{self, number, text};
use crate::cli::output::{self, row, table};
use crate::cli::output_format::OutputFormat;
use crate::cli::resolve;

/// Show the health check results of an allocation
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Args {
    /// Allocation ID or ID prefix
    alloc: String,
    #[command(flatten)]
    form: OutputFormat,
    /// Accepted for Nomad compatibility; all details are always shown
    #[arg(long)]
    verbose: bool,
}

pub(in crate::cli) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let alloc = resolve::alloc(&client, &args.alloc).await?;
    let path = path(&alloc);
    let found: Value =
        client.get_json(&path, &[]).await.map_err(failed("Error querying allocation checks"))?;
    if let Some(text) = args.form.render(&found)? {
        output::line(text);
        return Ok(0);
    }
    let checks: Vec<&Value> = found.as_object().into_iter().flat_map(|map| map.values()).collect();
    output::line(format!("Status of {} Nomad Service Checks\n", checks.len()));
    for check in checks {
        output::line(format!("{}\n", detail(check)));
    }
    Ok(0)
}

fn path(alloc: &Value) -> String {
    format!("/v1/client/allocation/{}/checks", escape(text(alloc, "ID")))
}

fn detail(check: &Value) -> String {
    let mut rows = vec![
        ("ID", text(check, "ID").to_owned()),
        ("Name", text(check, "Check").to_owned()),
        ("Group", text(check, "Group").to_owned()),
        ("Task", task(check)),
        ("Service", text(check, "Service").to_owned()),
        ("Status", text(check, "Status").to_owned()),
    ];
    if number(check, "StatusCode") != 0 {
        rows.push(("StatusCode", number(check, "StatusCode").to_string()));
    }
    rows.push(("Mode", text(check, "Mode").to_owned()));
    rows.push(("Timestamp", format::time(number(check, "Timestamp") * 1_000_000_000)));
    rows.push(("Output", text(check, "Output").to_owned()));
    let rows: Vec<Vec<String>> =
        rows.into_iter().map(|(key, value)| vec![key.to_owned(), "=".to_owned(), value]).collect();
    table(&rows)
}

fn task(check: &Value) -> String {
    match text(check, "Task") {
        "" => "(group)".to_owned(),
        task => task.to_owned(),
    }
}

/// Formats a table of the allocation's checks for `alloc status`. Returns `None` if there are none
/// or the request fails.
pub(super) async fn summary(client: &Client, alloc: &Value) -> Option<String> {
    let found: Value = client.get_json(&path(alloc), &[]).await.ok()?;
    let mut rows: Vec<Vec<String>> = found
        .as_object()?
        .values()
        .map(|check| {
            let plain = |field: &str| text(check, field).to_owned();
            vec![plain("Service"), task(check), plain("Check"), plain("Mode"), plain("Status")]
        })
        .collect();
    rows.sort();
    rows.insert(0, row(["Service", "Task", "Name", "Mode", "Status"]));
    Some(format!("Nomad Service Checks:\n{}", table(&rows)))
}
