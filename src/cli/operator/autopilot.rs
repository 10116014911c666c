//! The `operator autopilot` commands: `get-config`, `health` and `set-config`.

use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};

use crate::cli::client::{BodyStream, ClientError, buffered};
use crate::cli::connection::{Connection, failed, put};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::format::{self, is_true, list, text};
use crate::cli::output::{self, row, table};
use crate::cli::output_format::OutputFormat;

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum Command {
    /// Show the autopilot configuration
    GetConfig {
        #[command(flatten)]
        form: OutputFormat,
    },
    /// Show the health of each server
    Health {
        #[command(flatten)]
        form: OutputFormat,
    },
    /// Change the autopilot configuration
    SetConfig(SetConfig),
}

/// Change the autopilot configuration
///
/// Settings without a flag keep their values.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct SetConfig {
    /// Stored for Nomad compatibility; dead servers must be removed with
    /// `operator raft remove-peer`
    #[arg(long, value_name = "BOOL")]
    cleanup_dead_servers: Option<bool>,
    /// Maximum time since a healthy server's last contact with the leader, such as 200ms
    #[arg(long, value_name = "DURATION")]
    last_contact_threshold: Option<String>,
    /// Maximum number of log entries by which a healthy server may trail the leader
    #[arg(long, value_name = "COUNT")]
    max_trailing_logs: Option<u64>,
    /// Stored for Nomad compatibility; has no effect
    #[arg(long, value_name = "COUNT")]
    min_quorum: Option<u64>,
    /// Stored for Nomad compatibility; servers are only promoted by `operator grow`
    #[arg(long, value_name = "DURATION")]
    server_stabilization_time: Option<String>,
}

const CONFIG: &str = "/v1/operator/autopilot/configuration";

const SETTINGS: [&str; 8] = [
    "CleanupDeadServers",
    "LastContactThreshold",
    "MaxTrailingLogs",
    "MinQuorum",
    "ServerStabilizationTime",
    "EnableRedundancyZones",
    "DisableUpgradeMigration",
    "EnableCustomUpgrades",
];

pub(in crate::cli) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    let config = async || {
        let context = "Error querying Autopilot configuration";
        client.get_json::<Value>(CONFIG, &[]).await.map_err(failed(context))
    };
    match command {
        Command::GetConfig { form } => {
            let config = config().await?;
            if let Some(text) = form.render(&config)? {
                output::line(text);
                return Ok(0);
            }
            for name in SETTINGS {
                output::line(format!("{name} = {}", bare(&config[name])));
            }
        }
        Command::SetConfig(args) => {
            let mut wanted = config().await?;
            let changes = [
                ("CleanupDeadServers", args.cleanup_dead_servers.map(Value::from)),
                ("LastContactThreshold", args.last_contact_threshold.map(Value::from)),
                ("MaxTrailingLogs", args.max_trailing_logs.map(Value::from)),
                ("MinQuorum", args.min_quorum.map(Value::from)),
                ("ServerStabilizationTime", args.server_stabilization_time.map(Value::from)),
            ];
            for (name, value) in changes {
                if let Some(value) = value {
                    wanted[name] = value;
                }
            }
            let index = wanted["ModifyIndex"].as_u64().filter(|index| *index > 1).unwrap_or(0);
            let query = [("cas", index.to_string())];
            let query: Vec<(&str, &str)> = query.iter().map(|(k, v)| (*k, v.as_str())).collect();
            let context = "Error setting Autopilot configuration";
            if put(&client, CONFIG, &query, &wanted, context).await? != json!(true) {
                return Err(Failure::new(
                    "Configuration could not be atomically updated, please try again",
                ));
            }
            output::line("Configuration updated!");
        }
        Command::Health { form } => {
            let health = health(connection).await?;
            match form.render(&health)? {
                Some(text) => output::line(text),
                None => show(&health),
            }
        }
    }
    Ok(0)
}

fn bare(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Fetches the health report. As in Nomad, an unhealthy cluster returns it with status 429.
async fn health(connection: &Connection) -> Result<Value, Failure> {
    let context = "Error querying Autopilot health";
    let client = connection.client();
    let path = "/v1/operator/autopilot/health";
    let response = match client.exchange(Method::GET, path, &[], buffered(Bytes::new())).await {
        Err(ClientError::Status { status: 429, body, .. }) => body.into_bytes(),
        Err(error) => return Err(failed(context)(error)),
        Ok(chunks) => all(chunks).await.map_err(failed(context))?,
    };
    serde_json::from_slice(&response).map_err(|error| Failure::with_context(context, &error))
}

async fn all(mut chunks: BodyStream) -> Result<Vec<u8>, ClientError> {
    let mut response = Vec::new();
    while let Some(chunk) = chunks.next().await? {
        response.extend_from_slice(&chunk);
    }
    Ok(response)
}

/// Columns of the server table.
const COLUMNS: [&str; 12] = [
    "ID",
    "Name",
    "Address",
    "SerfStatus",
    "Version",
    "Leader",
    "Voter",
    "Healthy",
    "LastContact",
    "LastTerm",
    "LastIndex",
    "StableSince",
];

fn show(health: &Value) {
    output::line(format!("Healthy: {}", is_true(health, "Healthy")));
    output::line(format!("FailureTolerance: {}", format::number(health, "FailureTolerance")));
    output::line(format!("Leader: {}", text(health, "Leader")));
    output::line("Voters:  ");
    for voter in list(health, "Voters") {
        output::line(format!("\t{}", bare(voter)));
    }
    output::line("Servers: ");
    let mut rows = vec![row(COLUMNS)];
    rows.extend(
        list(health, "Servers").iter().map(|one| COLUMNS.map(|name| bare(&one[name])).to_vec()),
    );
    output::line(table(&rows));
    for one in list(health, "Servers").iter().filter(|one| one["Trouble"].is_string()) {
        output::line(format!("{}: {}", text(one, "Name"), text(one, "Trouble")));
    }
}
