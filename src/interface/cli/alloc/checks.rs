//! The `alloc checks` command.

use std::time::Duration;

use stead_api_client::v1;
use stead_view::{CheckResult, CheckResults};

use crate::client::Client;
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::output::{row, table};
use crate::output_format::OutputFormat;
use crate::{format, resolve};

/// Show the health check results of an allocation
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Allocation ID or ID prefix
    alloc: String,
    #[command(flatten)]
    format: OutputFormat,
    /// Accepted for Nomad compatibility; all details are always shown
    #[arg(long)]
    verbose: bool,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let alloc = resolve::alloc(&client, &args.alloc).await?;
    let checks =
        client.call(v1::alloc_checks(&alloc.id).json(), "Error querying allocation checks").await?;
    args.format.print(checks, |checks: CheckResults| {
        let mut sections = vec![format!("Status of {} Nomad Service Checks", checks.len())];
        sections.extend(checks.values().map(detail));
        sections.join("\n\n") + "\n"
    })
}

/// Fetches an allocation's check results. Returns no results on any error or after `timeout`.
pub(crate) async fn fetch_within(
    client: &Client,
    alloc_id: &str,
    timeout: Duration,
) -> CheckResults {
    let checks = tokio::time::timeout(timeout, client.find(v1::alloc_checks(alloc_id))).await;
    checks.ok().flatten().unwrap_or_default()
}

fn detail(check: &CheckResult) -> String {
    let field = |name: &str, value: &str| row([name, "=", value]);
    let mut rows = vec![
        field("ID", &check.id),
        field("Name", &check.check),
        field("Group", &check.group),
        field("Task", task(check)),
        field("Service", &check.service),
        field("Status", &check.status),
    ];
    if check.status_code != 0 {
        rows.push(field("StatusCode", &check.status_code.to_string()));
    }
    rows.push(field("Mode", &check.mode));
    rows.push(field("Timestamp", &format::time(check.timestamp.saturating_mul(1_000_000_000))));
    rows.push(field("Output", &check.output));
    table(&rows)
}

fn task(check: &CheckResult) -> &str {
    if check.task.is_empty() { "(group)" } else { &check.task }
}

/// Formats a table of the allocation's checks for `alloc status`. Returns `None` if there are none
/// or the request fails.
pub(super) async fn summary(client: &Client, alloc_id: &str) -> Option<String> {
    let checks =
        client.find(v1::alloc_checks(alloc_id).read_as::<Option<CheckResults>>()).await??;
    let cells = |check: &CheckResult| {
        row([&check.service, task(check), &check.check, &check.mode, &check.status])
    };
    let mut rows: Vec<Vec<String>> = checks.values().map(cells).collect();
    rows.sort();
    rows.insert(0, row(["Service", "Task", "Name", "Mode", "Status"]));
    Some(format!("Nomad Service Checks:\n{}", table(&rows)))
}
