//! The commands that change the state of existing containers.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use stead_api_client::v1;
use stead_compose::deploy;
use stead_compose::project::Condition;
use stead_model::Nanos;
use stead_model::container::{Action, Container, Control, State};

use super::api::failure;
use super::global::GlobalArgs;
use super::project::ProjectArgs;
use super::stack::{Stack, is_up};
use super::{one_off, order, volumes};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::project::{self, Record};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Start the existing containers of services, after those that they depend on
    Start {
        /// Wait until the containers are healthy
        #[arg(long)]
        wait: bool,
        /// Seconds to wait [default: no limit]
        #[arg(long, value_name = "SECONDS")]
        wait_timeout: Option<u64>,
        #[command(flatten)]
        services: Services,
    },
    /// Stop containers, and keep their files
    Stop {
        /// Seconds until SIGKILL [default: `stop_grace_period`]
        #[arg(long, short, value_name = "SECONDS", allow_negative_numbers = true)]
        timeout: Option<i32>,
        #[command(flatten)]
        services: Services,
    },
    /// Restart containers, without applying changes of the files
    Restart {
        /// Do not restart the services that depend on these with `restart: true`
        #[arg(long)]
        no_deps: bool,
        /// Seconds until SIGKILL [default: `stop_grace_period`]
        #[arg(long, short, value_name = "SECONDS", allow_negative_numbers = true)]
        timeout: Option<i32>,
        #[command(flatten)]
        services: Services,
    },
    /// Send a signal to containers
    Kill {
        /// Include the services that are not in the files
        #[arg(long)]
        remove_orphans: bool,
        /// Name or number of the signal
        #[arg(long, short, default_value = "SIGKILL")]
        signal: String,
        #[command(flatten)]
        services: Services,
    },
    /// Freeze the processes of containers
    Pause(Services),
    /// Resume paused containers
    Unpause(Services),
    Rm(RemoveArgs),
}

#[derive(Debug, clap::Args)]
pub(super) struct Services {
    /// Services [default: all]
    #[arg(value_name = "service")]
    services: Vec<String>,
    #[command(flatten)]
    project: ProjectArgs,
}

impl Services {
    pub(super) async fn open(
        &self,
        outer: ProjectArgs,
        connection: &Connection,
    ) -> Result<Stack, Failure> {
        Box::pin(Stack::open(self.project.clone().after(outer), &self.services, connection)).await
    }
}

/// Remove stopped containers, with their files and logs
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(super) struct RemoveArgs {
    /// Services [default: all]
    #[arg(value_name = "service")]
    services: Vec<String>,
    /// Do not prompt for a confirmation
    #[arg(long, short, alias = "yes")]
    force: bool,
    /// Stop the containers first
    #[arg(long, short)]
    stop: bool,
    /// Also move their anonymous volumes to the trash
    #[arg(long, short)]
    volumes: bool,
    #[command(flatten)]
    global: GlobalArgs,
}

fn request(action: Action, seconds: Option<i32>) -> Control {
    let timeout = seconds.map(|seconds| Nanos(i64::from(seconds) * 1_000_000_000));
    Control { timeout, ..Control::new("", action) }
}

pub(super) async fn run(command: Command, outer: ProjectArgs, connection: &Connection) -> Outcome {
    match command {
        Command::Start { wait, wait_timeout, services } => {
            let stack = services.open(outer, connection).await?;
            let limit =
                wait_timeout.filter(|it| *it > 0).map_or(Duration::MAX, Duration::from_secs);
            let late = |_| Failure::new("The services were not healthy within -wait-timeout");
            tokio::time::timeout(limit, start(&stack, wait)).await.map_err(late)?
        }
        Command::Stop { timeout, services } => {
            Ok(stop(&services.open(outer, connection).await?, timeout).await)
        }
        Command::Restart { no_deps, timeout, services } => {
            Ok(restart(&services.open(outer, connection).await?, no_deps, timeout).await)
        }
        Command::Kill { remove_orphans, signal, services } => {
            let mut stack = services.open(outer, connection).await?;
            stack.add_one_offs().await?;
            let chosen =
                stack.listed().filter(|it| remove_orphans || stack.is_enabled(&it.service));
            let chosen: Vec<_> = chosen.filter(|it| is_up(it)).collect();
            if chosen.is_empty() {
                output::note("No container to kill");
            }
            let kill =
                Control { signal: Some(signal_name(&signal)), ..request(Action::Kill, None) };
            Ok(apply(&stack, [chosen], &kill).await)
        }
        Command::Pause(services) => {
            let stack = services.open(outer, connection).await?;
            let chosen = stack.selected().filter(|_| !stack.files.is_dry_run());
            crate::job::sleep::wake_for(&stack.client, &stack.job, chosen).await?;
            Ok(freeze(&stack, Action::Pause).await)
        }
        Command::Unpause(services) => {
            Ok(freeze(&services.open(outer, connection).await?, Action::Unpause).await)
        }
        Command::Rm(args) => Box::pin(remove(args, outer, connection)).await,
    }
}

