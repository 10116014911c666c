//! The `backup` commands. Nomad has no equivalent.
//!
//! The leader runs each backup, check, prune and restore as an operation, which continues without
//! the CLI. Only `restore -all` accesses the target itself.

mod accept;
pub mod list;
mod ls;
pub(super) mod operation;
mod point_in_time;
pub mod progress;
mod prune;
mod repair;
pub mod restore;
pub mod secrets;
mod settings;
pub(super) mod status;
mod target;

use stead_sys::error::split_hint;

use super::connection::Connection;
use super::exit::{Failure, Outcome};
use super::format;
use crate::host::Host;

pub const NANOS_PER_SEC: i64 = 1_000_000_000;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    Accept(accept::Args),
    /// Cancel the running backup, check, prune, repair or restore
    ///
    /// Earlier backups stay valid. A cancelled restore leaves the previous data in place.
    Cancel,
    Check(operation::CheckArgs),
    Configure(Box<settings::ConfigureArgs>),
    Disable(settings::DisableArgs),
    Init(Box<settings::InitArgs>),
    /// Print the recovery key
    ///
    /// Needs a management token. Only the key is written to stdout.
    Key(target::TargetFlag),
    List(list::Args),
    Ls(ls::Args),
    Prune(Box<prune::Args>),
    Repair(Box<repair::Args>),
    Restore(Box<restore::Args>),
    Run(operation::RunArgs),
    Status(status::Args),
}

pub(super) async fn run(command: Command, connection: &Connection, host: &Host) -> Outcome {
    let client = connection.client();
    let outcome = match command {
        Command::Accept(args) => accept::run(args, connection).await,
        Command::Cancel => operation::cancel(&client).await,
        Command::Check(args) => operation::check(&args, &client).await,
        Command::Configure(args) => settings::configure(*args, &client).await,
        Command::Disable(args) => settings::disable(&args, &client).await,
        Command::Init(args) => settings::init(*args, connection).await,
        Command::Key(target) => settings::key(&target, connection).await,
        Command::List(args) => list::run(&args, &client).await,
        Command::Ls(args) => ls::run(args, connection).await,
        Command::Prune(args) => prune::run(&args, &client).await,
        Command::Repair(args) => repair::run(&args, &client).await,
        Command::Restore(args) if args.all => {
            connection.require_local("backup restore -all")?;
            (host.restore_all)(&args).await
        }
        Command::Restore(args) => restore::run(&args, connection).await,
        Command::Run(args) => operation::run(&args, &client).await,
        Command::Status(args) => status::run(&args, &client).await,
    };
    outcome.map_err(with_separate_hint)
}

/// Moves the hint at the end of an error from the agent to its own line.
fn with_separate_hint(failure: Failure) -> Failure {
    match (split_hint(&failure.text), &failure.hint) {
        ((text, Some(hint)), None) => Failure::new(text).hint(hint).code(failure.code),
        _ => failure,
    }
}

/// Formats Unix seconds as RFC 3339.
fn time(seconds: i64) -> String {
    format::time(seconds.saturating_mul(NANOS_PER_SEC))
}

/// Formats Unix seconds with their distance from now.
pub fn time_and_age(seconds: i64) -> String {
    let now = stead_sys::clock::unix_nanos() / NANOS_PER_SEC;
    match now.saturating_sub(seconds) {
        _ if seconds == 0 => time(0),
        age @ 0.. => format!("{} ({} ago)", time(seconds), format::span(age)),
        age => format!("{} (in {})", time(seconds), format::span(age.saturating_neg())),
    }
}
