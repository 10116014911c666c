//! `ingress address`: the DNS names and floating IPs that follow a healthy node.

use std::time::Duration;

use serde_json::json;
use stead_api_client::v1;
use stead_sys::clock;
use stead_view::{IngressAddress, IngressAddresses, IngressRoute};

use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output::{self, row, table};
use crate::output_format::OutputFormat;
use crate::request::decode;
use crate::{format, input};

const LIST_CONTEXT: &str = "Error listing the addresses";
const POLL_INTERVAL: Duration = Duration::from_millis(300);
const READY_TIMEOUT: Duration = Duration::from_mins(2);

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Keep a DNS name or a Hetzner floating IP on a healthy node
    ///
    /// The records of a name are changed through the `dns` block of its zone. An address that
    /// points to another host than a node is refused. Repeat the command to replace the token.
    Add {
        /// DNS name, wildcard or floating IP
        #[arg(value_name = "address")]
        name: String,
        /// File with a read-write API token of the floating IP's project, or - for stdin
        #[arg(long, value_name = "path")]
        hetzner_token_file: Option<String>,
        /// URL of the Hetzner Cloud API, if it is not the public one
        #[arg(long, value_name = "url")]
        hetzner_endpoint: Option<String>,
        /// Call the zone's script with the verbs add-address and remove-address
        #[arg(long)]
        script: bool,
    },
    /// Stop moving an address
    ///
    /// DNS records stay as they are. The nodes stop accepting traffic for a floating IP.
    Delete {
        /// DNS name, wildcard or floating IP
        #[arg(value_name = "address")]
        name: String,
    },
    /// List the addresses, their nodes, and the reasons why any cannot move
    List {
        #[command(flatten)]
        format: OutputFormat,
    },
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    match command {
        Command::Add { name, hetzner_token_file, hetzner_endpoint, script } => {
            let endpoint = hetzner_endpoint.unwrap_or_default();
            let mut body = json!({"Name": name, "HetznerEndpoint": endpoint, "Script": script});
            if let Some(path) = hetzner_token_file {
                body["HetznerToken"] = input::text(&path)?.trim().into();
                connection.warn_if_unencrypted("the API token");
            }
            let call = v1::add_address().body(&body).json();
            let added = client.call(call, "Error adding the address").await?;
            await_ready(&client, decode(added)?).await
        }
        Command::Delete { name } => {
            let (query, context) = ([("name", name.as_str())], "Error deleting the address");
            let old = client.call(v1::remove_address().query(&query), context).await?;
            let effect = if old.kind == "dns" {
                "its records stay as they are"
            } else {
                "the nodes stop accepting its traffic"
            };
            output::line(format!("{} no longer follows a healthy node; {effect}", old.name));
            Ok(0)
        }
        Command::List { format } => {
            let list = client.call(v1::addresses().json(), LIST_CONTEXT).await?;
            format.print(list, |list: IngressAddresses| describe(&list.addresses))
        }
    }
}

async fn await_ready(client: &Client, mut address: IngressAddress) -> Outcome {
    let (started, name) = (clock::monotonic(), address.name.clone());
    while address.status == IngressRoute::PENDING && started.elapsed() < READY_TIMEOUT {
        tokio::time::sleep(POLL_INTERVAL).await;
        let list = client.call(v1::addresses(), LIST_CONTEXT).await?;
        let found = list.addresses.into_iter().find(|it| it.name == name);
        address = found.ok_or_else(|| Failure::new(format!("{name} was deleted")))?;
    }
    if address.status != IngressRoute::READY {
        let text = format!("{name} was added, but cannot follow a node: {}", address.explanation);
        return Err(Failure::new(text).hint("the leader retries; see `stead ingress address list`"));
    }
    output::line(format!("{name} points to node {}", address.node_name));
    if address.spares.is_empty() {
        output::note(format!("Warning: no other healthy node can take {name}"));
    } else {
        output::line(format!("If that node fails, it moves to {}", address.spares.join(" or ")));
    }
    Ok(0)
}

fn describe(addresses: &[IngressAddress]) -> String {
    if addresses.is_empty() {
        return "No addresses found; hint: add one with `stead ingress address add`".to_owned();
    }
    let mut rows = vec![row(["Address", "Type", "Node", "Spare Nodes", "Last Move", "Status"])];
    let mut problems = Vec::new();
    for address in addresses {
        rows.push(row([
            &address.name,
            &address.kind,
            &format::or_none(&address.node_name),
            &format::or_none(&address.spares.join(",")),
            &format::time(address.moved_at.saturating_mul(1_000_000_000)),
            &address.status,
        ]));
        if !address.explanation.is_empty() {
            problems.push(format!("{}: {}", address.name, address.explanation));
        }
    }
    if problems.is_empty() {
        return table(&rows);
    }
    format!("{}\n\nProblems\n{}", table(&rows), problems.join("\n"))
}
