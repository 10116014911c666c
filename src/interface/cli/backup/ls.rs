//! The `backup ls` command.

use stead_api_client::v1;
use stead_backup::FileEntry;
use stead_sys::text::escape_controls;

use super::restore::Selection;
use super::{list, time, time_and_age};
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::format::bytes;
use crate::output::{pairs, row};
use crate::output_format::OutputFormat;

/// List the files of a volume in a backup
///
/// Lists one directory. `stead backup restore -volume NAME -path PATH` restores one of its entries.
/// Needs a management token.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Volume, as `backup status` names it
    #[arg(value_name = "volume")]
    volume: String,
    /// Directory or file in the volume [default: its root]
    #[arg(value_name = "path")]
    path: Option<String>,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    format: OutputFormat,
}

stead_api_client::views! { "PascalCase"
    struct Listing { backup_id as "BackupID": String, backup_time: i64, files: Vec<FileEntry> }
}

pub(super) async fn run(args: Args, connection: &Connection) -> Outcome {
    let mut request = args.selection.request(connection);
    (request.subject.volume, request.options.path) = (args.volume, args.path.unwrap_or_default());
    let (client, context) = (connection.client(), "Error listing the files");
    let response = client.call(v1::backup_files().body(&request), context).await?;
    args.format.print(response, |listing: Listing| {
        let header = ["Name", "Type", "Size", "Owner", "Mode", "Modified"];
        let files = list::with_header(&header, listing.files.iter().map(line));
        let files = if files.is_empty() { "The directory is empty".to_owned() } else { files };
        let backup = [("Backup", listing.backup_id), ("Time", time_and_age(listing.backup_time))];
        format!("{}\n\n{files}", pairs(&backup))
    })
}

fn line(file: &FileEntry) -> Vec<String> {
    let size = if file.kind == "dir" { "-".to_owned() } else { bytes(file.size) };
    let (owner, mode) = (format!("{}:{}", file.uid, file.gid), format!("{:04o}", file.mode));
    row([&escape_controls(&file.name, &[]), &file.kind, &size, &owner, &mode, &time(file.mtime)])
}
