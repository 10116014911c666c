//! The `deployment status` command.

use stead_api_client::v1;
use stead_view::Deployment;

use crate::connection::Connection;
use crate::exit::Outcome;
use crate::output::{pairs, row, table};
use crate::output_format::OutputFormat;
use crate::request::decode;
use crate::{format, monitor, resolve};

/// Show the status of a deployment
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Deployment ID or ID prefix; omit it with -json or -t to print all deployments
    #[arg(required_unless_present_any = ["json", "t"])]
    deployment: Option<String>,
    /// Monitor the deployment until it finishes
    #[arg(long)]
    monitor: bool,
    #[command(flatten)]
    format: OutputFormat,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let Some(prefix) = &args.deployment else {
        return resolve::all(&client, v1::deployments().json(), &args.format).await;
    };
    let json = resolve::deployment_json(&client, prefix).await?;
    if args.monitor && !args.format.is_given() {
        return monitor::deployment(&client, &decode::<Deployment>(json)?.id, args.verbose).await;
    }
    args.format.print(json, |deployment| detail(&deployment, args.verbose))
}

/// Formats a deployment, including its job ID and version.
pub(crate) fn detail(deployment: &Deployment, verbose: bool) -> String {
    let header = pairs(&[
        ("ID", format::id(&deployment.id, verbose)),
        ("Job ID", deployment.job_id.clone()),
        ("Job Version", deployment.job_version.to_string()),
        ("Status", deployment.status.clone()),
        ("Description", deployment.status_description.clone()),
    ]);
    format!("{header}\n\nDeployed\n{}", groups(deployment))
}

/// Formats a deployment for `job status`.
pub(crate) fn latest(deployment: &Deployment, verbose: bool) -> String {
    let header = pairs(&[
        ("ID", format::id(&deployment.id, verbose)),
        ("Status", deployment.status.clone()),
        ("Description", deployment.status_description.clone()),
    ]);
    format!("{header}\n\nDeployed\n{}", groups(deployment))
}

/// Formats the progress of each task group. Columns that apply to no group are omitted.
fn groups(deployment: &Deployment) -> String {
    let groups = &deployment.task_groups;
    if groups.is_empty() {
        return String::new();
    }
    let reverts = groups.values().any(|group| group.auto_revert);
    let canaries = groups.values().any(|group| group.desired_canaries > 0);
    let mut header = row(["Task Group"]);
    header.extend(reverts.then(|| "Auto Revert".to_owned()));
    header.extend(canaries.then(|| "Promoted".to_owned()));
    header.push("Desired".to_owned());
    header.extend(canaries.then(|| "Canaries".to_owned()));
    header.extend(row(["Placed", "Healthy", "Unhealthy", "Progress Deadline"]));
    let mut rows = vec![header];
    for (name, group) in groups {
        let if_canaries =
            |text: String| if group.desired_canaries > 0 { text } else { "N/A".to_owned() };
        let mut cells = vec![name.clone()];
        cells.extend(reverts.then(|| group.auto_revert.to_string()));
        cells.extend(canaries.then(|| if_canaries(group.promoted.to_string())));
        cells.push(group.desired_total.to_string());
        cells.extend(canaries.then(|| if_canaries(group.desired_canaries.to_string())));
        cells.extend([
            group.placed_allocs.to_string(),
            group.healthy_allocs.to_string(),
            group.unhealthy_allocs.to_string(),
            format::time(group.require_progress_by.0),
        ]);
        rows.push(cells);
    }
    table(&rows)
}
