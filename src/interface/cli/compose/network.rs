//! The `compose network` commands, which replace `docker network` for external networks.

use std::net::IpAddr;

use stead_compose::deploy::networks::{self, Network};
use stead_model::endpoint::{IpNet, Subnet};

use super::api::failure;
use super::project::{ProjectArgs, job_of};
use super::render;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;

/// Manage the networks that projects declare as external
#[derive(Debug, clap::Args)]
#[command(subcommand_required = true, arg_required_else_help = true)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    Create(CreateArgs),
    /// List the networks from `create`
    Ls,
    /// Remove a network that no job uses
    Rm {
        /// Name of the network
        name: String,
    },
}

/// Create a network
#[derive(Debug, clap::Args)]
struct CreateArgs {
    /// Subnet; repeatable [default: the node's]
    #[arg(long, value_name = "CIDR")]
    subnet: Vec<IpNet>,
    /// The host's address in the first subnet [default: its first]
    #[arg(long, value_name = "IP", requires = "subnet")]
    gateway: Option<IpAddr>,
    /// Part of the first subnet from which addresses are assigned
    #[arg(long, value_name = "CIDR", requires = "subnet")]
    ip_range: Option<IpNet>,
    /// Give the network no way out
    #[arg(long)]
    internal: bool,
    /// Name of the network
    name: String,
}

impl CreateArgs {
    fn network(&self) -> Network {
        let mut network = Network::default();
        network.internal = self.internal;
        network.subnets = self.subnet.iter().copied().map(Subnet::new).collect();
        if let Some(first) = network.subnets.first_mut() {
            first.gateway = self.gateway.unwrap_or(first.gateway);
            first.range = self.ip_range.unwrap_or(first.range).trunc();
        }
        network
    }
}

pub(super) async fn run(args: Args, outer: ProjectArgs, connection: &Connection) -> Outcome {
    if outer.is_dry_run() {
        return Err(Failure::new("Error: `compose network` does not support -dry-run"));
    }
    let (client, namespace) = (connection.client(), job_of("", connection).namespace);
    match args.command {
        Command::Create(args) => {
            let (name, network) = (&args.name, args.network());
            if !networks::create(&client, &namespace, name, &network).await.map_err(failure)? {
                return Err(Failure::new(format!("Error: network {name} already exists")));
            }
            output::line(name);
        }
        Command::Ls => {
            let mut lines = vec!["NAME\tINTERNAL\tSUBNETS".to_owned()];
            for (name, it) in networks::list(&client, &namespace).await.map_err(failure)? {
                let subnets: Vec<_> = it.subnets.iter().map(|it| it.cidr.to_string()).collect();
                lines.push(format!("{name}\t{}\t{}", it.internal, subnets.join(", ")));
            }
            output::line(render::align(&lines, 20, 3).join("\n"));
        }
        Command::Rm { name } => {
            if !networks::list(&client, &namespace).await.map_err(failure)?.contains_key(&name) {
                return Err(Failure::new(format!("Error: network {name} not found")));
            }
            networks::remove(&client, &namespace, &name).await.map_err(failure)?;
            output::line(name);
        }
    }
    Ok(0)
}
