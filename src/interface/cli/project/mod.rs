//! The `project` commands, which work on a project's record as the web UI does.

mod api;
mod change;
mod edits;
mod show;
pub(crate) mod wait;

pub(crate) use api::Record;
pub(crate) use change::{Delete, Waiting, describe as describe_plan, report_problems, start};
pub(crate) use edits::{Domains, Env};
pub(crate) use show::describe_source;
use stead_compose::calls::{restart_project, start_project};

use self::change::Flags;
use crate::compose::job_of;
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::job::sleep::{self, Goal};
use crate::output_format::OutputFormat;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// List the projects, including stopped ones
    List(OutputFormat),
    /// Show a project's source, domains and files
    Show(Named<show::Args>),
    /// List a project's versions
    History(Named<OutputFormat>),
    /// List, set or delete a project's values
    Env(Named<Env>),
    /// List, add or remove a project's domains
    Domain(Named<Domains>),
    /// Store a Compose file as a project without a directory, or deploy the stored one again
    Apply(Named<edits::Apply>),
    /// Return to the files, values and domains of an earlier version
    Revert {
        /// Name of the app
        #[arg(value_name = "app")]
        name: String,
        /// Number in `stead project history`
        #[arg(value_name = "version")]
        number: u64,
        #[command(flatten)]
        flags: Flags,
    },
    /// Stop a project's services, and keep the project
    Stop(Named<Waiting>),
    /// Start a stopped project
    Start(Named<Waiting>),
    /// Restart a project's services
    Restart(Named<Waiting>),
    /// Wake a sleeping project, and wait until it is ready
    Wake {
        /// Name of the app
        #[arg(value_name = "app")]
        name: String,
    },
    /// Put a project to sleep now, until its next request
    Sleep {
        /// Name of the app
        #[arg(value_name = "app")]
        name: String,
    },
    /// Stop a project and delete it
    Delete(Named<Delete>),
}

#[derive(Debug, clap::Args)]
pub(super) struct Named<T: clap::Args> {
    /// Name of the app
    #[arg(value_name = "app")]
    pub(super) name: String,
    #[command(flatten)]
    pub(super) args: T,
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    let name = match &command {
        Command::List(_) => "",
        Command::Show(Named { name, .. })
        | Command::History(Named { name, .. })
        | Command::Env(Named { name, .. })
        | Command::Domain(Named { name, .. })
        | Command::Apply(Named { name, .. })
        | Command::Revert { name, .. }
        | Command::Stop(Named { name, .. })
        | Command::Start(Named { name, .. })
        | Command::Restart(Named { name, .. })
        | Command::Wake { name }
        | Command::Sleep { name }
        | Command::Delete(Named { name, .. }) => name.as_str(),
    };
    let (client, job) = (connection.client(), job_of(name, connection));
    let record = Record { client: &client, job: &job };
    match command {
        Command::List(format) => show::list(&client, &format).await,
        Command::Show(it) => show::one(record, &it.args).await,
        Command::History(it) => show::history(record, &it.args).await,
        Command::Env(it) => Box::pin(edits::env(record, it.args, connection)).await,
        Command::Domain(it) => Box::pin(edits::domains(record, it.args)).await,
        Command::Apply(it) => Box::pin(edits::apply(record, it.args, connection)).await,
        Command::Revert { number, flags, .. } => {
            Box::pin(edits::revert(record, number, &flags)).await
        }
        Command::Stop(it) => Box::pin(change::stop(record, &it.args)).await,
        Command::Start(it) => Box::pin(change::run(record, start_project, &it.args)).await,
        Command::Restart(it) => Box::pin(change::run(record, restart_project, &it.args)).await,
        Command::Wake { .. } => sleep::command(&client, &job, Goal::Awake).await,
        Command::Sleep { .. } => sleep::command(&client, &job, Goal::Asleep).await,
        Command::Delete(it) => change::delete(record, &it.args).await,
    }
}
