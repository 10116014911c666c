//! The `compose` commands, which run a Docker Compose project as one job.
//!
//! `stead_compose` loads and converts the files, and plans and applies an `up`. The web UI shares
//! that code. This module adds the flags, the files of this host and the progress output.

pub(crate) mod api;
mod build;
mod config;
mod control;
mod convert;
mod cp;
mod deployed;
mod down;
mod events;
pub(crate) mod exec;
mod faults;
mod foreground;
mod global;
mod images;
mod launch;
pub(crate) mod logs;
mod ls;
mod network;
mod older_agent;
mod one_off;
mod order;
mod overrides;
mod port;
pub(crate) mod progress;
mod project;
pub(crate) mod ps;
mod pull;
mod record;
mod remote_binds;
mod removal;
mod render;
mod rerun;
mod resources;
mod run;
mod stack;
mod stats;
mod summary;
mod up;
mod volumes;

use super::connection::Connection;
use super::exit::Outcome;
pub(crate) use api::failure;
pub(crate) use logs::last_lines;
pub(crate) use progress::unplaced;
use project::ProjectArgs;
pub(crate) use project::{Disk, job_of};
pub(crate) use stack::find_containers;
pub(crate) use summary::check_routes;

/// Run a Docker Compose project
#[derive(Debug, clap::Args)]
#[command(subcommand_required = true, arg_required_else_help = true)]
pub(super) struct Args {
    #[command(flatten)]
    project: ProjectArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    Up(Box<up::Args>),
    Create(Box<up::CreateArgs>),
    Scale(up::ScaleArgs),
    Down(down::Args),
    Ps(ps::Args),
    Logs(logs::Args),
    Build(Box<build::Args>),
    Config(config::Args),
    Convert(convert::Args),
    Exec(exec::Args),
    Run(Box<run::Args>),
    #[command(flatten)]
    Control(control::Command),
    Cp(cp::Args),
    Pull(images::PullArgs),
    Images(images::Args),
    Volumes(volumes::Args),
    Network(network::Args),
    Ls(ls::Args),
    /// List the processes of containers
    Top(control::Services),
    Stats(stats::Args),
    Port(port::Args),
    Events(events::Args),
    Wait(events::WaitArgs),
    Version(ls::VersionArgs),
}

pub(super) async fn run(args: Args, connection: &Connection) -> Outcome {
    dispatch(args, connection).await.map_err(older_agent::hint_at_upgrade)
}

async fn dispatch(args: Args, connection: &Connection) -> Outcome {
    let Args { project, command } = args;
    match command {
        Command::Up(args) => Box::pin(up::run(*args, project, connection)).await,
        Command::Create(args) => Box::pin(up::create(*args, project, connection)).await,
        Command::Scale(args) => Box::pin(up::scale(args, project, connection)).await,
        Command::Down(args) => Box::pin(down::run(args, project, connection)).await,
        Command::Ps(args) => ps::run(args, project, connection).await,
        Command::Build(args) => Box::pin(build::run(*args, project, connection)).await,
        Command::Logs(args) => logs::run(args, project, connection).await,
        Command::Config(args) => config::run(args, project, connection).await,
        Command::Exec(args) => Box::pin(exec::run(args, project, connection)).await,
        Command::Run(args) => Box::pin(run::run(*args, project, connection)).await,
        Command::Control(args) => Box::pin(control::run(args, project, connection)).await,
        Command::Cp(args) => Box::pin(cp::run(args, project, connection)).await,
        Command::Pull(args) => Box::pin(images::pull(args, project, connection)).await,
        Command::Images(args) => Box::pin(images::run(args, project, connection)).await,
        Command::Volumes(args) => Box::pin(volumes::run(args, project, connection)).await,
        Command::Network(args) => Box::pin(network::run(args, project, connection)).await,
        Command::Top(args) => Box::pin(stats::top(args, project, connection)).await,
        Command::Stats(args) => Box::pin(stats::run(args, project, connection)).await,
        Command::Port(args) => Box::pin(port::run(args, project, connection)).await,
        Command::Events(args) => Box::pin(events::run(args, project, connection)).await,
        Command::Wait(args) => Box::pin(events::wait(args, project, connection)).await,
        Command::Ls(args) => ls::run(args, connection).await,
        Command::Version(args) => {
            ls::print_version(&args);
            Ok(0)
        }
        Command::Convert(args) => convert::run(args, project, connection).await,
    }
}
