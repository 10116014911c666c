//! ◇ `service …`: list, info, delete.

use std::collections::BTreeSet;
use std::time::Duration;

use http::Method;
use serde_json::{Value, json};

use super::connection::{Connection, failed};
use super::exit::{Failure, Outcome};
use super::format::{self, list, number, text};
use super::output::{self, pairs, row, table};
use super::output_format::Form;
use crate::cli::client::escape;

/// How long a node may take to say how its checks are.
const PATIENCE: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Show the names of all services
    List(ListArgs),
    /// Show the instances of a service
    Info(InfoArgs),
    /// Take an instance out of the catalogue
    Delete(DeleteArgs),
}

/// Show the names of all services
#[derive(Debug, clap::Args)]
pub(super) struct ListArgs {
    #[command(flatten)]
    form: Form,
}

/// Show the instances of a service
#[derive(Debug, clap::Args)]
pub(super) struct InfoArgs {
    /// Its name
    #[arg(value_name = "service_name")]
    name: String,
    /// Only those that match an expression
    #[arg(long)]
    filter: Option<String>,
    /// At most so many
    #[arg(long)]
    per_page: Option<String>,
    /// Begin where an earlier page ended
    #[arg(long)]
    page_token: Option<String>,
    #[command(flatten)]
    form: Form,
    /// Show whole ids
    #[arg(long)]
    verbose: bool,
}

/// Take an instance out of the catalogue, until its task starts again
#[derive(Debug, clap::Args)]
pub(super) struct DeleteArgs {
    /// The service's name
    #[arg(value_name = "service_name")]
    name: String,
    /// The instance, as `service info -verbose` shows it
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
    let what = "Error listing service registrations";
    let found: Value =
        connection.client().get_json("/v1/services", &[]).await.map_err(failed(what))?;
    if let Some(text) = args.form.of(&found)? {
        output::line(text);
        return Ok(0);
    }
    let everywhere = connection.namespace().as_deref() == Some("*");
    let mut rows = Vec::new();
    for namespace in found.as_array().into_iter().flatten() {
        for service in list(namespace, "Services") {
            let mut cells = vec![text(service, "ServiceName").to_owned(), tags(service)];
            if everywhere {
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
    let head = if everywhere {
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
    let what = "Error listing service registrations";
    let path = format!("/v1/service/{}", escape(&args.name));
    let answer = connection.client().get(&path, &query).await.map_err(failed(what))?;
    let found: Vec<Value> = answer.json().map_err(failed(what))?;
    if found.is_empty() {
        let none = format!("{what}: No service registrations with prefix \"{}\" found", args.name);
        return Err(Failure::new(none));
    }
    if let Some(text) = args.form.of(&json!(found))? {
        output::line(text);
        return Ok(0);
    }
    if args.verbose {
        for service in &found {
            output::line(format!("{}\n", whole(service)));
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
    for alloc in unwell(&args.name, &found, connection).await {
        let alloc = format::id(&alloc, args.verbose);
        output::note(format!(
            "the instance of {alloc} does not pass its checks: stead alloc checks {alloc}"
        ));
    }
    if !answer.next_token.is_empty() {
        output::note(format!("more follows: -page-token {}", answer.next_token));
    }
    Ok(0)
}

/// The allocations of the service's instances that do not pass its checks.
async fn unwell(service: &str, found: &[Value], connection: &Connection) -> BTreeSet<String> {
    let allocs: BTreeSet<&str> = found.iter().map(|one| text(one, "AllocID")).collect();
    let is_unwell = async |alloc: &str| {
        let path = format!("/v1/client/allocation/{alloc}/checks");
        // Of a node that cannot be asked nothing is said.
        let client = connection.client();
        let asked = tokio::time::timeout(PATIENCE, client.get_json::<Value>(&path, &[]));
        let checks = asked.await.ok()?.ok()?;
        let mut checks = checks.as_object()?.values();
        let unwell =
            |check: &Value| text(check, "Service") == service && text(check, "Status") != "success";
        checks.any(unwell).then(|| alloc.to_owned())
    };
    let asked = allocs.into_iter().map(is_unwell);
    futures::future::join_all(asked).await.into_iter().flatten().collect()
}

fn whole(service: &Value) -> String {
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
