//! The `node meta apply`, `node meta read` and `node config` commands.

use std::collections::BTreeMap;

use serde_json::json;
use stead_api_client::v1;
use stead_sys::sort::CollectMap as _;
use stead_view::NodeMeta;

use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::namespace::metadata;
use crate::output_format::OutputFormat;
use crate::{output, resolve};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    Apply(ApplyArgs),
    Read(ReadArgs),
}

/// Set or unset a node's dynamic metadata
///
/// Changes take effect without restarting the agent, and can be used in job constraints.
#[derive(Debug, clap::Args)]
pub(crate) struct ApplyArgs {
    /// Node ID or ID prefix [default: the local agent's node]
    #[arg(long, value_name = "NODE")]
    node_id: Option<String>,
    /// Keys to remove, comma-separated
    #[arg(long, value_name = "KEYS", default_value = "")]
    unset: String,
    /// Keys and values to set
    #[arg(value_name = "key=value")]
    set: Vec<String>,
}

/// Show a node's static and dynamic metadata
#[derive(Debug, clap::Args)]
pub(crate) struct ReadArgs {
    /// Node ID or ID prefix [default: the local agent's node]
    #[arg(long, value_name = "NODE")]
    node_id: Option<String>,
    #[command(flatten)]
    format: OutputFormat,
}

/// Resolves a node ID prefix. Without one, returns an empty ID, which selects the agent's own node.
async fn full_node_id(client: &Client, prefix: Option<&str>) -> Result<String, Failure> {
    match prefix {
        None => Ok(String::new()),
        Some(prefix) => Ok(resolve::node(client, prefix).await?.id),
    }
}

fn sections(meta: NodeMeta) -> String {
    let sections =
        [("All Meta", meta.meta), ("Dynamic Meta", meta.dynamic), ("Static Meta", meta.configured)];
    let sections = sections.map(|(title, values)| {
        let values = metadata(&values).unwrap_or_else(|| "No metadata".to_owned());
        format!("{title}\n{values}")
    });
    sections.join("\n\n")
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    match command {
        Command::Apply(args) => {
            let mut meta: BTreeMap<&str, Option<&str>> = args
                .unset
                .split(',')
                .filter(|key| !key.is_empty())
                .map(|key| (key, None))
                .collect_map();
            for pair in &args.set {
                let (key, value) = pair.split_once('=').ok_or_else(|| {
                    Failure::new(format!("invalid metadata \"{pair}\": expected key=value"))
                })?;
                meta.insert(key, Some(value));
            }
            if meta.is_empty() {
                return Err(Failure::new("Must specify -unset or at least 1 key=value pair"));
            }
            let node = full_node_id(&client, args.node_id.as_deref()).await?;
            let body = json!({ "NodeID": node, "Meta": meta });
            let query: &[(&str, &str)] = if node.is_empty() { &[] } else { &[("node_id", &node)] };
            let before = client.call(v1::node_meta().query(query), "").await;
            let context = "Error applying dynamic node metadata";
            client.call(v1::set_node_meta().body(&body), context).await?;
            let is_unchanged = |before: NodeMeta| {
                meta.iter().all(|(key, value)| before.meta.get(*key).map(String::as_str) == *value)
            };
            if before.is_ok_and(is_unchanged) {
                output::note("The node's metadata is unchanged");
                output::note("hint: `stead node meta read` lists the keys and values");
            }
            Ok(0)
        }
        Command::Read(args) => {
            let node = full_node_id(&client, args.node_id.as_deref()).await?;
            let query: &[(&str, &str)] = if node.is_empty() { &[] } else { &[("node_id", &node)] };
            let context = "Error reading dynamic node metadata";
            args.format
                .print(client.call(v1::node_meta().query(query).json(), context).await?, sections)
        }
    }
}

/// Show or update a client's server list
#[derive(Debug, clap::Args)]
pub(crate) struct ConfigArgs {
    /// List the known servers (the default action)
    #[arg(long)]
    servers: bool,
    /// Server addresses that replace the list; only on agents without the server role
    #[arg(long, num_args = 1.., value_name = "ADDR", conflicts_with = "servers")]
    update_servers: Vec<String>,
}

pub(crate) async fn config(args: ConfigArgs, connection: &Connection) -> Outcome {
    if !args.update_servers.is_empty() {
        let query: Vec<(&str, &str)> =
            args.update_servers.iter().map(|address| ("address", address.as_str())).collect();
        let client = connection.client();
        client.call(v1::set_servers().query(&query), "Error updating server list").await?;
        output::line("Updated server list");
        return Ok(0);
    }
    let servers = connection.client().call(v1::servers(), "Error querying server list").await?;
    for server in servers {
        output::line(server);
    }
    Ok(0)
}
