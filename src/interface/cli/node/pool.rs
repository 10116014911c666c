//! The `node pool` commands: `apply`, `delete`, `info`, `init`, `jobs`, `list` and `nodes`.

use std::path::PathBuf;

use stead_api::duration;
use stead_api_client::v1;
use stead_view::{Described, JobStub, NodePool, NodeStub};

use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::format::{self, or_none};
use crate::output::{self, pairs, row, table};
use crate::output_format::OutputFormat;
use crate::paging::PagedList;
use crate::request::{decode, failed};
use crate::{job, namespace, spec};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    Apply(ApplyArgs),
    /// Delete a node pool
    Delete(NameArgs),
    Info(InfoArgs),
    Init(InitArgs),
    Jobs(JobsArgs),
    List(ListArgs),
    Nodes(NodesArgs),
}

/// Create or update a node pool
#[derive(Debug, clap::Args)]
pub(crate) struct ApplyArgs {
    /// Specification file (`-` for stdin)
    #[arg(value_name = "input")]
    file: String,
    /// Parse the specification as API JSON instead of HCL
    #[arg(long)]
    json: bool,
}

/// Selects one node pool
#[derive(Debug, clap::Args)]
pub(crate) struct NameArgs {
    /// Node pool name
    #[arg(value_name = "node-pool")]
    name: String,
}

/// Show the details of a node pool
#[derive(Debug, clap::Args)]
pub(crate) struct InfoArgs {
    #[command(flatten)]
    pool: NameArgs,
    #[command(flatten)]
    format: OutputFormat,
}

/// Write an example node pool specification
#[derive(Debug, clap::Args)]
pub(crate) struct InitArgs {
    /// File to create [default: pool.nomad.hcl or pool.nomad.json]
    file: Option<PathBuf>,
    /// Format of the specification
    #[arg(long, value_parser = ["hcl", "json"], default_value = "hcl")]
    out: String,
    /// Do not print the success message
    #[arg(long)]
    quiet: bool,
}

/// List the jobs in a node pool
#[derive(Debug, clap::Args)]
pub(crate) struct JobsArgs {
    #[command(flatten)]
    pool: NameArgs,
    #[command(flatten)]
    list: PagedList,
}

/// List node pools
#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    list: PagedList,
}

/// List the nodes in a node pool
#[derive(Debug, clap::Args)]
pub(crate) struct NodesArgs {
    #[command(flatten)]
    pool: NameArgs,
    #[command(flatten)]
    list: PagedList,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();

    let rendered = match command {
        Command::Apply(args) => {
            let pool = spec::read(&args.file, args.json, spec::node_pool)?;
            client.call(v1::put_node_pool().body(&pool), "Error applying node pool").await?;
            format!("Successfully applied node pool \"{}\"!", decode::<Described>(pool)?.name)
        }
        Command::Delete(args) => {
            client.call(v1::delete_node_pool(&args.name), "Error deleting node pool").await?;
            format!("Successfully deleted node pool \"{}\"!", args.name)
        }
        Command::Info(InfoArgs { pool, format }) => {
            let found = v1::node_pool(&pool.name).json().send(&client).await;
            let json = found.map_err(|error| match error.kind() {
                stead_sys::error::ErrorKind::NotFound => Failure::new(format!(
                    "Error retrieving node pool: No node pool with prefix \"{}\" found",
                    pool.name
                )),
                _ => failed("Error retrieving node pool")(error),
            })?;
            return format.print(json, detail);
        }
        Command::Init(args) => return init(args),
        Command::Jobs(JobsArgs { pool, list }) => {
            let call = v1::pool_jobs(&pool.name);
            let describe = |jobs: Vec<JobStub>| {
                if jobs.is_empty() { "No jobs".to_owned() } else { job::status::list_table(&jobs) }
            };
            return list.print(&client, call, "Error querying jobs", describe).await;
        }
        Command::List(ListArgs { list }) => {
            let describe = |pools: Vec<Described>| {
                if pools.is_empty() {
                    "No node pools".to_owned()
                } else {
                    namespace::descriptions_table(pools)
                }
            };
            return list
                .print(&client, v1::node_pools(), "Error querying node pools", describe)
                .await;
        }
        Command::Nodes(NodesArgs { pool, list, verbose }) => {
            let call = v1::pool_nodes(&pool.name);
            let describe = |nodes: Vec<NodeStub>| {
                if nodes.is_empty() { "No nodes".to_owned() } else { nodes_table(&nodes, verbose) }
            };
            return list.print(&client, call, "Error querying nodes", describe).await;
        }
    };
    output::line(rendered);
    Ok(0)
}

fn init(args: InitArgs) -> Outcome {
    let (default_name, text) = match args.out.as_str() {
        "json" => ("pool.nomad.json", include_str!("examples/pool.json")),
        _ => ("pool.nomad.hcl", include_str!("examples/pool.hcl")),
    };
    let file = args.file.unwrap_or_else(|| default_name.into());
    spec::write_example(&file, text)?;
    if !args.quiet {
        output::line(format!("Example node pool specification written to {}", file.display()));
    }
    Ok(0)
}

fn nodes_table(nodes: &[NodeStub], verbose: bool) -> String {
    let mut rows = vec![row(["ID", "DC", "Name", "Class", "Drain", "Eligibility", "Status"])];
    rows.extend(nodes.iter().map(|node| {
        row([
            &format::id(&node.id, verbose),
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
