//! The `node pool` commands: `apply`, `delete`, `info`, `jobs`, `list` and `nodes`.

use http::Method;
use serde_json::Value;
use stead_api::duration;
use stead_model::Nanos;

use crate::cli::client::escape;
use crate::cli::connection::{Connection, failed, put};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::format::{self, is_true, number, or_none, text};
use crate::cli::output::{self, pairs, row, table};
use crate::cli::output_format::OutputFormat;
use crate::cli::{job, namespace, spec};

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum Command {
    /// Create or update a node pool
    Apply(ApplyArgs),
    /// Delete a node pool
    Delete(NameArgs),
    /// Show the details of a node pool
    Info(NameArgs),
    /// List the jobs in a node pool
    Jobs(NameArgs),
    /// List node pools
    List(ListArgs),
    /// List the nodes in a node pool
    Nodes(NameArgs),
}

/// Create or update a node pool
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ApplyArgs {
    /// Specification file (`-` for stdin)
    #[arg(value_name = "input")]
    file: String,
    /// Parse the specification as API JSON instead of HCL
    #[arg(long)]
    json: bool,
}

/// Selects one node pool
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct NameArgs {
    /// Node pool name
    #[arg(value_name = "node-pool")]
    name: String,
}

/// List node pools
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ListArgs {
    #[command(flatten)]
    form: OutputFormat,
}

pub(in crate::cli) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    let path = |name: &str| format!("/v1/node/pool/{}", escape(name));
    let rendered = match command {
        Command::Apply(args) => {
            let pool = spec::read(&args.file, args.json, spec::node_pool)?;
            put(&client, "/v1/node/pools", &[], &pool, "Error applying node pool").await?;
            format!("Successfully applied node pool \"{}\"!", text(&pool, "Name"))
        }
        Command::Delete(args) => {
            let deleted = client.send(Method::DELETE, &path(&args.name), &[], None).await;
            deleted.map_err(failed("Error deleting node pool"))?;
            format!("Successfully deleted node pool \"{}\"!", args.name)
        }
        Command::Info(args) => {
            let found = client.get_json(&path(&args.name), &[]).await;
            detail(&found.map_err(|error| match error.kind() {
                stead_sys::error::ErrorKind::NotFound => Failure::new(format!(
                    "Error retrieving node pool: No node pool with prefix \"{}\" found",
                    args.name
                )),
                _ => failed("Error retrieving node pool")(error),
            })?)
        }
        Command::Jobs(args) => {
            let path = format!("{}/jobs", path(&args.name));
            let found: Vec<Value> =
                client.get_json(&path, &[]).await.map_err(failed("Error querying jobs"))?;
            if found.is_empty() { "No jobs".to_owned() } else { job::status::list_table(&found) }
        }
        Command::List(args) => {
            let found: Value = client
                .get_json("/v1/node/pools", &[])
                .await
                .map_err(failed("Error querying node pools"))?;
            args.form.render(&found)?.unwrap_or_else(|| namespace::described(&found))
        }
        Command::Nodes(args) => {
            let path = format!("{}/nodes", path(&args.name));
            let found: Vec<Value> =
                client.get_json(&path, &[]).await.map_err(failed("Error querying nodes"))?;
            if found.is_empty() { "No nodes".to_owned() } else { nodes_table(&found) }
        }
    };
    output::line(rendered);
    Ok(0)
}

fn nodes_table(nodes: &[Value]) -> String {
    let mut rows = vec![row(["ID", "DC", "Name", "Class", "Drain", "Eligibility", "Status"])];
    rows.extend(nodes.iter().map(|node| {
        vec![
            format::id(text(node, "ID"), false),
            text(node, "Datacenter").to_owned(),
            text(node, "Name").to_owned(),
            or_none(text(node, "NodeClass")),
            is_true(node, "Drain").to_string(),
            text(node, "SchedulingEligibility").to_owned(),
            text(node, "Status").to_owned(),
        ]
    }));
    table(&rows)
}

fn detail(pool: &Value) -> String {
    let rendered = pairs(&[
        ("Name", text(pool, "Name").to_owned()),
        ("Description", text(pool, "Description").to_owned()),
        ("Node Identity TTL", duration::format(Nanos(number(pool, "NodeIdentityTTL")))),
    ]);
    let meta = namespace::metadata(&pool["Meta"]).unwrap_or_else(|| "No metadata".to_owned());
    let scheduler = "Scheduler Configuration\nNo scheduler configuration";
    format!("{rendered}\n\nMetadata\n{meta}\n\n{scheduler}")
}
