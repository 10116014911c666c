//! The `operator autopilot` commands: `get-config`, `health` and `set-config`.

use serde_json::Value;
use stead_api_client::v1;
use stead_view::{AutopilotConfig, ClusterHealth};

use crate::client::{BodyStream, Client, ClientError};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output::{self, row, table};
use crate::output_format::OutputFormat;
use crate::request::{decode, failed};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Show the autopilot configuration
    GetConfig {
        #[command(flatten)]
        format: OutputFormat,
    },
    /// Show the health of each server
    Health {
        #[command(flatten)]
        format: OutputFormat,
    },
    SetConfig(SetConfig),
}

/// Change the autopilot configuration
///
/// Settings without a flag keep their values.
#[derive(Debug, clap::Args)]
pub(crate) struct SetConfig {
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

pub(crate) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    let config = async || {
        client.call(v1::autopilot().json(), "Error querying Autopilot configuration").await
    };
    match command {
        Command::GetConfig { format } => format.print(config().await?, |config| settings(&config)),
        Command::SetConfig(args) => set_config(&client, config().await?, args).await,
        Command::Health { format } => format.print(health(connection).await?, health_report),
    }
}

/// Applies the flags to `config`, the server's JSON, so that unknown settings are preserved.
async fn set_config(client: &Client, mut config: Value, args: SetConfig) -> Outcome {
    // The default configuration is reported at index 1, but must be written with index 0.
    let index = decode::<AutopilotConfig>(config.clone())?.modify_index;
    let index = if index > 1 { index } else { 0 };
    for (name, value) in [
        ("CleanupDeadServers", args.cleanup_dead_servers.map(Value::from)),
        ("LastContactThreshold", args.last_contact_threshold.map(Value::from)),
        ("MaxTrailingLogs", args.max_trailing_logs.map(Value::from)),
        ("MinQuorum", args.min_quorum.map(Value::from)),
        ("ServerStabilizationTime", args.server_stabilization_time.map(Value::from)),
    ] {
        if let Some(value) = value {
            config[name] = value;
        }
    }
    let call = v1::set_autopilot().with("cas", &index.to_string()).body(&config);
    let is_updated = client.call(call, "Error setting Autopilot configuration").await?;
    if !is_updated {
        return Err(Failure::new(
            "Configuration could not be atomically updated, please try again",
        ));
    }
    output::line("Configuration updated!");
    Ok(0)
}

fn settings(config: &AutopilotConfig) -> String {
    let settings: [(&str, &dyn std::fmt::Display); 8] = [
        ("CleanupDeadServers", &config.cleanup_dead_servers),
        ("LastContactThreshold", &config.last_contact_threshold),
        ("MaxTrailingLogs", &config.max_trailing_logs),
        ("MinQuorum", &config.min_quorum),
        ("ServerStabilizationTime", &config.server_stabilization_time),
        ("EnableRedundancyZones", &config.enable_redundancy_zones),
        ("DisableUpgradeMigration", &config.disable_upgrade_migration),
        ("EnableCustomUpgrades", &config.enable_custom_upgrades),
    ];
    settings.map(|(name, value)| format!("{name} = {value}")).join("\n")
}

/// Fetches the health report. As in Nomad, an unhealthy cluster returns it with status 429.
async fn health(connection: &Connection) -> Result<Value, Failure> {
    let context = "Error querying Autopilot health";
    let client = connection.client();
    let response = match client.open(v1::cluster_health()).await {
        Err(ClientError::Status { status: 429, body, .. }) => body.into_bytes(),
        Err(error) => return Err(failed(context)(error)),
        Ok(chunks) => read_to_end(chunks).await.map_err(failed(context))?,
    };
    stead_sys::json::from_slice(&response).map_err(|error| Failure::with_context(context, &error))
}

async fn read_to_end(mut chunks: BodyStream) -> Result<Vec<u8>, ClientError> {
    let mut response = Vec::new();
    while let Some(chunk) = chunks.next().await? {
        response.extend_from_slice(&chunk);
    }
    Ok(response)
}

fn health_report(health: ClusterHealth) -> String {
    let mut lines = vec![
        format!("Healthy: {}", health.healthy),
        format!("FailureTolerance: {}", health.failure_tolerance),
        format!("Leader: {}", health.leader),
        "Voters:  ".to_owned(),
    ];
    lines.extend(health.voters.iter().map(|voter| format!("\t{voter}")));
    let mut rows = vec![row([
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
    ])];
    let mut problems = Vec::new();
    for server in health.servers {
        problems.extend(server.trouble.map(|problem| format!("{}: {problem}", server.name)));
        rows.push(vec![
            server.id,
            server.name,
            server.address,
            server.serf_status,
            server.version,
            server.leader.to_string(),
            server.voter.to_string(),
            server.healthy.to_string(),
            if server.last_contact.starts_with('-') {
                "never".to_owned()
            } else {
                server.last_contact
            },
            server.last_term.to_string(),
            server.last_index.to_string(),
            server.stable_since,
        ]);
    }
    lines.extend(["Servers: ".to_owned(), table(&rows)]);
    lines.extend(problems);
    lines.join("\n")
}
