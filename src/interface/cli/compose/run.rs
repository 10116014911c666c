//! The `compose run` command.

use std::pin::pin;

use futures::{Stream, StreamExt as _};
use stead_api_client::v1;
use stead_compose::Loaded;
use stead_compose::deploy::one_off::OneOff;
use stead_compose::deploy::{self, Plan, Request};
use stead_driver::Operation;
use stead_model::container::{Container, State};
use stead_plan::api::RunRequest;
use tokio::signal::unix::{SignalKind, signal};

use super::api::failure;
use super::global::GlobalArgs;
use super::launch::{self, Launch};
use super::overrides::Overrides;
use super::project::ProjectArgs;
use super::stack::{self, Stack};
use super::{exec, one_off, order, progress, pull};
use crate::alloc::session;
use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::project::Record;
use crate::resolve::JobRef;

/// Number of SIGINT and SIGTERM signals at which the container is killed.
const MAX_INTERRUPTS: usize = 3;
const EXIT_INTERRUPTED: u8 = 130;
const MAX_NAME_BYTES: usize = 128;

/// Run a command in a new container of a service
///
/// Starts the service's dependencies, replaces none of them, and exits with the command's exit code.
/// New code gets a snapshot first, to which an undo of the next `up` returns.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    /// Service, optionally followed by a command and its arguments
    #[arg(value_name = "service command", required = true, trailing_var_arg = true)]
    words: Vec<String>,
    /// Create empty volumes even if Docker has data of the project; see `stead import docker`
    #[arg(long)]
    ignore_docker_data: bool,
    /// Name of the container [default: PROJECT-SERVICE-run-ID]
    #[arg(long, value_parser = parse_name)]
    name: Option<String>,
    /// Do not start the dependencies
    #[arg(long)]
    no_deps: bool,
    /// Images to pull first
    #[arg(long, value_enum, value_name = "POLICY", default_value = "missing")]
    pull: pull::Policy,
    /// Print no status lines
    #[arg(long, short)]
    quiet: bool,
    /// Do not show the progress of pulls
    #[arg(long)]
    quiet_pull: bool,
    #[command(flatten)]
    build: super::build::BuildFlags,
    /// Remove the exited containers of earlier runs
    #[arg(long)]
    remove_orphans: bool,
    /// Remove the container when it exits
    #[arg(long)]
    rm: bool,
    /// Let the service's names also lead to this container
    #[arg(long)]
    use_aliases: bool,
    #[command(flatten)]
    overrides: Overrides,
    #[command(flatten)]
    global: GlobalArgs,
}

fn parse_name(text: &str) -> Result<String, &'static str> {
    let is_valid = (1..=MAX_NAME_BYTES).contains(&text.len())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c));
    is_valid
        .then(|| text.to_owned())
        .ok_or("expected at most 128 letters, digits, `_`, `.` and `-`")
}

impl Args {
    fn launch(&self, services: Vec<String>) -> Launch {
        let is_pull_quiet = self.quiet || self.quiet_pull;
        let mut launch = Launch {
            services,
            pull: self.pull,
            build: self.build,
            is_pull_quiet,
            ignores_docker_data: self.ignore_docker_data,
            is_quiet: true,
            ..Launch::default()
        };
        launch.choices.no_recreate = true;
        launch
    }
}

pub(super) async fn run(args: Args, outer: ProjectArgs, connection: &Connection) -> Outcome {
    let files = outer.with_global(args.global.clone()).quiet_if(args.quiet);
    // Only the command's output goes to stdout.
    let diverted = output::divert();
    let (stack, plan, name) = Box::pin(prepare(&args, files, connection)).await?;
    drop(diverted);
    let Stack { client, files, .. } = &stack;
    files.status("Container", &name, "Creating");
    if files.is_dry_run() {
        return Ok(0);
    }
    let mut signals = pin!(signals());
    plan.apply(client).await.map_err(failure)?;
    let job = one_off::beside(&stack.job, &plan.conversion.job_id);
    let started = tokio::select! {
        started = wait_while(client, &job, State::Created) => started,
        Some(_) = signals.next() => Err(Failure::new("Interrupted").code(EXIT_INTERRUPTED)),
    };
    let container = match started {
        Ok(container) => container,
        Err(error) => {
            // The first error matters more, and `down` removes the rest.
            drop(one_off::remove(client, &job).await);
            return Err(error);
        }
    };
    files.status("Container", &name, "Created");
    if args.overrides.process.detach {
        output::line(&container.alloc_id);
        return Ok(0);
    }
    let code = attach(client, &container, args.overrides.process.session(), signals)
        .await
        .map_err(|error| {
            error
                .hint(format!("it may still run; see `stead alloc logs {:.8}`", container.alloc_id))
        })?;
    if args.rm {
        if let Err(error) = one_off::remove(client, &job).await {
            output::note(format!("warning: {}", error.text));
        }
    } else if !output::is_closed() {
        // The next command must find it exited. A concurrent `down` makes this fail.
        drop(wait_while(client, &job, State::Running).await);
    }
    Ok(code)
}

