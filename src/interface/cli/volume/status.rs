//! The `volume status` command.

use stead_api_client::v1;

use super::resolve::{self, Prefix};
use super::{Kind, csi_status, host_status};
use crate::client::Client;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::output_format::OutputFormat;
use crate::request::decode;

/// List volumes, or show the status of one volume
///
/// The usage and limit of host volumes are shown once one of them holds data or has a limit.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct Args {
    /// Volume ID, ID prefix or name; omit it to list volumes
    volume: Option<String>,
    /// Type of the volumes [default: both]
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<Kind>,
    /// List only the host volumes on this node, given by ID or ID prefix
    #[arg(long, conflicts_with = "volume")]
    node: Option<String>,
    /// List only the host volumes in this node pool
    #[arg(long, value_name = "POOL", conflicts_with = "volume")]
    node_pool: Option<String>,
    /// Omit capabilities and allocations
    #[arg(long)]
    short: bool,
    #[command(flatten)]
    format: OutputFormat,
    /// Show full IDs, and list the volumes that the storage providers report
    #[arg(long)]
    verbose: bool,
}

impl Args {
    /// Returns the arguments to show `volume`.
    pub(crate) fn new(volume: String, kind: Kind, verbose: bool) -> Self {
        Self { volume: Some(volume), kind: Some(kind), verbose, ..Self::default() }
    }
}

pub(crate) async fn run(args: Args, client: &Client) -> Outcome {
    if let Some(word) = &args.volume {
        return show(client, word, &args).await;
    }
    let is_filtered = args.node.is_some() || args.node_pool.is_some();
    match args.kind {
        Some(Kind::Csi) if is_filtered => {
            Err(Failure::new("-node and -node-pool can only be used with -type host"))
        }
        Some(kind) => list(client, kind, &args).await,
        None => {
            // A token may be authorized to list only one kind.
            let code = list(client, Kind::Host, &args).await.unwrap_or_else(|failure| {
                output::note(failure.text);
                failure.code
            });
            output::line("");
            Ok(list(client, Kind::Csi, &args).await?.max(code))
        }
    }
}

async fn show(client: &Client, word: &str, args: &Args) -> Outcome {
    let volume = resolve::volume(client, args.kind, word, Prefix::Any).await?;
    let call = match volume.kind {
        Kind::Host => volume.at(v1::host_volume).json(),
        Kind::Csi => volume.at(v1::csi_volume).json(),
    };
    let json = client.call(call, "Error querying volume").await?;
    if let Some(text) = args.format.render(&json)? {
        output::line(text);
        return Ok(0);
    }
    let allocs = decode::<v1::UsedBy>(json.clone())?.allocations;
    let (summary, sections) = match volume.kind {
        Kind::Host => host_status::detail(client, &decode(json)?).await,
        Kind::Csi => csi_status::detail(&decode(json)?, args.verbose),
    };
    output::line(summary);
    if !args.short {
        let allocs = crate::job::status::allocs_table(&allocs, args.verbose);
        output::line(format!("\n{}\n\nAllocations\n{allocs}", sections.join("\n\n")));
    }
    Ok(0)
}

async fn list(client: &Client, kind: Kind, args: &Args) -> Outcome {
    let node = match args.node.as_ref().filter(|_| kind == Kind::Host) {
        // The volumes of a node that has been garbage-collected are found by its full ID.
        Some(id) if uuid::Uuid::try_parse(id).is_ok() => Some(id.clone()),
        Some(prefix) => Some(crate::resolve::node(client, prefix).await?.id),
        None => None,
    };
    let mut query = vec![("type", kind.as_str())];
    query.extend(node.as_deref().map(|id| ("node_id", id)));
    query.extend(args.node_pool.as_deref().map(|pool| ("node_pool", pool)));
    let json = client.call(v1::volumes().query(&query).json(), kind.list_context()).await?;
    if let Some(text) = args.format.render(&json)? {
        output::line(text);
        return Ok(0);
    }
    match kind {
        Kind::Host => host_status::print_list(client, decode(json)?, args.verbose).await,
        Kind::Csi => {
            csi_status::print_list(decode(json)?);
            if args.verbose {
                return csi_status::print_external(client).await;
            }
        }
    }
    Ok(0)
}