fn signal_name(text: &str) -> String {
    match text.parse::<i32>().map(nix::sys::signal::Signal::try_from) {
        Ok(Ok(signal)) => signal.as_str().to_owned(),
        Ok(Err(_)) => text.to_owned(),
        Err(_) => format!("SIG{}", text.to_ascii_uppercase().trim_start_matches("SIG")),
    }
}

async fn freeze(stack: &Stack, action: Action) -> u8 {
    let chosen = stack.selected().filter(|it| is_up(it)).collect();
    apply(stack, [chosen], &request(action, None)).await
}

async fn stop(stack: &Stack, timeout: Option<i32>) -> u8 {
    let waves = order::waves(stack, &stack.selected().collect::<Vec<_>>());
    apply(stack, waves.into_iter().rev(), &request(Action::Stop, timeout)).await
}

async fn start(stack: &Stack, waits: bool) -> Outcome {
    let record = Record { client: &stack.client, job: &stack.job };
    // A stopped job has no allocations in which the containers could start.
    if stack.stored.as_ref().is_none_or(|job| job.stop)
        && stack.wanted.is_empty()
        && !stack.files.is_dry_run()
        && record.find().await?.is_some()
    {
        return Box::pin(project::start(record)).await;
    }
    let named = stack.selected().map(|it| it.service.clone()).chain(stack.wanted.clone());
    let needed = |name: &str| stack.dependencies(name).into_iter().map(|it| it.service).collect();
    let services = order::closure(named.collect(), needed);
    let exists = |name: &&String| stack.containers.iter().any(|it| it.service == **name);
    let declared = stack.project.iter().flat_map(|it| &it.services).map(|it| &it.name);
    let absent = stack.wanted.iter().find(|name| !exists(name));
    let absent = absent.or_else(|| declared.min().filter(|_| services.is_empty()));
    if absent.is_some() || services.is_empty() {
        let subject = absent.map_or_else(|| "the app".into(), |it| format!("service \"{it}\""));
        return Err(Failure::new(format!("{subject} has no container to start"))
            .hint("create it with `stead compose up`"));
    }
    let own = stack.containers.iter().filter(|it| services.contains(&it.service));
    let chosen: Vec<_> = own.filter(|it| it.state != State::Running && !it.is_leaving).collect();
    let code = apply(stack, order::waves(stack, &chosen), &request(Action::Start, None)).await;
    let awaited: Vec<_> = services.iter().flat_map(|name| stack.dependencies(name)).collect();
    for name in services.iter().filter(|_| waits && code == 0) {
        let mut conditions = awaited.iter().filter(|it| it.service == *name).map(|it| it.condition);
        let condition = conditions.find(|it| *it == Condition::CompletedSuccessfully);
        order::wait_for(stack, name, condition.unwrap_or_default()).await?;
    }
    Ok(code)
}

async fn restart(stack: &Stack, no_deps: bool, timeout: Option<i32>) -> u8 {
    let declared = stack.project.iter().flat_map(|it| &it.services).filter(|_| !no_deps);
    let followers = |name: &str| {
        let others = declared.clone();
        let others =
            others.filter(|it| it.depends_on.iter().any(|it| it.restart && it.service == name));
        others.map(|it| it.name.clone()).collect()
    };
    let services =
        order::closure(stack.selected().map(|it| it.service.clone()).collect(), followers);
    let own = stack.containers.iter().filter(|it| services.contains(&it.service) && !it.is_leaving);
    let waves = order::waves(stack, &own.collect::<Vec<_>>());
    apply(stack, waves, &request(Action::Restart, timeout)).await
}

