//! ◇ `node meta apply|read`, `node config`: what a node is told, and whom it asks.

use std::collections::BTreeMap;

use http::Method;
use serde_json::{Value, json};

use crate::cli::connection::{Connection, failed, put};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::namespace::metadata;
use crate::cli::output_format::Form;
use crate::cli::{format, output, resolve};

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum Command {
    /// Set or remove metadata while the node runs; jobs may be constrained by it
    Apply(ApplyArgs),
    /// Show metadata, and where it is from
    Read(ReadArgs),
}

/// Set or remove metadata of a node while it runs
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ApplyArgs {
    /// The node [default: that of the agent that is asked]
    #[arg(long, value_name = "NODE")]
    node_id: Option<String>,
    /// Keys to remove, with commas between them
    #[arg(long, value_name = "KEYS", default_value = "")]
    unset: String,
    /// What is set
    #[arg(value_name = "key=value")]
    set: Vec<String>,
}

/// Show metadata of a node
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ReadArgs {
    /// The node [default: that of the agent that is asked]
    #[arg(long, value_name = "NODE")]
    node_id: Option<String>,
    #[command(flatten)]
    form: Form,
}

async fn whole(
    client: &crate::cli::client::Client,
    prefix: Option<&str>,
) -> Result<String, Failure> {
    match prefix {
        None => Ok(String::new()),
        Some(prefix) => {
            let node = resolve::node(client, prefix).await?;
            Ok(format::text(&node, "ID").to_owned())
        }
    }
}

pub(in crate::cli) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    match command {
        Command::Apply(args) => {
            let mut meta: BTreeMap<&str, Option<&str>> = args
                .unset
                .split(',')
                .filter(|key| !key.is_empty())
                .map(|key| (key, None))
                .collect();
            for pair in &args.set {
                let (key, value) = pair.split_once('=').ok_or_else(|| {
                    Failure::new(format!("\"{pair}\" is not of the form key=value"))
                })?;
                meta.insert(key, Some(value));
            }
            if meta.is_empty() {
                return Err(Failure::new("Must specify -unset or at least 1 key=value pair"));
            }
            let node = whole(&client, args.node_id.as_deref()).await?;
            let body = json!({ "NodeID": node, "Meta": meta });
            let what = "Error applying dynamic node metadata";
            put(&client, "/v1/client/metadata", &[], &body, what).await?;
        }
        Command::Read(args) => {
            let node = whole(&client, args.node_id.as_deref()).await?;
            let query: &[(&str, &str)] = if node.is_empty() { &[] } else { &[("node_id", &node)] };
            let found: Value = client
                .get_json("/v1/client/metadata", query)
                .await
                .map_err(failed("Error reading dynamic node metadata"))?;
            if let Some(text) = args.form.of(&found)? {
                output::line(text);
                return Ok(0);
            }
            let part = |title: &str, field: &str| {
                let told = metadata(&found[field]).unwrap_or_else(|| "No metadata".to_owned());
                format!("{title}\n{told}")
            };
            let parts = [
                part("All Meta", "Meta"),
                part("Dynamic Meta", "Dynamic"),
                part("Static Meta", "Static"),
            ];
            output::line(parts.join("\n\n"));
        }
    }
    Ok(0)
}

/// Show which servers the agent that is asked speaks to
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ConfigArgs {
    /// Show the servers: what is done when nothing else is asked for
    #[arg(long)]
    servers: bool,
    /// Have a node that is no server find them at these addresses from now on
    #[arg(long, num_args = 1.., value_name = "ADDR", conflicts_with = "servers")]
    update_servers: Vec<String>,
}

pub(in crate::cli) async fn config(args: ConfigArgs, connection: &Connection) -> Outcome {
    if !args.update_servers.is_empty() {
        let query: Vec<(&str, &str)> =
            args.update_servers.iter().map(|address| ("address", address.as_str())).collect();
        let client = connection.client();
        let told = client.send(Method::PUT, "/v1/agent/servers", &query, None).await;
        told.map_err(failed("Error updating server list"))?;
        output::line("Updated server list");
        return Ok(0);
    }
    let what = "Error querying server list";
    let servers: Vec<String> =
        connection.client().get_json("/v1/agent/servers", &[]).await.map_err(failed(what))?;
    for server in servers {
        output::line(server);
    }
    Ok(0)
}