/// Provides the image and the dependencies. Returns the project, and the container's plan and name.
async fn prepare(
    args: &Args,
    files: ProjectArgs,
    connection: &Connection,
) -> Result<(Stack, Plan, String), Failure> {
    let (name, command) = exec::split(&args.words);
    let mut own = args.launch(vec![name.clone()]);
    own.choices.no_deps = true;
    let (mut loaded, _) = Box::pin(super::record::load(&own, &files, connection)).await?;
    let service = loaded.project.service(&name).cloned();
    let mut service = service.ok_or_else(|| Failure::new(format!("no such service: {name}")))?;
    args.overrides.apply(&files, &mut loaded.project, &mut service, command)?;
    let mut stack = Stack::open(files, &[], connection).await?;
    stack.add_one_offs().await?;
    // The data matches the image that an update, a move or a restore has set.
    let pins = stack.stored.as_ref().map(stead_model::image_pin::pins).unwrap_or_default();
    if let Some(pin) =
        pins.into_iter().find(|it| it.task == name && it.written == service.image.as_str())
    {
        let holds =
            Record { client: &stack.client, job: &stack.job }.holds().await.unwrap_or_default();
        let is_pulled = args.pull == pull::Policy::Always
            || pull::hold_of(&holds, &service).is_some_and(|it| it.is_pulled);
        let image = if is_pulled { pin.released() } else { &pin.image };
        service.image =
            stead_compose::project::Text::literal(image.to_owned(), &service.image.location);
    }
    let slug = format!("{:.12}", stead_sys::ids::uuid().replace('-', ""));
    let name = args.name.clone().unwrap_or_else(|| {
        [stack.job.id.as_str(), &name, "run", &slug].join(stack.files.separator())
    });
    make_way(args, &stack, &name).await?;
    let (is_attached, is_removed) = (!args.overrides.process.detach, args.rm);
    let wanted =
        OneOff { service, slug, name, is_attached, is_removed, has_aliases: args.use_aliases };
    let plan = Box::pin(plan(&own, &stack, &loaded, &wanted)).await?;
    if plan.changes_variables() {
        connection.warn_if_unencrypted("the service's configuration");
    }
    let dependencies = &wanted.service.depends_on;
    if !args.no_deps && !dependencies.is_empty() {
        let mut needed = args.launch(dependencies.iter().map(|it| it.service.clone()).collect());
        needed.node.clone_from(&plan.options.node);
        match launch::bring_up(&needed, &stack.files, connection).await {
            Err(error) if dependencies.iter().all(|it| it.required) => return Err(error),
            Err(error) => output::note(format!("warning: {}", error.text)),
            Ok(_) => {}
        }
        order::wait_for_all(&stack, dependencies).await?;
    }
    if stack.stored.is_some() && !stack.files.is_dry_run() {
        let request = code_of(args, &wanted.service.name, !command.is_empty(), &plan);
        let record = Record { client: &stack.client, job: &stack.job };
        // Scripts rely on the run, as under Compose.
        if let Err(error) = Box::pin(record.prepare_run(&request)).await {
            let cause = error.text.lines().next().unwrap_or_default();
            output::note(format!(
                "warning: this run has no snapshot, so an undo cannot reverse it: {cause}"
            ));
        }
    }
    Ok((stack, plan, wanted.name))
}

/// Returns the code of the service, without the parts that the command line replaces.
fn code_of(args: &Args, service: &str, has_command: bool, plan: &Plan) -> RunRequest {
    let registration = plan.derived().registration;
    let own = &registration["Job"]["TaskGroups"][0]["Tasks"][0]["Config"];
    let is_replaced = args.overrides.has_entrypoint();
    let keys = [
        ("image", true),
        ("platform", !own["platform"].is_null()),
        ("entrypoint", !is_replaced),
        ("args", !is_replaced && !has_command),
    ];
    let config = keys.into_iter().filter(|it| it.1).map(|(key, _)| (key.into(), own[key].clone()));
    RunRequest { service: service.to_owned(), config: config.collect() }
}

