//! The `backup prune` command.

use serde_json::json;
use stead_api_client::v1;
use stead_view::BackupPrune;

use super::target::{self, DeleteFlags};
use super::{list, operation};
use crate::client::Client;
use crate::exit::Outcome;
use crate::output_format::OutputFormat;
use crate::request::decode;

/// Remove the backups that the retention does not keep, and free their space
///
/// A prune also runs on its own schedule. `stead backup configure` changes the retention. An
/// append-only target needs credentials that can delete, which are not stored.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(crate) struct Args {
    /// List one target's backups that would be kept and removed, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Return without waiting for the result
    #[arg(long, conflicts_with = "dry_run")]
    detach: bool,
    /// Free the space at once, not after 23 hours. No other cluster may be writing to the target
    #[arg(long)]
    now: bool,
    #[command(flatten)]
    target: DeleteFlags,
    #[command(flatten)]
    format: OutputFormat,
}

pub(super) async fn run(args: &Args, client: &Client) -> Outcome {
    if args.now {
        target::list(client, "").await?;
    }
    let body = json!({"DryRun": args.dry_run, "Now": args.now});
    let response = args
        .target
        .put(client, v1::prune_backups().json(), body, "Error pruning the backups")
        .await?;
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
