//! An `up` that stays attached: it prints the containers' output until they exit, and stops them
//! on a signal or an abort.

use stead_api_client::v1;
use stead_compose::Project;
use stead_compose::project::Condition;
use stead_model::container::{Container, State};
use stead_sys::sort::Order as _;
use tokio::signal::unix::{SignalKind, signal};

use super::launch::{self, Launch, Submitted};
use super::project::ProjectArgs;
use super::{logs, progress};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;

/// Exit code after SIGINT or SIGTERM, as in Compose.
const INTERRUPTED: u8 = 130;

#[derive(Debug, Default, clap::Args)]
#[group(skip)]
#[command(group(clap::ArgGroup::new("attached").multiple(true)))]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(super) struct Flags {
    /// Stay attached, and stop the services when a container exits
    #[arg(long, group = "attached")]
    abort_on_container_exit: bool,
    /// Stay attached, and stop the services when a container exits with an error
    #[arg(long, group = "attached", conflicts_with = "abort_on_container_exit")]
    abort_on_container_failure: bool,
    /// Exit with the code of this service; implies -abort-on-container-exit
    #[arg(long, group = "attached", value_name = "SERVICE")]
    exit_code_from: Option<String>,
    /// Stay attached to this service only; repeatable
    #[arg(long, group = "attached", value_name = "SERVICE")]
    attach: Vec<String>,
    /// Stay attached, also to the dependencies of the named services
    #[arg(long, group = "attached", conflicts_with = "attach")]
    attach_dependencies: bool,
    /// Stay attached to all services but this one; repeatable
    #[arg(long, group = "attached", value_name = "SERVICE")]
    no_attach: Vec<String>,
    /// Stay attached unless -d is given, and omit the container's name from each line
    #[arg(long)]
    no_log_prefix: bool,
    /// Stay attached unless -d is given, and print the time of each line
    #[arg(long)]
    timestamps: bool,
    /// Stay attached unless -d is given; there is no menu with either value
    #[arg(long, value_name = "BOOL", require_equals = true, num_args = 0..=1, default_missing_value = "true")]
    menu: Option<bool>,
}

impl Flags {
    pub(super) fn is_attached(&self) -> bool {
        self.aborts_on(1)
            || self.menu.is_some()
            || self.timestamps
            || self.no_log_prefix
            || self.attach_dependencies
            || !self.attach.is_empty()
            || !self.no_attach.is_empty()
    }

    fn aborts_on(&self, code: i64) -> bool {
        if self.abort_on_container_failure {
            code != 0
        } else {
            self.abort_on_container_exit || self.exit_code_from.is_some()
        }
    }

    /// Returns the services whose output is printed.
    fn attached(&self, launch: &Launch, project: &Project) -> Result<Vec<String>, Failure> {
        let mut selected = launch.choices.selected(project, &launch.services);
        if let Some(name) =
            self.attach.iter().chain(&self.exit_code_from).find(|it| !selected.contains(*it))
        {
            return Err(Failure::new(format!("no such service: {name}"))
                .hint("name a service that this command brings up"));
        }
        selected.retain(|name| {
            let is_muted =
                project.service(name).is_some_and(|it| it.key("attach").bool() == Some(false));
            let is_default = !is_muted && (self.attach_dependencies || launch.is_named(name));
            !self.no_attach.contains(name)
                && if self.attach.is_empty() { is_default } else { self.attach.contains(name) }
        });
        Ok(selected.into_iter().collect())
    }
}

pub(super) async fn run(
    flags: &Flags,
    launch: &Launch,
    files: &ProjectArgs,
    connection: &Connection,
) -> Outcome {
    let files = &files.clone().with_stored_values(connection).await;
    let services = flags.attached(launch, &launch.load(files)?.0.0.project)?;
    let since = Some(stead_sys::clock::unix_nanos());
    let Some(up) = Box::pin(launch::submit(launch, files, connection, false)).await? else {
        return Ok(0);
    };
    if services.is_empty() {
        return Box::pin(supervise(flags, &up)).await;
    }
    output::line(format!("Attaching to {}", short_names(&up, &services).join(", ")));
    let view = logs::View {
        keeps_streams: true,
        services,
        since,
        has_timestamps: flags.timestamps,
        has_no_prefix: flags.no_log_prefix,
        has_colors: files.colors(connection),
        ..logs::View::default()
    };
    let mut outcome = Ok(0);
    let until = async { outcome = Box::pin(supervise(flags, &up)).await };
    logs::attach(&up.client, &up.job, &view, until).await?;
    outcome
}

fn short_names(up: &Submitted<'_>, services: &[String]) -> Vec<String> {
    let (mut names, separator) = (Vec::new(), up.files.separator());
    for name in services {
        let replicas = up.plan.targets().get(name).map_or(0, |target| target.replicas);
        let fixed = up.project.service(name).and_then(|it| it.container_name.as_ref());
        names.extend((1..=replicas).map(|replica| {
            fixed.map_or_else(|| format!("{name}{separator}{replica}"), |it| it.as_str().to_owned())
        }));
    }
    names
}

