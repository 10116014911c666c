//! The `monitor` command, which streams an agent's logs.

use super::connection::Connection;
use super::exit::Outcome;
use super::request::failed;
use super::{output, resolve};

/// Stream an agent's logs
///
/// Runs until interrupted. Messages below the agent's own log level are not available.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Minimum log level: trace, debug, info, warn or error
    #[arg(long, default_value = "info")]
    log_level: String,
    /// Print each line as a JSON object
    #[arg(long)]
    json: bool,
    /// Accepted for Nomad compatibility; every line already includes its module
    #[arg(long)]
    log_include_location: bool,
    /// ID or ID prefix of the client node to monitor [default: the local agent]
    #[arg(long, value_name = "ID", conflicts_with = "server_id")]
    node_id: Option<String>,
    /// Server to monitor; only `leader` is supported
    #[arg(long, value_name = "ID")]
    server_id: Option<String>,
}

pub(super) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = &connection.client();
    let node = match &args.node_id {
        Some(prefix) => resolve::node(client, prefix).await?.id,
        None => String::new(),
    };
    let mut query = vec![("log_level", args.log_level.as_str()), ("plain", "true")];
    query.extend(args.json.then_some(("log_json", "true")));
    query.extend((!node.is_empty()).then_some(("node_id", node.as_str())));
    query.extend(args.server_id.as_deref().map(|id| ("server_id", id)));
    let context = "Error starting monitor";
    let mut chunks = client.stream("/v1/agent/monitor", &query).await.map_err(failed(context))?;
    while let Some(chunk) = chunks.next().await.map_err(failed(context))? {
        output::raw(&chunk);
    }
    Ok(0)
}
