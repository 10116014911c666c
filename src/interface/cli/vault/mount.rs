//! The `vault mount` and `vault mounts` commands.

use serde_json::json;
use stead_api_client::v1;
use stead_model::vault::Mount;

use super::at;
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::output::{self, row, table};
use crate::output_format::OutputFormat;

/// Record the KV version of a mount
///
/// Without a record, a path with `data/` after its first segment is read as KV v2, and any other
/// path as KV v1.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Path of the mount, such as `secret`
    path: String,
    /// KV version: 1 or 2
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=2))]
    version: u8,
    /// Delete the record instead; the secrets remain
    #[arg(long, conflicts_with = "version")]
    delete: bool,
}

/// Output flags of `mounts`
#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    format: OutputFormat,
}

pub(super) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    if args.delete {
        client.call(at(v1::delete_vault_mount, &args.path)?, "Error deleting mount").await?;
        output::line(format!("Deleted the record of mount {:?}", args.path));
    } else {
        let body = json!({ "Type": "kv", "Version": args.version });
        client
            .call(at(v1::put_vault_mount, &args.path)?.body(&body), "Error writing mount")
            .await?;
        output::line(format!("Mount {:?} is KV version {}", args.path, args.version));
    }
    Ok(0)
}

pub(super) async fn list(args: ListArgs, connection: &Connection) -> Outcome {
    let mounts = connection.client().call(v1::vault_mounts(), "Error listing mounts").await?;
    args.format.print(mounts, |mounts: Vec<Mount>| {
        if mounts.is_empty() {
            return "No mounts found".to_owned();
        }
        let mut rows = vec![row(["Path", "Type", "Version"])];
        rows.extend(mounts.into_iter().map(|it| vec![it.path, it.engine, it.version.to_string()]));
        table(&rows)
    })
}
