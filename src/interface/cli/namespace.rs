//! The `namespace` commands: `apply`, `delete`, `inspect`, `list` and `status`.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_sys::error::ErrorKind;
use stead_sys::sort::Order as _;
use stead_view::{Described, Namespace};

use super::client::Client;
use super::connection::Connection;
use super::exit::{Failure, Outcome};
use super::format::{self, or_none};
use super::output::{self, pairs, row, table};
use super::output_format::OutputFormat;
use super::request::{decode, failed};
use super::spec;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    Apply(ApplyArgs),
    /// Delete a namespace
    Delete(NameArgs),
    Inspect(InspectArgs),
    List(ListArgs),
    /// Show the details of a namespace
    Status(InspectArgs),
}

/// Create or update a namespace
#[derive(Debug, clap::Args)]
pub(super) struct ApplyArgs {
    /// Namespace name, or a specification file (`-` for stdin)
    #[arg(value_name = "input")]
    name: String,
    /// Description of the namespace
    #[arg(long)]
    description: Option<String>,
    /// Parse the specification as API JSON instead of HCL
    #[arg(long)]
    json: bool,
}

/// Selects one namespace
#[derive(Debug, clap::Args)]
pub(super) struct NameArgs {
    /// Namespace name
    #[arg(value_name = "namespace")]
    name: String,
}

/// Print a namespace as JSON
#[derive(Debug, clap::Args)]
pub(super) struct InspectArgs {
    /// Namespace name
    #[arg(value_name = "namespace")]
    name: String,
    #[command(flatten)]
    format: OutputFormat,
}

/// List namespaces
#[derive(Debug, clap::Args)]
pub(super) struct ListArgs {
    #[command(flatten)]
    format: OutputFormat,
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    match command {
        Command::Apply(args) => apply(&client, args).await,
        Command::Delete(args) => {
            client.call(v1::delete_namespace(&args.name), "Error deleting namespace").await?;
            output::line(format!("Successfully deleted namespace \"{}\"!", args.name));
            Ok(0)
        }
        Command::Inspect(args) => {
            args.format.print(fetch(&client, &args.name).await?, |json: Value| format::json(&json))
        }
        Command::List(args) => {
            let namespaces =
                client.call(v1::namespaces().json(), "Error retrieving namespaces").await?;
            args.format.print(namespaces, descriptions_table)
        }
        Command::Status(args) => {
            args.format.print(fetch(&client, &args.name).await?, |found: Namespace| detail(&found))
        }
    }
}

/// Formats a table of names and descriptions, sorted by name.
pub(super) fn descriptions_table(mut items: Vec<Described>) -> String {
    if items.is_empty() {
        return "No namespaces found".to_owned();
    }
    items.order_by(|a, b| a.name.cmp(&b.name));
    let mut rows = vec![row(["Name", "Description"])];
    rows.extend(items.iter().map(|item| row([&item.name, &item.description])));
    table(&rows)
}

async fn fetch(client: &Client, name: &str) -> Result<Value, Failure> {
    let found = v1::namespace(name).json().send(client).await;
    found.map_err(|error| match error.kind() {
        ErrorKind::NotFound => Failure::new(format!(
            "Error retrieving namespaces: Namespace \"{name}\" matched no namespaces"
        )),
        _ => failed("Error retrieving namespaces")(error),
    })
}

async fn apply(client: &Client, args: ApplyArgs) -> Outcome {
    let is_file = args.name == "-" || std::path::Path::new(&args.name).is_file();
    let mut namespace = if is_file {
        spec::read(&args.name, args.json, spec::namespace)?
    } else {
        // Start from the existing namespace, so that fields without a flag keep their values.
        let existing = client.newest(v1::namespace(&args.name)).await;
        match existing {
            Err(error) if error.kind() == ErrorKind::NotFound => json!({ "Name": args.name }),
            existing => existing.map_err(failed("Error retrieving namespaces"))?,
        }
    };
    if let Some(description) = args.description {
        namespace["Description"] = description.into();
    }
    client.call(v1::put_namespace().body(&namespace), "Error applying namespace").await?;
    let name = decode::<Described>(namespace)?.name;
    output::line(format!("Successfully applied namespace \"{name}\"!"));
    Ok(0)
}

fn detail(namespace: &Namespace) -> String {
    let join = |names: &[String], empty: &str| {
        if names.is_empty() { empty.to_owned() } else { names.join(",") }
    };
    let capabilities = &namespace.capabilities;
    let summary = pairs(&[
        ("Name", namespace.name.clone()),
        ("Description", namespace.description.clone()),
        ("Quota", or_none(&namespace.quota)),
        ("Enabled Drivers", join(&capabilities.enabled_task_drivers, "*")),
        ("Disabled Drivers", join(&capabilities.disabled_task_drivers, "<none>")),
        ("Enabled Network Modes", join(&capabilities.enabled_network_modes, "*")),
        ("Disabled Network Modes", join(&capabilities.disabled_network_modes, "<none>")),
    ]);
    match metadata(&namespace.meta) {
        Some(meta) => format!("{summary}\n\nMetadata\n{meta}"),
        None => summary,
    }
}

/// Formats metadata as sorted key-value pairs. Returns `None` if it is empty.
pub(super) fn metadata(meta: &BTreeMap<String, String>) -> Option<String> {
    let rows: Vec<_> = meta.iter().map(|(key, value)| (key.as_str(), value.clone())).collect();
    (!rows.is_empty()).then(|| pairs(&rows))
}
