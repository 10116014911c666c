//! The `node` commands.

pub(crate) mod data;
mod drain;
mod eligibility;
mod meta;
mod pool;
mod remove;
pub(super) mod status;
mod take_over;

use stead_api_client::v1;
use stead_view::Node;
use stead_view::status::{Eligibility, NodeStatus};

use super::client::Client;
use super::connection::Connection;
use super::exit::{Failure, Outcome};
use super::request::decode;
use super::resolve;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    Status(status::Args),
    Eligibility(eligibility::Args),
    Drain(drain::Args),
    Remove(remove::Args),
    TakeOver(take_over::Args),
    /// Read or change a node's metadata
    #[command(subcommand)]
    Meta(meta::Command),
    /// Manage node pools
    #[command(subcommand)]
    Pool(pool::Command),
    Config(meta::ConfigArgs),
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::Status(args) => status::run(args, connection).await,
        Command::Eligibility(args) => eligibility::run(args, connection).await,
        Command::Drain(args) => drain::run(args, connection).await,
        Command::Remove(args) => remove::run(args, connection).await,
        Command::TakeOver(args) => {
            connection.require_local("node take-over").and_then(|()| take_over::run(&args))
        }
        Command::Meta(command) => meta::run(command, connection).await,
        Command::Pool(command) => pool::run(command, connection).await,
        Command::Config(args) => meta::config(args, connection).await,
    }
}

/// Selects one node
#[derive(Debug, clap::Args)]
struct Target {
    /// Node ID or ID prefix; required unless -self is given
    node: Option<String>,
    /// Select the local agent's node
    #[arg(long = "self")]
    own: bool,
}

impl Target {
    async fn node(&self, client: &Client) -> Result<Node, Failure> {
        let node = match (&self.node, self.own) {
            (Some(prefix), false) => resolve::node_json(client, prefix).await?,
            (None, true) => status::own_node_json(client).await?,
            _ => return Err(Failure::new("Node ID must be specified if -self isn't being used")),
        };
        decode(node)
    }
}

/// Whether no node but `id` accepts allocations. False if the nodes cannot be listed.
async fn is_last_eligible(client: &Client, id: &str) -> bool {
    let accepts = |node: &stead_view::NodeStub| {
        node.id != id
            && node.status() == NodeStatus::Ready
            && node.scheduling_eligibility() == Eligibility::Eligible
    };
    let nodes = client.find(v1::nodes()).await;
    nodes.is_some_and(|nodes| !nodes.iter().any(accepts))
}
