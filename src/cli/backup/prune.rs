//! The `backup prune` command.

use serde_json::json;
use stead_view::{BackupPrune, BackupPruneRequest};

use super::{list, operation};
use crate::client::Client;
use crate::exit::Outcome;
use crate::output_format::OutputFormat;
use crate::request::{decode, put};

/// Remove the backups that the retention does not keep, and free their space
///
/// A prune also runs on its own schedule. `stead backup configure` changes the retention.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// List the backups that would be kept and removed, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Return without waiting for the result
    #[arg(long, conflicts_with = "dry_run")]
    detach: bool,
    #[command(flatten)]
    format: OutputFormat,
}

pub(super) async fn run(args: &Args, client: &Client) -> Outcome {
    let body = json!(BackupPruneRequest { dry_run: args.dry_run });
    let response = put(client, "/v1/backup/prune", &[], &body, "Error pruning the backups").await?;
    match decode::<BackupPrune>(response.clone())?.operation {
        Some(started) => operation::finish(client, started, args.detach, &args.format).await,
        None => args.format.print(response, |plan: BackupPrune| describe(&plan)),
    }
}

fn describe(plan: &BackupPrune) -> String {
    let (kept, removed) = (plan.keep.len(), plan.remove.len());
    list::with_sections(
        format!("A prune would keep {kept} and remove {removed} of the backups"),
        [("Keep", list::backups(&plan.keep)), ("Remove", list::backups(&plan.remove))],
    )
}
