//! The `volume snapshot` commands.

use serde_json::json;
use stead_api_client::v1;
use stead_model::csi::{Snapshot, SnapshotList};

use super::resolve::{self, Prefix};
use super::{Kind, client_with_secrets, key_values};
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::output::{self, row, table};
use crate::output_format::OutputFormat;
use crate::request::decode;
use crate::{format, plugin};

/// Length of a provider's volume ID without `-verbose`, as in Nomad.
const SHORT_VOLUME_ID_LEN: usize = 12;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    Create(CreateArgs),
    Delete(DeleteArgs),
    List(ListArgs),
}

/// Create a snapshot of a CSI volume at its provider
#[derive(Debug, clap::Args)]
pub(crate) struct CreateArgs {
    /// Volume ID, ID prefix or name
    volume: String,
    /// Name of the snapshot
    name: String,
    /// Parameter for the plugin; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    parameter: Vec<String>,
    /// Secret for the plugin, in addition to the volume's; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    secret: Vec<String>,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

/// Delete a snapshot at its provider
#[derive(Debug, clap::Args)]
pub(crate) struct DeleteArgs {
    /// Plugin ID
    plugin: String,
    /// Snapshot ID
    snapshot: String,
    /// Secret for the plugin; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    secret: Vec<String>,
}

/// List the snapshots that a provider has
#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    /// Plugin ID or ID prefix [default: the only plugin]
    #[arg(long)]
    plugin: Option<String>,
    /// Secret for the plugin; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    secret: Vec<String>,
    /// Maximum number of results per page
    #[arg(long, value_name = "COUNT", default_value_t = 30)]
    per_page: u32,
    /// Pagination token printed by the previous page
    #[arg(long, value_name = "TOKEN")]
    page_token: Option<String>,
    #[command(flatten)]
    format: OutputFormat,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::Create(args) => create(&args, connection).await,
        Command::List(args) => list(&args, connection).await,
        Command::Delete(args) => {
            let client = client_with_secrets(connection, &args.secret)?;
            let query = [("plugin_id", args.plugin.as_str()), ("snapshot_id", &args.snapshot)];
            let call = v1::delete_volume_snapshot().query(&query);
            client.call(call, "Error deleting snapshot").await?;
            Ok(0)
        }
    }
}

async fn create(args: &CreateArgs, connection: &Connection) -> Outcome {
    let secrets = key_values("secret", &args.secret)?;
    let parameters = key_values("parameter", &args.parameter)?;
    if !secrets.is_empty() {
        connection.warn_if_unencrypted("the secret");
    }
    let client = connection.client();
    let volume = resolve::volume(&client, Some(Kind::Csi), &args.volume, Prefix::Any).await?;
    let body = json!({ "Snapshots": [{
        "SourceVolumeID": volume.id, "Name": args.name, "Secrets": secrets, "Parameters": parameters,
    }] });
    let call = v1::snapshot_volume().query(&volume.query()).body(&body);
    let created = client.call(call, "Error snapshotting volume").await?;
    output::line(snapshots_table(&decode::<SnapshotList>(created)?.snapshots, args.verbose));
    Ok(0)
}

async fn list(args: &ListArgs, connection: &Connection) -> Outcome {
    let client = client_with_secrets(connection, &args.secret)?;
    let prefix = args.plugin.as_deref().unwrap_or_default();
    let plugin = plugin::resolve(&connection.client(), prefix).await?;
    let per_page = args.per_page.to_string();
    let mut query = vec![("plugin_id", plugin.as_str()), ("per_page", per_page.as_str())];
    query.extend(args.page_token.as_deref().map(|token| ("next_token", token)));
    let context = format!("Error querying CSI external snapshots for plugin \"{plugin}\"");
    let json = client.call(v1::volume_snapshots().query(&query), &context).await?;
    if let Some(text) = args.format.render(&json)? {
        output::line(text);
        return Ok(0);
    }
    let SnapshotList { snapshots, next_token } = decode(json)?;
    if snapshots.is_empty() {
        output::note("No snapshots");
    } else {
        output::line(snapshots_table(&snapshots, args.verbose));
    }
    if !next_token.is_empty() {
        output::note(format!(
            "More results are available: repeat the command with -page-token {next_token}"
        ));
    }
    Ok(0)
}

fn snapshots_table(snapshots: &[Snapshot], verbose: bool) -> String {
    let length = if verbose { usize::MAX } else { SHORT_VOLUME_ID_LEN };
    let mut rows = vec![row(["Snapshot ID", "Volume ID", "Size", "Create Time", "Ready?"])];
    rows.extend(snapshots.iter().map(|snapshot| {
        vec![
            snapshot.id.clone(),
            snapshot.external_source_volume_id.chars().take(length).collect(),
            format::bytes(snapshot.size_bytes.unsigned_abs()),
            format::time(snapshot.create_time.max(0).saturating_mul(1_000_000_000)),
            snapshot.is_ready.to_string(),
        ]
    }));
    table(&rows)
}
