//! The `ingress` commands, for the built-in reverse proxy. Nomad has no equivalent.

mod address;
mod cert;
mod logs;
mod status;

use super::connection::Connection;
use super::exit::Outcome;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Keep DNS names and floating IPs on a healthy node
    #[command(subcommand)]
    Address(address::Command),
    /// Print the root certificate of the local CA, which signs for names that cannot be public
    Ca,
    /// Manage the certificates of the ingress
    #[command(subcommand)]
    Cert(cert::Command),
    Logs(logs::Args),
    Status(status::Args),
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::Address(command) => address::run(command, connection).await,
        Command::Ca => cert::ca(connection).await,
        Command::Cert(command) => cert::run(command, connection).await,
        Command::Logs(args) => logs::run(args, connection).await,
        Command::Status(args) => status::run(args, connection).await,
    }
}