async fn remove(args: RemoveArgs, outer: ProjectArgs, connection: &Connection) -> Outcome {
    let mut stack = Stack::open(outer.with_global(args.global), &args.services, connection).await?;
    if let Some(project) = &stack.project {
        let last = deploy::remembered(&stack.client, &stack.job.namespace, &stack.job.id).await;
        stack.files.confirm_directory(
            &stack.job,
            &project.directory,
            last.map_err(failure)?.as_ref(),
        )?;
    }
    if args.stop && stop(&stack, None).await != 0 {
        return Ok(1);
    }
    stack.add_one_offs().await?;
    let was_stopped = |it: &Container| args.stop && !stack.one_offs.contains_key(&it.id);
    let chosen: Vec<_> = stack.selected().filter(|it| !is_up(it) || was_stopped(it)).collect();
    if chosen.is_empty() {
        output::note("No stopped containers");
        return Ok(0);
    }
    let names: Vec<&str> = chosen.iter().map(|it| it.name.as_str()).collect();
    output::line(format!("Going to remove {}", names.join(", ")));
    if !args.force && !confirm()? {
        return Ok(0);
    }
    let code = apply(&stack, [chosen.clone()], &request(Action::Remove, None)).await;
    if code == 0 && args.volumes && !stack.files.is_dry_run() {
        volumes::remove_anonymous(&stack, &chosen).await?;
    }
    Ok(code)
}

/// As in Compose, the reply may come from a pipe.
fn confirm() -> Result<bool, Failure> {
    output::note("Are you sure? [y/N]");
    let mut reply = String::new();
    if std::io::stdin().read_line(&mut reply).unwrap_or(0) == 0 {
        return Err(Failure::new("Nothing was removed").hint("pass -f to confirm"));
    }
    Ok(matches!(reply.trim(), "y" | "Y" | "yes" | "true"))
}

/// Changes the containers wave by wave, and returns the exit code. A failure holds back only the
/// start of the services that depend on it.
async fn apply<'a>(
    stack: &Stack,
    waves: impl IntoIterator<Item = Vec<&'a Container>>,
    control: &Control,
) -> u8 {
    let (mut done, mut failed) = (BTreeSet::new(), BTreeSet::new());
    for wave in waves {
        let attempt = async |container: &Container| {
            let mut needed = stack.dependencies(&container.service);
            needed.retain(|it| match control.action {
                Action::Restart => it.restart && done.contains(&it.service),
                action => action == Action::Start,
            });
            if let Some(it) = needed.iter().find(|it| it.required && failed.contains(&it.service)) {
                return Err(Failure::new(format!("dependency failed to start: {}", it.service)));
            }
            order::wait_for_all(stack, &needed).await?;
            change(stack, container, control).await
        };
        let attempts = futures::stream::iter(&wave).map(|it| attempt(it));
        let results: Vec<_> = attempts.buffered(stack.files.parallel()).collect().await;
        for (container, result) in wave.iter().zip(results) {
            done.insert(container.service.clone());
            if let Err(Failure { text, hint, .. }) =
                result.map_err(super::older_agent::hint_at_upgrade)
            {
                stack.status(container, "Error");
                output::note(text + &hint.map(|it| format!("\nhint: {it}")).unwrap_or_default());
                failed.insert(container.service.clone());
            }
        }
    }
    u8::from(!failed.is_empty())
}

async fn change(stack: &Stack, container: &Container, control: &Control) -> Result<(), Failure> {
    let (before, after) = match control.action {
        Action::Start => (Some("Starting"), "Started"),
        Action::Stop => (Some("Stopping"), "Stopped"),
        Action::Restart => (Some("Restarting"), "Started"),
        Action::Kill => (Some("Killing"), "Killed"),
        Action::Pause => (None, "Paused"),
        Action::Unpause => (None, "Unpaused"),
        Action::Remove => (Some("Removing"), "Removed"),
        Action::Create => (Some("Creating"), "Created"),
    };
    if let Some(before) = before {
        stack.status(container, before);
    }
    let (client, name) = (&stack.client, &container.name);
    let is_over = !container.is_controllable && !is_up(container);
    match (stack.one_offs.get(&container.id), &control.signal) {
        _ if stack.files.is_dry_run() => {}
        (Some(_), Some(signal)) => one_off::signal(client, container, signal).await?,
        (Some(job), None) => one_off::remove(client, &one_off::beside(&stack.job, &job.id)).await?,
        (None, _) if is_over && control.action == Action::Stop => {}
        (None, _) if is_over => {
            return Err(Failure::new(format!("Container {name} has exited permanently"))
                .hint(format!("replace it with `stead compose up {}`", container.service)));
        }
        (None, _) => {
            let body = Control { task: container.service.clone(), ..control.clone() };
            let call = v1::control_container(&container.alloc_id).namespace(&stack.job.namespace);
            client.call(call.body(&body), &format!("Error in {name}")).await?;
        }
    }
    stack.status(container, after);
    Ok(())
}
