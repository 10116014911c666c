//! The `vault` commands, which manage the built-in Vault store.

mod allow;
mod grant;
mod kv;
mod mount;

use stead_api_client::{Call, Route};
use stead_model::vault::clean_path;

use super::connection::Connection;
use super::exit::{Failure, Outcome};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    Allow(allow::Args),
    /// Let a job read secrets through a policy that its `vault` block names
    ///
    /// Any token that can submit a job with this ID in the namespace can then read those secrets.
    Grant(grant::Args),
    /// List the grants of all namespaces
    Grants(grant::ListArgs),
    /// Write, read, list and delete secrets
    #[command(subcommand)]
    Kv(kv::Command),
    Mount(mount::Args),
    /// List the mounts whose KV version is recorded
    Mounts(mount::ListArgs),
    /// Remove a grant; running tasks keep the files that are already rendered
    Revoke(grant::Args),
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::Allow(args) => allow::run(args, connection).await,
        Command::Grant(args) => grant::grant(&args, connection).await,
        Command::Grants(args) => grant::list(args, connection).await,
        Command::Kv(command) => kv::run(command, connection).await,
        Command::Mount(args) => mount::run(args, connection).await,
        Command::Mounts(args) => mount::list(args, connection).await,
        Command::Revoke(args) => grant::revoke(&args, connection).await,
    }
}

/// Returns the request of `route` for a path in the store.
fn at<T>(route: Route<T>, path: &str) -> Result<Call<T>, Failure> {
    Ok(route(&clean_path(path).map_err(Failure::new)?))
}

/// Prints a note if `path` was probably copied from a template.
fn note_data_segment(path: &str) {
    if let Some((mount, rest)) = path.split_once("/data/").filter(|(mount, _)| !mount.contains('/'))
    {
        super::output::note(format!(
            "warning: paths of this command have no `data/`; a template that reads {path:?} from \
             a KV v2 mount gets the secret \"{mount}/{rest}\""
        ));
    }
}