/// Prints the output of the services that have run to their end during an `up` that is not attached.
pub(super) async fn print_completed(
    up: &Submitted<'_>,
    connection: &Connection,
) -> Result<(), Failure> {
    let mut exited = up.remover().containers().await?;
    let shown = Flags::default().attached(up.launch, &up.project)?;
    exited.retain(|it| has_exited(up, it) && !it.is_leaving && shown.contains(&it.service));
    exited.order_by_key(|it| it.finished_at);
    let last_exit = up.before.iter().map(|it| it.finished_at.0).fold(0, i64::max);
    let view = logs::View {
        since: Some(last_exit.saturating_add(1)),
        keeps_streams: true,
        has_colors: up.files.colors(connection),
        ..logs::View::default()
    };
    logs::print_runs(&up.client, &up.job, &view, &exited).await
}

/// Waits for the end, stops the services, and returns the exit code.
async fn supervise(flags: &Flags, up: &Submitted<'_>) -> Outcome {
    let failed_start = async {
        let faults = progress::follow(up).await?;
        // A replacement that fails beside its predecessor is discarded, and leaves no exit code.
        let is_outdated = |it: &Container| is_watched(up, it) && !is_current(up, it);
        if faults.has_unstarted() || up.remover().containers().await?.iter().any(is_outdated) {
            faults.check(up)?;
        }
        Ok::<(), Failure>(())
    };
    let ended = tokio::select! {
        biased;
        ended = await_end(flags, up) => Some(ended?),
        Err(failure) = failed_start => return Err(failure),
        Ok(()) = interrupt() => None,
    };
    let mut remover = up.remover();
    let mut containers = remover.containers().await?;
    containers.retain(|it| is_watched(up, it));
    remover.announce(&containers, &["Stopping"]);
    let stopped = tokio::select! {
        stopped = remover.stop(containers.clone()) => Some(stopped),
        Ok(()) = interrupt() => None,
    };
    if stopped.transpose()?.is_none() {
        remover.timeout = Some(0);
        remover.stop(containers.clone()).await?;
    }
    remover.announce(&containers, &["Stopped"]);
    let Some(mut code) = ended else { return Ok(INTERRUPTED) };
    if let Some(service) = &flags.exit_code_from {
        let containers = remover.containers().await?;
        let own = containers.iter().filter(|it| it.service == *service && has_exited(up, it));
        let first = own.min_by_key(|it| it.finished_at);
        code = first
            .ok_or_else(|| Failure::new(format!("Service \"{service}\" has not run")))?
            .exit_code;
    }
    Ok(u8::try_from(code).unwrap_or(1))
}

async fn interrupt() -> std::io::Result<()> {
    let (mut interrupt, mut terminate) =
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    output::note("Stopping the services; press Ctrl-C again to kill them");
    Ok(())
}

/// Whether the command ends with the container, and stops it. Dependencies keep running.
fn is_watched(up: &Submitted<'_>, container: &Container) -> bool {
    let target = up.plan.targets().get(&container.service);
    !container.is_leaving
        && up.launch.is_named(&container.service)
        && target.is_some_and(|it| it.is_selected)
}

/// Whether the container is neither being replaced, nor yet to be started again.
fn is_current(up: &Submitted<'_>, container: &Container) -> bool {
    let is_replaced = up.plan.targets().get(&container.service).is_some_and(|it| it.is_replaced);
    up.before.iter().find(|old| old.id == container.id).is_none_or(|old| {
        !is_replaced && (old.state == State::Running || old.started_at != container.started_at)
    })
}

fn has_exited(up: &Submitted<'_>, container: &Container) -> bool {
    matches!(container.state, State::Exited | State::Removed)
        && !container.started_at.is_never()
        && is_current(up, container)
}

/// Returns the code of the exit that aborts the command, or 0 once all containers have exited.
async fn await_end(flags: &Flags, up: &Submitted<'_>) -> Result<i64, Failure> {
    let (call, mut index) = (up.job.at(v1::job_containers), 0);
    let targets =
        up.plan.targets().iter().filter(|(name, it)| it.is_selected && up.launch.is_named(name));
    let expected: u64 = targets.map(|(_, target)| target.replicas).sum();
    loop {
        let mut exited =
            up.client.watch(call.clone(), &mut index, "Error listing containers").await?;
        exited.retain(|it| is_watched(up, it) && has_exited(up, it));
        exited.order_by_key(|it| it.finished_at);
        for Container { service, exit_code, .. } in &exited {
            if flags.aborts_on(*exit_code) && !(*exit_code == 0 && is_prerequisite(up, service)) {
                output::note("Aborting on container exit...");
                return Ok(*exit_code);
            }
        }
        if exited.len() as u64 >= expected {
            return Ok(0);
        }
    }
}

/// Whether another service starts only once this one has completed.
fn is_prerequisite(up: &Submitted<'_>, service: &str) -> bool {
    let named = up.project.services.iter().filter(|it| up.launch.is_named(&it.name));
    named
        .flat_map(|it| &it.depends_on)
        .any(|it| it.service == service && it.condition == Condition::CompletedSuccessfully)
}