/// Removes the earlier runs if that is requested, and fails if the name is taken.
async fn make_way(args: &Args, stack: &Stack, name: &str) -> Result<(), Failure> {
    for it in &stack.containers {
        let is_removed =
            args.remove_orphans && it.state == State::Exited && !stack.files.is_dry_run();
        if let Some(job) = stack.one_offs.get(&it.id).filter(|_| is_removed) {
            one_off::remove(&stack.client, &one_off::beside(&stack.job, &job.id)).await?;
            stack.status(it, "Removed");
        } else if it.name == name {
            return Err(Failure::new(format!("The container name \"{name}\" is already in use"))
                .hint("choose another one, or remove that container with `stead compose rm`"));
        }
    }
    let declared = stack.project.iter().flat_map(|it| &it.disabled_services);
    let is_orphan = |it: &&Container| {
        if stack.one_offs.contains_key(&it.id) {
            return it.state == State::Exited && !args.remove_orphans;
        }
        !stack.is_enabled(&it.service) && declared.clone().all(|name| *name != it.service)
    };
    let orphans: Vec<&str> =
        stack.containers.iter().filter(is_orphan).map(|it| &*it.name).collect();
    let is_ignored = crate::connection::variable("COMPOSE_IGNORE_ORPHANS")
        .is_some_and(|it| super::global::is_true(&it));
    if !orphans.is_empty() && !is_ignored {
        output::note(format!("warning: Found orphan containers ({})", orphans.join(", ")));
    }
    Ok(())
}

async fn plan(
    launch: &Launch,
    stack: &Stack,
    loaded: &Loaded,
    wanted: &OneOff,
) -> Result<Plan, Failure> {
    let (Stack { client, job, files, .. }, project) = (stack, &loaded.project);
    let last = deploy::remembered(client, &job.namespace, &job.id).await.map_err(failure)?;
    files.confirm_directory(job, &project.directory, last.as_ref())?;
    let request = launch::request(launch, project, &job.namespace, client).await?;
    let node = deploy::locate(client, loaded, &request).await.map_err(failure)?;
    if let Some(node) = &node {
        launch::prepare_images(launch, files, client, job, project, node).await?;
    }
    let request = Request { node, services: Vec::new(), ..request };
    let plan = deploy::one_off::plan(client, loaded, &request, wanted).await.map_err(failure)?;
    launch.check_docker_data(client, project, &plan).await?;
    if !plan.dry_run.failed_tg_allocs.is_empty() {
        return Err(progress::unplaced(&plan.dry_run.failed_tg_allocs));
    }
    Ok(plan)
}

/// Waits until the job's container has left `state`. Fails if it cannot start.
async fn wait_while(client: &Client, job: &JobRef, state: State) -> Result<Container, Failure> {
    let (mut index, mut reported) = (0, String::new());
    loop {
        let Some(it) = stack::containers(client, job, &mut index).await?.pop() else { continue };
        if it.state != state {
            return Ok(it);
        }
        if it.failed {
            let allocs = client.call(job.at(v1::job_allocs), "Error reading allocations").await?;
            let mut events =
                allocs.iter().flat_map(|it| it.task_states.values()).flat_map(|it| &it.events);
            let cause = events
                .find(|event| event.kind.contains("Fail"))
                .map_or(&it.message, |it| &it.display_message);
            return Err(Failure::new(format!("Container {} failed to start: {cause}", it.name)));
        }
        if it.message.starts_with("Waiting") && it.message != reported {
            output::note(&it.message);
            reported = it.message;
        }
    }
}

/// Catches the signals that are forwarded to the container, and yields their names.
fn signals() -> impl Stream<Item = &'static str> {
    let kinds = [
        (SignalKind::interrupt(), "SIGINT"),
        (SignalKind::terminate(), "SIGTERM"),
        (SignalKind::quit(), "SIGQUIT"),
        (SignalKind::user_defined1(), "SIGUSR1"),
        (SignalKind::user_defined2(), "SIGUSR2"),
    ];
    futures::stream::select_all(kinds.into_iter().filter_map(|(kind, name)| {
        let mut caught = signal(kind).ok()?;
        Some(futures::stream::poll_fn(move |cx| caught.poll_recv(cx)).map(move |()| name))
    }))
}

async fn attach(
    client: &Client,
    container: &Container,
    options: session::Options,
    mut signals: impl Stream<Item = &'static str> + Unpin,
) -> Outcome {
    let socket = exec::open(client, container, &Operation::Attach).await?;
    let (mut session, mut interrupts) = (pin!(session::run(socket, options)), 0);
    loop {
        let name = tokio::select! {
            outcome = &mut session => return outcome,
            Some(name) = signals.next() => name,
        };
        interrupts += usize::from(matches!(name, "SIGINT" | "SIGTERM"));
        let name = if interrupts < MAX_INTERRUPTS { name } else { "SIGKILL" };
        if let Err(error) = one_off::signal(client, container, name).await {
            if interrupts >= MAX_INTERRUPTS {
                return Err(error);
            }
            output::note(format!("warning: {}", error.text));
        }
    }
}
