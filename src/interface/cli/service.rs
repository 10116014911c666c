//! The `service` commands: `list`, `info` and `delete`.

use std::collections::BTreeSet;
use std::time::Duration;

use stead_api_client::v1;
use stead_model::service::ServiceRegistration;
use stead_view::status::CheckStatus;
use stead_view::{CheckResult, NamespaceServices};

use super::alloc::checks;
use super::client::Client;
use super::connection::Connection;
use super::exit::{Failure, Outcome};
use super::format;
use super::output::{self, pairs, row, table};
use super::output_format::OutputFormat;
use super::request::decode;

/// Timeout for fetching check results from a node.
const CHECKS_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    List(ListArgs),
    Info(InfoArgs),
    Delete(DeleteArgs),
}

/// List registered services
#[derive(Debug, clap::Args)]
pub(super) struct ListArgs {
    #[command(flatten)]
    format: OutputFormat,
}

/// List the instances of a service
#[derive(Debug, clap::Args)]
pub(super) struct InfoArgs {
    /// Service name
    #[arg(value_name = "service_name")]
    name: String,
    #[command(flatten)]
    paging: crate::paging::Paging,
    #[command(flatten)]
    format: OutputFormat,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

/// Deregister a service instance
///
/// The instance is registered again when its task restarts.
#[derive(Debug, clap::Args)]
pub(super) struct DeleteArgs {
    /// Service name
    #[arg(value_name = "service_name")]
    name: String,
    /// Instance ID, as shown by `service info -verbose`
    #[arg(value_name = "service_id")]
    id: String,
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::List(args) => names(&args, connection).await,
        Command::Info(args) => info(args, connection).await,
        Command::Delete(args) => {
            let call = v1::delete_service(&args.name, &args.id);
            connection.client().call(call, "Error deleting service registration").await?;
            output::line("Successfully deleted service registration");
            Ok(0)
        }
    }
}

async fn names(args: &ListArgs, connection: &Connection) -> Outcome {
    let context = "Error listing service registrations";
    let services = connection.client().call(v1::services().json(), context).await?;
    let all_namespaces = connection.namespace().as_deref() == Some("*");
    args.format
        .print(services, |services: Vec<NamespaceServices>| names_table(&services, all_namespaces))
}

fn names_table(namespaces: &[NamespaceServices], all_namespaces: bool) -> String {
    let mut rows = Vec::new();
    for NamespaceServices { namespace, services } in namespaces {
        for service in services {
            let mut cells = vec![service.service_name.clone(), tags(&service.tags)];
            if all_namespaces {
                cells.insert(1, namespace.clone());
            }
            rows.push(cells);
        }
    }
    if rows.is_empty() {
        return "No service registrations found".to_owned();
    }
    rows.sort();
    let header = if all_namespaces {
        row(["Service Name", "Namespace", "Tags"])
    } else {
        row(["Service Name", "Tags"])
    };
    rows.insert(0, header);
    table(&rows)
}

async fn info(args: InfoArgs, connection: &Connection) -> Outcome {
    let context = "Error listing service registrations";
    let client = connection.client();
    let (json, next_token) = args.paging.read(&client, v1::service(&args.name), context).await?;
    let instances: Vec<ServiceRegistration> = decode(json.clone())?;
    if instances.is_empty() {
        let name = &args.name;
        return Err(Failure::new(format!(
            "{context}: No service registrations with prefix \"{name}\" found"
        )));
    }
    if let Some(text) = args.format.render(&json)? {
        output::line(text);
        return Ok(0);
    }
    if args.verbose {
        for instance in &instances {
            output::line(format!("{}\n", detail(instance)));
        }
    } else {
        let mut rows = vec![row(["Job ID", "Address", "Tags", "Node ID", "Alloc ID"])];
        rows.extend(instances.iter().map(|instance| {
            row([
                &instance.job_id,
                &address(instance),
                &tags(&instance.tags),
                instance.node_id.short(),
                instance.alloc_id.short(),
            ])
        }));
        output::line(table(&rows));
    }
    for alloc in unhealthy(&client, &args.name, &instances).await {
        let alloc = format::id(alloc, args.verbose);
        output::note(format!(
            "warning: the instance in allocation {alloc} is failing its health checks"
        ));
        output::note(format!("hint: run `stead alloc checks {alloc}`"));
    }
    if !next_token.is_empty() {
        output::note(format!(
            "More results are available: repeat the command with -page-token {next_token}"
        ));
    }
    Ok(0)
}

/// Returns the IDs of the allocations in which a check of `service` is not passing.
async fn unhealthy<'a>(
    client: &Client,
    service: &str,
    instances: &'a [ServiceRegistration],
) -> Vec<&'a str> {
    let allocs: BTreeSet<&str> =
        instances.iter().map(|instance| instance.alloc_id.as_str()).collect();
    let check = async |alloc: &'a str| {
        let checks = checks::fetch_within(client, alloc, CHECKS_TIMEOUT).await;
        let is_unhealthy = |check: &CheckResult| {
            check.service == service && check.status() != CheckStatus::Success
        };
        checks.values().any(is_unhealthy).then_some(alloc)
    };
    futures::future::join_all(allocs.into_iter().map(check)).await.into_iter().flatten().collect()
}

fn detail(instance: &ServiceRegistration) -> String {
    pairs(&[
        ("ID", instance.id.clone()),
        ("Service Name", instance.service_name.clone()),
        ("Namespace", instance.namespace.clone()),
        ("Job ID", instance.job_id.clone()),
        ("Alloc ID", instance.alloc_id.to_string()),
        ("Node ID", instance.node_id.to_string()),
        ("Datacenter", instance.datacenter.clone()),
        ("Address", address(instance)),
        ("Tags", tags(&instance.tags)),
    ])
}

fn tags(tags: &[String]) -> String {
    format!("[{}]", tags.join(","))
}

fn address(instance: &ServiceRegistration) -> String {
    stead_view::host_port(&instance.address, instance.port)
}
