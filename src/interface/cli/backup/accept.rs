//! The `backup accept` command.

use serde_json::json;
use stead_api_client::v1;
use stead_view::BackupItem;

use crate::connection::Connection;
use crate::exit::Outcome;
use crate::output;
use crate::output_format::OutputFormat;
use crate::request::decode;

/// Let the kept copies of data that is smaller, gone or unused expire
///
/// Also accepts that a disk is gone for good, and ends the backups of a folder whose job was
/// removed. Needs a management token.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Volumes or dumps, as `backup status` names them, or deleted apps
    #[arg(value_name = "name", required = true)]
    names: Vec<String>,
    /// Name of the node, if several have such an item
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    #[command(flatten)]
    format: OutputFormat,
}

pub(super) async fn run(args: Args, connection: &Connection) -> Outcome {
    let namespace = connection.namespace().filter(|name| name != "*").unwrap_or_default();
    let node = args.node.unwrap_or_default();
    let body = json!({ "Names": args.names, "Node": node, "Namespace": namespace });
    let (client, context) = (connection.client(), "Error accepting the change");
    let accepted = client.call(v1::accept_loss().body(&body), context).await?;
    if let Some(text) = args.format.render(&accepted)? {
        output::line(text);
        return Ok(0);
    }
    for item in decode::<Vec<BackupItem>>(accepted)? {
        output::line(format!("Accepted the change of {}", item.label()));
    }
    output::note("hint: `stead backup run` takes a backup now");
    Ok(0)
}
