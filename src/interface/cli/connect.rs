//! The `connect` commands. Nomad has no equivalent; the intentions follow `consul intention`.

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_view::{ConnectIntention, ConnectNode, ConnectStatus, ConnectVerdict};

use super::connection::Connection;
use super::exit::Outcome;
use super::output::{self, row, table};
use super::output_format::OutputFormat;
use super::request::decode;

const NO_SERVICES: &str = "No Connect services found; hint: add `connect { sidecar_service {} }` \
                           to a group's service";
const NO_INTENTIONS: &str = "No intentions found, so all connections are allowed";

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Allow or deny connections between services
    #[command(subcommand)]
    Intention(IntentionCommand),
    /// Show the Connect services, the state of their upstreams, and the nodes' proxies
    ///
    /// Lists the services of all namespaces, unless -namespace is given.
    Status {
        #[command(flatten)]
        format: OutputFormat,
    },
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum IntentionCommand {
    /// Show whether one service may connect to another
    ///
    /// Exits with 2 if the connection is denied.
    Check(Pair),
    /// Create an intention, or replace the one with the same source and destination
    Create {
        /// Allow the connections (the default)
        #[arg(long, conflicts_with = "deny")]
        allow: bool,
        /// Deny the connections
        #[arg(long)]
        deny: bool,
        #[command(flatten)]
        pair: Pair,
    },
    /// Delete an intention
    Delete(Pair),
    /// List the intentions, highest precedence first
    List {
        #[command(flatten)]
        format: OutputFormat,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct Pair {
    /// Service that connects: `SERVICE`, `NAMESPACE/SERVICE`, `NAMESPACE/*` or `*`
    #[arg(value_name = "source")]
    source: String,
    /// Service that accepts, in the same form
    #[arg(value_name = "destination")]
    destination: String,
    #[command(flatten)]
    format: OutputFormat,
}

impl Pair {
    fn query(&self) -> [(&str, &str); 2] {
        [("source", self.source.as_str()), ("destination", self.destination.as_str())]
    }
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::Intention(command) => intention(command, connection).await,
        Command::Status { format } => {
            let namespace = connection.namespace();
            let query = [("namespace", namespace.as_deref().unwrap_or("*"))];
            let (client, context) = (connection.client(), "Error querying Connect");
            let status = client.call(v1::connect().query(&query).json(), context).await?;
            format.print(status, |status| describe(&status))
        }
    }
}

async fn intention(command: IntentionCommand, connection: &Connection) -> Outcome {
    let client = connection.client();
    match command {
        IntentionCommand::Check(pair) => {
            let context = "Error checking the intentions";
            let response =
                client.call(v1::intentions().query(&pair.query()).json(), context).await?;
            let verdict: ConnectVerdict = decode(response.clone())?;
            for warning in decode::<v1::Warnings>(response.clone())?.warnings {
                output::note(format!("Warning: {warning}"));
            }
            let word = if verdict.allowed { "Allowed" } else { "Denied" };
            let reason =
                verdict.intention.as_ref().map_or_else(|| "no intention matches".into(), summary);
            pair.format.print(response, |_: Value| format!("{word}: {reason}"))?;
            Ok(if verdict.allowed { 0 } else { 2 })
        }
        IntentionCommand::Create { allow, deny, pair } => {
            let action = if allow || !deny { "allow" } else { "deny" };
            let body =
                json!({ "Source": pair.source, "Destination": pair.destination, "Action": action });
            let call = v1::put_intention().body(&body).json();
            let response = client.call(call, "Error creating the intention").await?;
            pair.format.print(response, |created: ConnectIntention| {
                created.warnings.iter().for_each(|it| output::note(format!("Warning: {it}")));
                format!("Created: {}", summary(&created))
            })
        }
        IntentionCommand::Delete(pair) => {
            let context = "Error deleting the intention";
            let response =
                client.call(v1::delete_intention().query(&pair.query()).json(), context).await?;
            pair.format.print(response, |deleted| format!("Deleted: {}", summary(&deleted)))
        }
        IntentionCommand::List { format } => {
            let response =
                client.call(v1::intentions().json(), "Error listing the intentions").await?;
            format.print(response, |list: Vec<ConnectIntention>| intentions(&list))
        }
    }
}

fn summary(intention: &ConnectIntention) -> String {
    format!("{} => {} ({})", intention.source, intention.destination, intention.action)
}

fn intentions(list: &[ConnectIntention]) -> String {
    if list.is_empty() {
        return NO_INTENTIONS.to_owned();
    }
    let mut rows = vec![row(["Source", "Destination", "Action", "Precedence"])];
    for one in list {
        rows.push(row([&one.source, &one.destination, &one.action, &one.precedence.to_string()]));
    }
    table(&rows)
}

fn describe(status: &ConnectStatus) -> String {
    if status.services.is_empty() {
        return NO_SERVICES.to_owned();
    }
    let mut services = vec![row(["Service", "Kind", "Job", "Healthy"])];
    let mut upstreams = vec![row(["Source", "Destination", "Status"])];
    for service in &status.services {
        let name = format!("{}/{}", service.namespace, service.name);
        let healthy = format!("{}/{}", service.healthy, service.instances);
        services.push(row([&name, &service.kind, &service.job_id, &healthy]));
        for upstream in &service.upstreams {
            let state = explained(&upstream.status, &upstream.explanation);
            upstreams.push(row([&name, &upstream.destination, &state]));
        }
    }
    let mut sections = vec![table(&services)];
    sections.extend((upstreams.len() > 1).then(|| format!("Upstreams\n{}", table(&upstreams))));
    sections.extend((!status.nodes.is_empty()).then(|| nodes(&status.nodes)));
    sections.join("\n\n")
}

fn nodes(nodes: &[ConnectNode]) -> String {
    let mut rows = vec![row(["Node", "Connections", "Denied", "Status"])];
    for node in nodes {
        let (open, denied) = (node.connections.to_string(), node.denied.to_string());
        let state = explained(&node.status, &node.problems.join("; "));
        rows.push(row([&node.node_name, &open, &denied, &state]));
    }
    format!("Proxies\n{}", table(&rows))
}

fn explained(status: &str, explanation: &str) -> String {
    if explanation.is_empty() { status.to_owned() } else { format!("{status}: {explanation}") }
}
