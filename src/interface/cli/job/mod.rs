//! The `job` commands.

mod allocs;
mod change;
mod check;
mod deployments;
mod dispatch;
mod eval;
pub(super) mod failover;
pub(super) mod init;
pub(super) mod inspect;
pub(super) mod launches;
pub(super) mod no_change;
mod outdated;
mod periodic;
pub(super) mod plan;
mod promote;
pub(super) mod restart;
pub(super) mod run;
mod scale;
pub(super) mod sleep;
pub(super) mod source;
pub(super) mod standby;
pub(super) mod status;
pub(super) mod stop;
mod upgrade;
pub(super) mod validate;
pub(super) mod versions;
mod volumes;

use super::connection::Connection;
use super::exit::Outcome;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    Run(run::Args),
    Plan(plan::Args),
    Validate(validate::Args),
    Check(check::Args),
    Inspect(inspect::Args),
    Init(init::Args),
    Status(status::Args),
    Stop(stop::Args),
    Start(versions::StartArgs),
    Restart(restart::Args),
    /// Wake a sleeping job, and wait until it is ready
    Wake(sleep::Args),
    /// Put a job to sleep now, until its next request
    Sleep(sleep::Args),
    Scale(scale::Args),
    ScalingEvents(scale::EventsArgs),
    History(versions::HistoryArgs),
    Revert(versions::RevertArgs),
    Outdated(outdated::Args),
    Upgrade(upgrade::Args),
    /// Manage job version tags
    #[command(subcommand)]
    Tag(versions::Tag),
    Dispatch(dispatch::Args),
    /// Control periodic jobs
    #[command(subcommand)]
    Periodic(periodic::Command),
    Action(super::alloc::action::Args),
    Allocs(allocs::Args),
    Deployments(deployments::Args),
    Promote(promote::Args),
    Eval(eval::Args),
    Failover(failover::Args),
    Move(super::moves::JobArgs),
    Standby(standby::Args),
    ReleaseVolumes(volumes::Args),
}

pub(super) async fn perform(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::Run(args) => run::run(args, connection).await,
        Command::Plan(args) => plan::run(args, connection).await,
        Command::Validate(args) => validate::run(args, connection).await,
        Command::Check(args) => check::run(args, connection).await,
        Command::Inspect(args) => inspect::run(args, connection).await,
        Command::Init(args) => init::run(&args, connection).await,
        Command::Status(args) => status::run(args, connection).await,
        Command::Stop(args) => stop::run(args, connection).await,
        Command::Start(args) => versions::start(args, connection).await,
        Command::Restart(args) => restart::run(args, connection).await,
        Command::Wake(args) => sleep::run(args, sleep::Goal::Awake, &connection.client()).await,
        Command::Sleep(args) => sleep::run(args, sleep::Goal::Asleep, &connection.client()).await,
        Command::Scale(args) => scale::run(args, connection).await,
        Command::ScalingEvents(args) => scale::events(args, connection).await,
        Command::History(args) => versions::history(args, connection).await,
        Command::Revert(args) => versions::revert(args, connection).await,
        Command::Outdated(args) => outdated::run(args, connection).await,
        Command::Upgrade(args) => upgrade::run(args, connection).await,
        Command::Tag(command) => versions::tag(command, connection).await,
        Command::Dispatch(args) => dispatch::run(args, connection).await,
        Command::Periodic(command) => periodic::run(command, connection).await,
        Command::Action(args) => super::alloc::action::run(args, connection).await,
        Command::Allocs(args) => allocs::run(args, connection).await,
        Command::Deployments(args) => deployments::run(args, connection).await,
        Command::Promote(args) => promote::run(args, connection).await,
        Command::Eval(args) => eval::run(args, connection).await,
        Command::Failover(args) => Box::pin(failover::run(args, &connection.client())).await,
        Command::Move(args) => super::moves::job(args, &connection.client()).await,
        Command::Standby(args) => standby::run(args, connection).await,
        Command::ReleaseVolumes(args) => volumes::run(args, connection).await,
    }
}
