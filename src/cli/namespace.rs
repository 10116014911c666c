//! The `namespace` commands: `apply`, `delete`, `inspect`, `list` and `status`.

use http::Method;
use serde_json::{Value, json};
use stead_sys::error::ErrorKind;

use super::connection::{Connection, failed, put};
use super::exit::{Failure, Outcome};
use super::format::{self, or_none, text};
use super::output::{self, pairs, row, table};
use super::output_format::OutputFormat;
use super::spec;
use crate::cli::client::{Client, escape};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Create or update a namespace
    Apply(ApplyArgs),
    /// Delete a namespace
    Delete(NameArgs),
    /// Print a namespace as JSON
    Inspect(InspectArgs),
    /// List namespaces
    List(ListArgs),
    /// Show the details of a namespace
    Status(NameArgs),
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
    form: OutputFormat,
}

/// List namespaces
#[derive(Debug, clap::Args)]
pub(super) struct ListArgs {
    #[command(flatten)]
    form: OutputFormat,
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    match command {
        Command::Apply(args) => apply(&client, args).await,
        Command::Delete(args) => {
            let path = format!("/v1/namespace/{}", escape(&args.name));
            let deleted = client.send(Method::DELETE, &path, &[], None).await;
            deleted.map_err(failed("Error deleting namespace"))?;
            output::line(format!("Successfully deleted namespace \"{}\"!", args.name));
            Ok(0)
        }
        Command::Inspect(args) => {
            let found = one(&client, &args.name).await?;
            output::line(args.form.render(&found)?.unwrap_or_else(|| format::json(&found)));
            Ok(0)
        }
        Command::List(args) => {
            let context = "Error retrieving namespaces";
            let found: Value =
                client.get_json("/v1/namespaces", &[]).await.map_err(failed(context))?;
            output::line(args.form.render(&found)?.unwrap_or_else(|| described(&found)));
            Ok(0)
        }
        Command::Status(args) => {
            output::line(detail(&one(&client, &args.name).await?));
            Ok(0)
        }
    }
}

/// Formats a table of names and descriptions, sorted by name.
pub(super) fn described(found: &Value) -> String {
    let mut rows: Vec<Vec<String>> = found
        .as_array()
        .into_iter()
        .flatten()
        .map(|one| vec![text(one, "Name").to_owned(), text(one, "Description").to_owned()])
        .collect();
    if rows.is_empty() {
        return "No namespaces found".to_owned();
    }
    rows.sort();
    rows.insert(0, row(["Name", "Description"]));
    table(&rows)
}

async fn one(client: &Client, name: &str) -> Result<Value, Failure> {
    let found = client.get_json(&format!("/v1/namespace/{}", escape(name)), &[]).await;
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
        let existing = client.newest_json(&format!("/v1/namespace/{}", escape(&args.name))).await;
        match existing {
            Err(error) if error.kind() == ErrorKind::NotFound => json!({ "Name": args.name }),
            existing => existing.map_err(failed("Error retrieving namespaces"))?,
        }
    };
    if let Some(description) = args.description {
        namespace["Description"] = description.into();
    }
    put(client, "/v1/namespaces", &[], &namespace, "Error applying namespace").await?;
    let name = text(&namespace, "Name");
    output::line(format!("Successfully applied namespace \"{name}\"!"));
    Ok(0)
}

fn detail(namespace: &Value) -> String {
    let names = |field: &str, none: &str| {
        let names = namespace["Capabilities"][field].as_array().into_iter().flatten();
        let names: Vec<&str> = names.filter_map(Value::as_str).collect();
        if names.is_empty() { none.to_owned() } else { names.join(",") }
    };
    let summary = pairs(&[
        ("Name", text(namespace, "Name").to_owned()),
        ("Description", text(namespace, "Description").to_owned()),
        ("Quota", or_none(text(namespace, "Quota"))),
        ("Enabled Drivers", names("EnabledTaskDrivers", "*")),
        ("Disabled Drivers", names("DisabledTaskDrivers", "<none>")),
        ("Enabled Network Modes", names("EnabledNetworkModes", "*")),
        ("Disabled Network Modes", names("DisabledNetworkModes", "<none>")),
    ]);
    match metadata(&namespace["Meta"]) {
        Some(meta) => format!("{summary}\n\nMetadata\n{meta}"),
        None => summary,
    }
}

/// Formats metadata as sorted key-value pairs. Returns `None` if it is empty.
pub(super) fn metadata(meta: &Value) -> Option<String> {
    let meta = meta.as_object().filter(|meta| !meta.is_empty())?;
    let value = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut rows: Vec<(&str, String)> =
        meta.iter().map(|(key, text)| (key.as_str(), value(text))).collect();
    rows.sort();
    Some(pairs(&rows))
}
