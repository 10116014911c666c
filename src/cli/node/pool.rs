//! The `node pool` commands: `apply`, `delete`, `info`, `jobs`, `list` and `nodes`.

use http::Method;
use stead_api::duration;
use stead_view::{Described, JobStub, NodePool, NodeStub};

use crate::cli::client::escape;
use crate::cli::connection::Connection;
use crate::cli::exit::{Failure, Outcome};
use crate::cli::format::{self, or_none};
use crate::cli::output::{self, pairs, row, table};
use crate::cli::output_format::OutputFormat;
use crate::cli::request::{decode, failed, get, put};
use crate::cli::{job, namespace, spec};

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum Command {
    Apply(ApplyArgs),
    /// Delete a node pool
    Delete(NameArgs),
    /// Show the details of a node pool
    Info(NameArgs),
    /// List the jobs in a node pool
    Jobs(NameArgs),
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
    format: OutputFormat,
}

pub(in crate::cli) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    let path = |name: &str| format!("/v1/node/pool/{}", escape(name));
    let rendered = match command {
        Command::Apply(args) => {
            let pool = spec::read(&args.file, args.json, spec::node_pool)?;
            put(&client, "/v1/node/pools", &[], &pool, "Error applying node pool").await?;
            format!("Successfully applied node pool \"{}\"!", decode::<Described>(pool)?.name)
        }
        Command::Delete(args) => {
            let deleted = client.send(Method::DELETE, &path(&args.name), &[], None).await;
            deleted.map_err(failed("Error deleting node pool"))?;
            format!("Successfully deleted node pool \"{}\"!", args.name)
        }
        Command::Info(args) => {
            let found = client.get_json(&path(&args.name), &[]).await;
            let json = found.map_err(|error| match error.kind() {
                stead_sys::error::ErrorKind::NotFound => Failure::new(format!(
                    "Error retrieving node pool: No node pool with prefix \"{}\" found",
                    args.name
                )),
                _ => failed("Error retrieving node pool")(error),
            })?;
            detail(decode(json)?)
        }
        Command::Jobs(args) => {
            let path = format!("{}/jobs", path(&args.name));
            let jobs: Vec<JobStub> = get(&client, &path, &[], "Error querying jobs").await?;
            if jobs.is_empty() { "No jobs".to_owned() } else { job::status::list_table(&jobs) }
        }
        Command::List(args) => {
            let pools = get(&client, "/v1/node/pools", &[], "Error querying node pools").await?;
            return args.format.print(pools, namespace::descriptions_table);
        }
        Command::Nodes(args) => {
            let path = format!("{}/nodes", path(&args.name));
            let nodes: Vec<NodeStub> = get(&client, &path, &[], "Error querying nodes").await?;
            if nodes.is_empty() { "No nodes".to_owned() } else { nodes_table(&nodes) }
        }
    };
    output::line(rendered);
    Ok(0)
}

fn nodes_table(nodes: &[NodeStub]) -> String {
    let mut rows = vec![row(["ID", "DC", "Name", "Class", "Drain", "Eligibility", "Status"])];
    rows.extend(nodes.iter().map(|node| {
        row([
            &format::id(&node.id, false),
            &node.datacenter,
            &node.name,
            &or_none(&node.node_class),
            &node.drain.to_string(),
            &node.scheduling_eligibility,
            &node.status,
        ])
    }));
    table(&rows)
}

fn detail(pool: NodePool) -> String {
    let summary = pairs(&[
        ("Name", pool.name),
        ("Description", pool.description),
        ("Node Identity TTL", duration::format(pool.node_identity_ttl)),
    ]);
    let meta = namespace::metadata(&pool.meta).unwrap_or_else(|| "No metadata".to_owned());
    let scheduler = "Scheduler Configuration\nNo scheduler configuration";
    format!("{summary}\n\nMetadata\n{meta}\n\n{scheduler}")
}
