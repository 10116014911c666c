//! The `consul services` commands: `list`, `register` and `deregister`.

use serde_json::json;
use stead_api_client::v1;
use stead_model::consul::{
    AgentService, CatalogNode, ExternalDeregistration, ExternalNode, ExternalRegistration,
};

use crate::client::Client;
use crate::exit::{Failure, Outcome};
use crate::output::{self, row, table};
use crate::output_format::OutputFormat;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List external services
    List {
        #[command(flatten)]
        format: OutputFormat,
    },
    Register(RegisterArgs),
    /// Remove an external service, or an external node with all its services
    Deregister {
        /// Node name
        node: String,
        /// Service ID [default: the whole node]
        id: Option<String>,
    },
}

/// Add or update an external service
///
/// Templates, DNS and the Consul-compatible API list it as healthy until it is deregistered.
#[derive(Debug, clap::Args)]
pub(crate) struct RegisterArgs {
    /// Service name
    name: String,
    /// IP address or host name, with an optional port
    #[arg(value_name = "host[:port]")]
    endpoint: String,
    /// Name of the external node [default: the host]
    #[arg(long)]
    node: Option<String>,
    /// Service ID, unique on the node [default: the service name]
    #[arg(long)]
    id: Option<String>,
    /// Tag; can be repeated
    #[arg(long)]
    tag: Vec<String>,
    /// Metadata; can be repeated
    #[arg(long, value_name = "key=value")]
    meta: Vec<String>,
}

pub(super) async fn run(command: Command, client: &Client) -> Outcome {
    match command {
        Command::List { format } => {
            let context = "Error listing external services";
            let nodes = client.call(v1::external_nodes().json(), context).await?;
            return format.print(nodes, |nodes: Vec<ExternalNode>| list(&nodes));
        }
        Command::Register(args) => {
            let message = format!("Registered service \"{}\"", args.name);
            let (body, context) = (json!(registration(args)?), "Error registering the service");
            client.call(v1::register_external().body(&body), context).await?;
            output::line(message);
        }
        Command::Deregister { node, id } => {
            let message = match &id {
                Some(id) if id.is_empty() => return Err(Failure::new("The service ID is empty")),
                Some(id) => format!("Deregistered service \"{id}\""),
                None => format!("Deregistered node \"{node}\""),
            };
            let service_id = id.unwrap_or_default();
            let body = json!(ExternalDeregistration { node, service_id, check_id: String::new() });
            client.call(v1::deregister_external().body(&body), "Error deregistering").await?;
            output::line(message);
        }
    }
    Ok(0)
}

fn registration(args: RegisterArgs) -> Result<ExternalRegistration, Failure> {
    let at = stead_model::consul::ServiceAddress::parse(&args.endpoint);
    if at.address.contains([':', '/']) && at.address.parse::<std::net::Ipv6Addr>().is_err() {
        let text = format!("invalid address \"{}\": expected host[:port]", args.endpoint);
        return Err(Failure::new(text));
    }
    let pair = |text: &String| {
        let invalid = || Failure::new(format!("invalid -meta \"{text}\": expected key=value"));
        let (key, value) = text.split_once('=').ok_or_else(invalid)?;
        Ok::<_, Failure>((key.to_owned(), value.to_owned()))
    };
    let service = AgentService {
        id: args.id.unwrap_or_default(),
        service: args.name,
        tags: args.tag,
        meta: args.meta.iter().map(pair).collect::<Result<_, _>>()?,
        address: at.address.clone(),
        port: at.port,
        ..AgentService::default()
    };
    let name = args.node.unwrap_or_else(|| at.address.clone());
    Ok(ExternalRegistration {
        node: CatalogNode { node: name, address: at.address, ..CatalogNode::default() },
        skip_node_update: true,
        service: Some(service),
        ..ExternalRegistration::default()
    })
}

fn list(nodes: &[ExternalNode]) -> String {
    if nodes.is_empty() {
        return "No external services found".to_owned();
    }
    let mut rows = vec![row(["Node", "ID", "Service", "Address", "Status", "Tags"])];
    for ExternalNode { node, services, checks } in nodes {
        if services.is_empty() {
            rows.push(row([&node.node, "", "", &node.address, "", ""]));
        }
        for service in services.values() {
            let checks = checks.values().map(|one| &one.check);
            let own = checks.filter(|it| it.service_id.is_empty() || it.service_id == service.id);
            let status = own.map(|check| check.status).max().unwrap_or_default();
            let host = if service.address.is_empty() { &node.address } else { &service.address };
            rows.push(row([
                &node.node,
                &service.id,
                &service.service,
                &stead_view::host_port(host, service.port),
                status.as_str(),
                &format!("[{}]", service.tags.join(",")),
            ]));
        }
    }
    table(&rows)
}
