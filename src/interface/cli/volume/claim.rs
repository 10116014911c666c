//! The `volume claim` commands.

use stead_api_client::v1;
use stead_model::host_volume::TaskGroupClaim;

use crate::client::Client;
use crate::exit::{Failure, Outcome};
use crate::format;
use crate::output::{self, row, table};
use crate::output_format::OutputFormat;

const LIST_CONTEXT: &str = "Error listing task group host volume claims";

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    Delete(DeleteArgs),
    List(ListArgs),
}

/// Delete a claim, so that its group may start on another volume
#[derive(Debug, clap::Args)]
pub(crate) struct DeleteArgs {
    /// Claim ID or ID prefix
    claim: String,
    /// Do not ask for a confirmation
    #[arg(short, long)]
    yes: bool,
}

/// List the claims of groups that request a host volume with `sticky = true`
#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    /// List only the claims of this job
    #[arg(long)]
    job: Option<String>,
    /// List only the claims of this group
    #[arg(long)]
    group: Option<String>,
    /// List only the claims on volumes with this name
    #[arg(long, value_name = "NAME")]
    volume_name: Option<String>,
    #[command(flatten)]
    format: OutputFormat,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

pub(super) async fn run(command: Command, client: &Client) -> Outcome {
    let args = match command {
        Command::Delete(args) => return delete(&args, client).await,
        Command::List(args) => args,
    };
    let filters =
        [("job_id", &args.job), ("task_group", &args.group), ("volume_name", &args.volume_name)];
    let query: Vec<_> =
        filters.into_iter().filter_map(|(key, value)| Some((key, value.as_deref()?))).collect();
    let claims = client.call(v1::volume_claims().query(&query).json(), LIST_CONTEXT).await?;
    args.format.print(claims, |claims: Vec<TaskGroupClaim>| claims_table(&claims, args.verbose))
}

fn claims_table(claims: &[TaskGroupClaim], verbose: bool) -> String {
    if claims.is_empty() {
        return "No task group host volume claims found".to_owned();
    }
    let mut rows = vec![row(["ID", "Namespace", "Job ID", "Volume ID", "Volume Name"])];
    rows.extend(claims.iter().map(|claim| {
        let [id, volume] = [&claim.id, &claim.volume_id].map(|id| format::id(id, verbose));
        row([&id, &claim.namespace, &claim.job_id, &volume, &claim.volume_name])
    }));
    table(&rows)
}

async fn delete(args: &DeleteArgs, client: &Client) -> Outcome {
    let prefix = &args.claim;
    let mut claims = client.call(v1::volume_claims(), LIST_CONTEXT).await?;
    claims.retain(|claim| !prefix.is_empty() && claim.id.starts_with(prefix));
    let TaskGroupClaim { id, namespace, job_id, task_group_name, volume_name, .. } =
        match claims.as_slice() {
            [] => return Err(Failure::new(format!("No claim(s) with prefix \"{prefix}\" found"))),
            [only] => only,
            several => {
                let claims = claims_table(several, true);
                return Err(Failure::new(format!("Prefix matched multiple claims\n\n{claims}")));
            }
        };
    let prompt = format!(
        "Group \"{task_group_name}\" of job \"{job_id}\" may then start on another volume \
         \"{volume_name}\", without its data. Delete the claim? [y/N]"
    );
    if !args.yes && !output::confirm(&prompt)? {
        output::line("The claim was not deleted");
        return Ok(0);
    }
    let call = v1::delete_volume_claim(id).namespace(namespace.as_str());
    client.call(call, "Error deleting claim").await?;
    output::line(format!("Task group host volume claim {id} successfully deleted"));
    Ok(0)
}
