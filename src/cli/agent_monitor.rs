//! ◇ `monitor`: follow an agent's own log.

use super::connection::{Connection, failed};
use super::exit::Outcome;
use super::{output, resolve};

/// Follow an agent's own log until it is interrupted
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// trace, debug, info, warn or error; nothing is told that the agent does not log itself
    #[arg(long, default_value = "info")]
    log_level: String,
    /// Print each line as a JSON object
    #[arg(long)]
    json: bool,
    /// Kept for Nomad's scripts; each line names its module anyway
    #[arg(long)]
    log_include_location: bool,
    /// The agent of this node
    #[arg(long, value_name = "ID", conflicts_with = "server_id")]
    node_id: Option<String>,
    /// The server `leader`
    #[arg(long, value_name = "ID")]
    server_id: Option<String>,
}

pub(super) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = &connection.client();
    let node = match &args.node_id {
        Some(prefix) => {
            let node = resolve::node(client, prefix).await?;
            node["ID"].as_str().unwrap_or_default().to_owned()
        }
        None => String::new(),
    };
    let mut query = vec![("log_level", args.log_level.as_str()), ("plain", "true")];
    query.extend(args.json.then_some(("log_json", "true")));
    query.extend((!node.is_empty()).then_some(("node_id", node.as_str())));
    query.extend(args.server_id.as_deref().map(|id| ("server_id", id)));
    let what = "Error starting monitor";
    let mut pieces = client.stream("/v1/agent/monitor", &query).await.map_err(failed(what))?;
    while let Some(piece) = pieces.next().await.map_err(failed(what))? {
        output::raw(&piece);
    }
    Ok(0)
}
