//! The `backup repair` command.

use serde_json::json;
use stead_api_client::v1;

use super::operation;
use super::target::DeleteFlags;
use crate::client::Client;
use crate::exit::Outcome;
use crate::output_format::OutputFormat;
use crate::request::decode;

/// Repair damaged repositories, and name the files that are lost
///
/// Downloads all data of each target, and keeps everything that is readable. Backups that have lost
/// files become partial, and the next backup uploads those files again. An append-only target needs
/// credentials that can delete, which are not stored.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Return without waiting for the result
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    target: DeleteFlags,
    #[command(flatten)]
    format: OutputFormat,
}

pub(super) async fn run(args: &Args, client: &Client) -> Outcome {
    let context = "Error starting the repair";
    let started = args.target.put(client, v1::repair_backups().json(), json!({}), context).await?;
    operation::finish(client, decode(started)?, args.detach, &args.format).await
}
