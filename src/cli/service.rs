//! The `service` commands: `list`, `info` and `delete`.

use std::collections::BTreeSet;
use std::time::Duration;

use http::Method;
use serde_json::{Value, json};

use super::connection::{Connection, failed};
use super::exit::{Failure, Outcome};
use super::format::{self, list, number, text};
use super::output::{self, pairs, row, table};
use super::output_format::OutputFormat;
use crate::cli::client::escape;

/// Timeout for fetching check results from a node.
const CHECKS_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// List registered services
    List(ListArgs),
    /// List the instances of a service
    Info(InfoArgs),
    /// Deregister a service instance
    Delete(DeleteArgs),
}

/// List registered services
#[derive(Debug, clap::Args)]
pub(super) struct ListArgs {
    #[command(flatten)]
    form: OutputFormat,
}

/// List the instances of a service
#[derive(Debug, clap::Args)]
pub(super) struct InfoArgs {
    /// Service name
    #[arg(value_name = "service_name")]
    name: String,
    /// Filter expression that results must match
    #[arg(long)]
    filter: Option<String>,
    /// Maximum number of results per page [default: no limit]
    #[arg(long)]
    per_page: Option<String>,
    /// Pagination token printed by the previous page
    #[arg(long)]
    page_token: Option<String>,
    #[command(flatten)]
    form: OutputFormat,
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
            let path = format!("/v1/service/{}/{}", escape(&args.name), escape(&args.id));
            let deleted = connection.client().send(Method::DELETE, &path, &[], None).await;
            deleted.map_err(failed("Error deleting service registration"))?;
            output::line("Successfully deleted service registration");
            Ok(0)
        }
    }
}

async fn names(args: &ListArgs, connection: &Connection) -> Outcome {
    let context = "Error listing service registrations";
    let found: Value =
        connection.client().get_json("/v1/services", &[]).await.map_err(failed(context))?;
    if let Some(text) = args.form.render(&found)? {
        output::line(text);
        return Ok(0);
    }
    let all_namespaces = connection.namespace().as_deref() == Some("*");
    let mut rows = Vec::new();
    for namespace in found.as_array().into_iter().flatten() {
        for service in list(namespace, "Services") {
            let mut cells = vec![text(service, "ServiceName").to_owned(), tags(service)];
            if all_namespaces {
                cells.insert(1, text(namespace, "Namespace").to_owned());
            }
            rows.push(cells);
        }
    }
    if rows.is_empty() {
        output::line("No service registrations found");
        return Ok(0);
    }
    rows.sort();
    let head = if all_namespaces {
        row(["Service Name", "Namespace", "Tags"])
    } else {
        row(["Service Name", "Tags"])
    };
    rows.insert(0, head);
    output::line(table(&rows));
    Ok(0)
}

async fn info(args: InfoArgs, connection: &Connection) -> Outcome {
    let mut query = Vec::new();
    for (key, value) in
        [("filter", &args.filter), ("per_page", &args.per_page), ("next_token", &args.page_token)]
    {
        query.extend(value.iter().map(|value| (key, value.as_str())));
    }
    let context = "Error listing service registrations";
    let path = format!("/v1/service/{}", escape(&args.name));
    let response = connection.client().get(&path, &query).await.map_err(failed(context))?;
    let found: Vec<Value> = response.json().map_err(failed(context))?;
    if found.is_empty() {
        let none =
            format!("{context}: No service registrations with prefix \"{}\" found", args.name);
        return Err(Failure::new(none));
    }
    if let Some(text) = args.form.render(&json!(found))? {
        output::line(text);
        return Ok(0);
    }
    if args.verbose {
        for service in &found {
            output::line(format!("{}\n", detail(service)));
        }
    } else {
        let mut rows = vec![row(["Job ID", "Address", "Tags", "Node ID", "Alloc ID"])];
        rows.extend(found.iter().map(|service| {
            vec![
                text(service, "JobID").to_owned(),
                address(service),
                tags(service),
                format::id(text(service, "NodeID"), false),
                format::id(text(service, "AllocID"), false),
            ]
        }));
        output::line(table(&rows));
    }
    for alloc in unhealthy(&args.name, &found, connection).await {
        let alloc = format::id(&alloc, args.verbose);
        output::note(format!(
            "warning: the instance in allocation {alloc} is failing its health checks\nhint: run `stead alloc checks {alloc}`"
        ));
    }
    if !response.next_token.is_empty() {
        output::note(format!(
            "More results are available: repeat the command with -page-token {}",
            response.next_token
        ));
    }
    Ok(0)
}

/// Returns the IDs of the allocations in which a check of `service` is not passing.
async fn unhealthy(service: &str, found: &[Value], connection: &Connection) -> BTreeSet<String> {
    let allocs: BTreeSet<&str> = found.iter().map(|one| text(one, "AllocID")).collect();
    let is_unhealthy = async |alloc: &str| {
        let path = format!("/v1/client/allocation/{alloc}/checks");
        // Unreachable nodes are skipped.
        let client = connection.client();
        let result = tokio::time::timeout(CHECKS_TIMEOUT, client.get_json::<Value>(&path, &[]));
        let checks = result.await.ok()?.ok()?;
        let mut checks = checks.as_object()?.values();
        let unhealthy =
            |check: &Value| text(check, "Service") == service && text(check, "Status") != "success";
        checks.any(unhealthy).then(|| alloc.to_owned())
    };
    let result = allocs.into_iter().map(is_unhealthy);
    futures::future::join_all(result).await.into_iter().flatten().collect()
}

fn detail(service: &Value) -> String {
    let plain = |field: &str| text(service, field).to_owned();
    pairs(&[
        ("ID", plain("ID")),
        ("Service Name", plain("ServiceName")),
        ("Namespace", plain("Namespace")),
        ("Job ID", plain("JobID")),
        ("Alloc ID", plain("AllocID")),
        ("Node ID", plain("NodeID")),
        ("Datacenter", plain("Datacenter")),
        ("Address", address(service)),
        ("Tags", tags(service)),
    ])
}

fn tags(service: &Value) -> String {
    let tags: Vec<&str> = list(service, "Tags").iter().filter_map(Value::as_str).collect();
    format!("[{}]", tags.join(","))
}

fn address(service: &Value) -> String {
    let host = text(service, "Address");
    match number(service, "Port") {
        0 => host.to_owned(),
        port if host.contains(':') => format!("[{host}]:{port}"),
        port => format!("{host}:{port}"),
    }
}
