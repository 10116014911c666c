//! The `agent-info` command.

use stead_api_client::v1;
use stead_view::AgentSelf;

use super::connection::Connection;
use super::exit::Outcome;
use super::format;
use super::output_format::OutputFormat;

/// Show status information about an agent
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    format: OutputFormat,
}

pub(super) async fn run(args: Args, connection: &Connection) -> Outcome {
    let agent = connection.client().call(v1::agent().json(), "Error querying agent info").await?;
    args.format.print(agent, |agent: AgentSelf| {
        let mut lines = Vec::new();
        for (subsystem, values) in agent.stats {
            lines.push(subsystem);
            lines.extend(
                values.iter().map(|(name, value)| format!("  {name} = {}", format::scalar(value))),
            );
        }
        lines.join("\n")
    })
}
