//! The commands for an installed app of any source. Each finds the app by its exact name, and then
//! runs the code of a `project`, `compose`, `git` or `job` command.

use clap::Parser as _;
use stead_api_client::v1;
use stead_compose::calls::Adapter;
use stead_compose::record::{Source, View};
use stead_model::Job;
use stead_model::project::{directory, groups_by_task, is_project};
use stead_sys::escape::ShellWord;
use stead_view::git::{Deployment, Repository};

use super::{job_file, status};
use crate::alloc::lines::Times;
use crate::change::history::{self, HistoryArgs, UndoArgs};
use crate::client::Client;
use crate::compose::{self, exec, job_of, logs};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::output_format::OutputFormat;
use crate::project::{self, Delete, Domains, Env, Named, Record, Waiting};
use crate::resolve::JobRef;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List the installed apps, or show one with its services and problems
    Status {
        /// Name of the app [default: all]
        #[arg(value_name = "app")]
        name: Option<String>,
        #[command(flatten)]
        format: OutputFormat,
    },
    /// Print the output of an app's services
    Logs(Named<Logs>),
    /// Open a shell, or run a command, in a service
    ///
    /// Name the service first, as in `stead app exec shop db psql`. An app's only service can be
    /// left out, unless the command has the same name. Exits with the command's exit code.
    Exec(Named<Exec>),
    /// Start an app, or some of its services
    Start(Named<Control>),
    /// Stop an app, or some of its services, and keep the data
    Stop(Named<Control>),
    /// Restart an app, or some of its services
    Restart(Named<Control>),
    /// List, set or delete an app's values
    Env(Named<Env>),
    /// List, add or remove an app's domains
    Domain(Named<Domains>),
    /// Install an app's newer images now, with a rollback on failure
    ///
    /// An app from git first gets the newest commit, unless its repository is paused, or the last
    /// commit has failed or was undone.
    Update(Named<Update>),
    #[command(mut_arg("name", |arg| arg.help("Name of the app")))]
    History(HistoryArgs),
    #[command(mut_arg("name", |arg| arg.help("Name of the app")))]
    Undo(UndoArgs),
    /// Stop an app and delete it; its volumes stay by default
    Delete(Named<Delete>),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Logs {
    /// Services [default: all]
    #[arg(value_name = "service")]
    services: Vec<String>,
    /// Keep streaming until the services have exited
    #[arg(long, short)]
    follow: bool,
    /// Number of lines to print from the end of each log [default: all]
    #[arg(long, short = 'n', value_name = "LINES")]
    tail: Option<usize>,
    #[command(flatten)]
    times: Times,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Exec {
    /// Service, followed by the command and its arguments [default: sh]
    #[arg(value_name = "service command", trailing_var_arg = true)]
    words: Vec<String>,
    #[command(flatten)]
    process: exec::ProcessArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Control {
    /// Services [default: the whole app]
    #[arg(value_name = "service", conflicts_with_all = ["detach", "json", "t"])]
    services: Vec<String>,
    #[command(flatten)]
    waiting: Waiting,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Update {
    /// Confirm the risks of the update
    #[arg(long, short)]
    yes: bool,
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    let find = async |name: &str| Box::pin(App::find(name, connection)).await;
    match command {
        Command::Status { name: None, format } => status::list(&connection.client(), &format).await,
        Command::Status { name: Some(name), format } => {
            status::one(&find(&name).await?, &format).await
        }
        Command::Logs(it) => find(&it.name).await?.logs(it.args).await,
        Command::Exec(it) => find(&it.name).await?.exec(it.args).await,
        Command::Start(it) => {
            find(&it.name).await?.control("start", project::Command::Start, it.args).await
        }
        Command::Stop(it) => {
            find(&it.name).await?.control("stop", project::Command::Stop, it.args).await
        }
        Command::Restart(it) => {
            let app = find(&it.name).await?;
            app.check_started()?;
            app.control("restart", project::Command::Restart, it.args).await
        }
        Command::Env(it) => find(&it.name).await?.change(project::Command::Env(it)).await,
        Command::Domain(it) => find(&it.name).await?.change(project::Command::Domain(it)).await,
        Command::Update(it) => find(&it.name).await?.update(it.args.yes).await,
        // A deleted app may still have backups.
        Command::History(args) => Box::pin(history::list(args, connection)).await,
        Command::Undo(args) => Box::pin(history::undo(args, connection)).await,
        Command::Delete(it) => find(&it.name).await?.delete(it).await,
    }
}

/// An installed app.
pub(super) struct App<'a> {
    connection: &'a Connection,
    pub(super) client: Client,
    pub(super) job: JobRef,
    /// Has version 0 if an earlier release started the app without storing it.
    pub(super) view: View,
    /// The job, unless it is that of a project.
    pub(super) file: Option<Job>,
}

impl<'a> App<'a> {
    async fn find(name: &str, connection: &'a Connection) -> Result<Self, Failure> {
        let (client, job) = (connection.client(), job_of(name, connection));
        let record = Record { client: &client, job: &job };
        let deployed = client.find::<Job>(job.at(v1::job).read_as()).await;
        let file = deployed.clone().filter(|it| !is_project(it));
        let mut view = match record.view(&[]).await {
            _ if let Some(job) = &file => {
                View { summary: job_file::summary(job), ..View::default() }
            }
            Err(error) if matches!(error.status, Some(400 | 404)) => {
                unstored(record, deployed.as_ref()).await?
            }
            found => found?,
        };
        // The stored files may lack the services that they include from a directory.
        if let Some(deployed) = &deployed {
            let names = groups_by_task(deployed).into_keys();
            view.services = names.map(|name| (name.to_owned(), Vec::new())).collect();
        }
        Ok(Self { connection, client, job, view, file })
    }

    /// Returns the repository that the app follows, unless that was removed.
    pub(super) async fn repository(&self) -> Result<Option<Repository>, Failure> {
        let Source::Git { repository, .. } = &self.view.summary.source else { return Ok(None) };
        let call = v1::repository(repository).namespace(&self.job.namespace);
        match call.send(&Adapter(&self.client)).await {
            Err(error) if error.status == Some(404) => Ok(None),
            found => Ok(Some(found?)),
        }
    }

    fn check_started(&self) -> Result<(), Failure> {
        let name = &self.job.id;
        if self.view.summary.is_stopped {
            return Err(Failure::new(format!("App \"{name}\" is stopped"))
                .hint(format!("`stead app start {name}` starts it")));
        }
        Ok(())
    }

    fn check_services(&self, names: &[String]) -> Result<(), Failure> {
        let unknown = names.iter().find(|name| !self.view.services.contains_key(*name));
        unknown.map_or(Ok(()), |name| Err(self.service_error(&format!("no service \"{name}\""))))
    }

    fn service_error(&self, has: &str) -> Failure {
        let known: Vec<&str> = self.view.services.keys().map(String::as_str).collect();
        Failure::new(format!("App \"{}\" has {has}", self.job.id))
            .hint(format!("name one of these after the app: {}", known.join(", ")))
    }

    async fn logs(&self, args: Logs) -> Outcome {
        self.check_services(&args.services)?;
        if let Err(stopped) = self.check_started() {
            output::note(stopped.text);
        }
        if self.file.as_ref().is_some_and(Job::is_parent) {
            let mut words = vec!["alloc", "logs", "--job"];
            words.extend(args.follow.then_some("-f"));
            words.extend(
                ["--", &self.job.id].into_iter().chain(args.services.iter().map(String::as_str)),
            );
            return self.delegate(&words).await;
        }
        let view = logs::View {
            services: args.services,
            tail: args.tail,
            since: args.times.since,
            until: args.times.until,
            has_timestamps: args.times.timestamps,
            has_colors: self.connection.colors(),
            ..logs::View::default()
        };
        Box::pin(logs::print(&self.client, &self.job, &view, args.follow)).await
    }

    async fn exec(&self, Exec { mut words, process }: Exec) -> Outcome {
        self.check_started()?;
        let services = &self.view.services;
        if words.first().is_none_or(|word| !services.contains_key(word)) {
            let only = services.keys().next().filter(|_| services.len() == 1);
            words.insert(0, only.ok_or_else(|| self.service_error("several services"))?.clone());
        }
        if words.len() == 1 {
            words.push("sh".to_owned());
        }
        if self.file.is_some() {
            return Box::pin(exec::run_in_job(&self.client, &self.job, &words, process)).await;
        }
        Box::pin(exec::run_in(&self.job.id, words, process, self.connection)).await
    }

    /// Runs `whole` on the app, or `compose VERB` on some services.
    async fn control(
        &self,
        verb: &str,
        whole: fn(Named<Waiting>) -> project::Command,
        Control { services, waiting }: Control,
    ) -> Outcome {
        self.check_services(&services)?;
        if self.file.is_some() {
            return job_file::control(self, verb, &services, &waiting).await;
        }
        if services.is_empty() {
            return self.change(whole(Named { name: self.job.id.clone(), args: waiting })).await;
        }
        self.check_started()?;
        let mut words = vec!["compose", "-p", &self.job.id, verb, "--"];
        words.extend(services.iter().map(String::as_str));
        self.delegate(&words).await
    }

    async fn change(&self, command: project::Command) -> Outcome {
        if self.file.is_some() {
            return Err(job_file::refusal(self));
        }
        if self.view.summary.version.number == 0 {
            return Err(Failure::new(format!("App \"{}\" has no stored files", self.job.id))
                .hint("run `stead compose up -d` in its directory once"));
        }
        Box::pin(project::run(command, self.connection)).await
    }

    async fn update(&self, yes: bool) -> Outcome {
        self.check_started()?;
        let flags = if yes { "--yes" } else { "--" };
        let deployed = match self.repository().await? {
            Some(it) if is_following(&it) => {
                self.delegate(&["git", "deploy", flags, &it.name]).await
            }
            Some(Repository { name, .. }) => {
                output::note(format!(
                    "Only the images are updated: the repository is paused, or its last commit does \
                     not run. `stead git deploy {name}` deploys the newest commit."
                ));
                Ok(0)
            }
            None => Ok(0),
        };
        deployed.and(self.delegate(&["job", "upgrade", flags, &self.job.id]).await)
    }

    async fn delete(&self, args: Named<Delete>) -> Outcome {
        if self.file.is_some() {
            return job_file::delete(self, &args.args).await;
        }
        let code = self.change(project::Command::Delete(args)).await?;
        if let Ok(Some(Repository { name, .. })) = self.repository().await {
            output::note(format!(
                "New commits are not deployed. `stead git remove {name}` also removes the \
                 repository's settings."
            ));
        }
        Ok(code)
    }

    /// Runs another command, with the defaults of its other flags.
    pub(super) async fn delegate(&self, words: &[&str]) -> Outcome {
        let parsed = crate::Cli::try_parse_from(["stead"].iter().chain(words));
        match parsed.map_err(|it| Failure::new(it.to_string()))?.command {
            crate::Command::Compose(it) => Box::pin(compose::run(*it, self.connection)).await,
            crate::Command::Git(it) => Box::pin(crate::git::run(it, &self.client)).await,
            crate::Command::Job(it) => Box::pin(crate::job::perform(it, self.connection)).await,
            _ => Err(Failure::new(format!("failed to run `{}`", words.join(" ")))),
        }
    }
}

/// Describes an app that has only a job. The error says what else has the name.
async fn unstored(
    Record { client, job }: Record<'_>,
    deployed: Option<&Job>,
) -> Result<View, Failure> {
    let name = ShellWord(&job.id);
    let missing = Failure::new(format!("No app \"{}\" is installed", job.id));
    let hint = match deployed {
        Some(stored) => {
            let mut view = View::default();

            view.summary.name.clone_from(&job.id);
            view.summary.namespace.clone_from(&job.namespace);
            view.summary.is_stopped = stored.stop;
            let path = directory(stored).unwrap_or_default().to_owned();
            view.summary.source = Source::Directory { path };
            return Ok(view);
        }

        None if client.find(job.at(v1::repository)).await.is_some() => {
            format!("`stead git status {name}` shows what its repository has deployed")
        }
        None => return Err(missing),
    };
    Err(missing.hint(hint))
}

/// Whether the last commit runs, so that a deployment cannot repeat one that failed or was undone.
fn is_following(it: &Repository) -> bool {
    let runs =
        |last: &Deployment| last.status == Deployment::DEPLOYED && last.commit == it.current_commit;
    !it.is_paused && it.deployments.first().is_none_or(runs)
}
