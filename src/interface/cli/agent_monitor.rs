//! The `monitor` and `monitor export` commands, which stream an agent's logs.

use stead_api_client::{Call, v1};

use super::connection::Connection;
use super::exit::Outcome;
use super::request::failed;
use super::{output, resolve};

/// Stream an agent's logs
///
/// Runs until interrupted. The level may be below the agent's own.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    /// Minimum log level: trace, debug, info, warn or error
    #[arg(long, default_value = "info")]
    log_level: String,
    /// Print each line as a JSON object
    #[arg(long)]
    json: bool,
    /// Accepted for Nomad compatibility; every line already includes its module
    #[arg(long)]
    log_include_location: bool,
    #[command(flatten)]
    agent: AgentSelector,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    Export(ExportArgs),
}

/// Print an agent's past logs from journald or from its log file
#[derive(Debug, clap::Args)]
struct ExportArgs {
    /// systemd service whose journal to print [default: stead]
    #[arg(long, value_name = "NAME", conflicts_with = "on_disk")]
    service_name: Option<String>,
    /// Age of the oldest line from journald
    #[arg(long, value_name = "DURATION", default_value = "72h")]
    logs_since: String,
    /// Keep printing new lines from journald
    #[arg(long)]
    follow: bool,
    /// Print the agent's `log_file` instead
    #[arg(long)]
    on_disk: bool,
    #[command(flatten)]
    agent: AgentSelector,
}

#[derive(Debug, clap::Args)]
struct AgentSelector {
    /// ID or ID prefix of the client node to monitor [default: the local agent]
    #[arg(long, value_name = "ID", conflicts_with = "server_id")]
    node_id: Option<String>,
    /// Name of the server to monitor, or `leader`
    #[arg(long, value_name = "ID")]
    server_id: Option<String>,
}

pub(super) async fn run(args: Args, connection: &Connection) -> Outcome {
    let Some(Command::Export(export)) = &args.command else {
        let mut query = vec![("log_level", args.log_level.as_str())];
        query.extend(args.json.then_some(("log_json", "true")));
        return print(v1::monitor(), &query, &args.agent, connection).await;
    };
    let query = if export.on_disk {
        vec![("on_disk", "true")]
    } else {
        vec![
            ("service_name", export.service_name.as_deref().unwrap_or("stead")),
            ("logs_since", export.logs_since.as_str()),
            ("follow", if export.follow { "true" } else { "false" }),
        ]
    };
    print(v1::export_log(), &query, &export.agent, connection).await
}

async fn print(
    call: Call<stead_view::StreamFrame>,
    query: &[(&str, &str)],
    agent: &AgentSelector,
    connection: &Connection,
) -> Outcome {
    let client = &connection.client();
    let node = match &agent.node_id {
        Some(prefix) => resolve::node(client, prefix).await?.id,
        None => String::new(),
    };
    let mut query = query.to_vec();
    query.push(("plain", "true"));
    query.extend((!node.is_empty()).then_some(("node_id", node.as_str())));
    query.extend(agent.server_id.as_deref().map(|id| ("server_id", id)));
    let context = "Error starting monitor";
    let mut chunks = client.open(call.query(&query)).await.map_err(failed(context))?;
    while let Some(chunk) = chunks.next().await.map_err(failed(context))? {
        output::raw(&chunk);
    }
    Ok(0)
}
