//! The `alert` commands. Nomad has no equivalent.

mod add;
mod status;

use serde_json::Value;
use stead_api_client::v1;
use stead_view::{AlertChannel, AlertTestResult};

use super::connection::Connection;
use super::exit::Outcome;
use super::output;
use super::output_format::OutputFormat;
use super::request::decode;

const READ_CONTEXT: &str = "Error reading the alerts";

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Add a channel, after sending a test message to it
    #[command(subcommand)]
    Add(add::Command),
    Heartbeat(add::HeartbeatArgs),
    /// List the channels
    List {
        #[command(flatten)]
        format: OutputFormat,
    },
    /// Remove a channel, and discard the alerts that wait for it
    Remove {
        /// Name of the channel
        #[arg(value_name = "name")]
        name: String,
        #[command(flatten)]
        format: OutputFormat,
    },
    /// Show the active and recent alerts, and the state of the channels
    Status {
        #[command(flatten)]
        format: OutputFormat,
    },
    /// Send a test message
    ///
    /// Exits with 1 if a delivery fails.
    Test {
        /// Name of a channel, or `heartbeat` [default: all]
        #[arg(value_name = "name")]
        name: Option<String>,
        #[command(flatten)]
        format: OutputFormat,
    },
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    match command {
        Command::Add(command) => add::channel(command, connection).await,
        Command::Heartbeat(args) => add::heartbeat(args, connection).await,
        Command::List { format } => {
            let response = client.call(v1::alerts().json(), READ_CONTEXT).await?;
            let describe = |list: Vec<AlertChannel>| status::channels(&list);
            format.print(response["Channels"].clone(), describe)
        }
        Command::Remove { name, format } => {
            let (query, context) = ([("name", name.as_str())], "Error removing the channel");
            let response = client.call(v1::remove_channel().query(&query).json(), context).await?;
            format.print(response, |_: Value| format!("Removed channel {name}"))
        }
        Command::Status { format } => {
            let response = client.call(v1::alerts().json(), READ_CONTEXT).await?;
            format.print(response, |response| status::describe(&response))
        }
        Command::Test { name, format } => {
            let query = [("name", name.as_deref().unwrap_or_default())];
            let context = "Error testing the channels";
            let response = client.call(v1::test_channels().query(&query).json(), context).await?;
            let results: Vec<AlertTestResult> = decode(response.clone())?;
            output::line(format.render(&response)?.unwrap_or_else(|| status::results(&results)));
            Ok(u8::from(results.iter().any(|result| !result.error.is_empty())))
        }
    }
}
