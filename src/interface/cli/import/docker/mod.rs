//! The `import docker` command, which moves projects from the Docker on this host.
//!
//! ```text
//! survey ─▶ copy volumes and images ─▶ stop in Docker ─▶ copy the rest ─▶ start ─▶ compare
//!                      └────────────── on a failure or an interrupt: undo ─────────────┘
//! ```
//!
//! Projects that share a volume, a network or a proxy are one batch, which moves as a whole.
//! Docker's volumes are only read. After a crash, the next run continues from the journal.

mod baseline;
mod compare;
mod container;
mod drift;
mod engine;
mod files;
mod generate;
mod host_ports;
mod inspect;
mod journal;
mod layers;
mod networks;
mod probe;
mod report;
mod survey;
mod switch;
#[cfg(test)]
mod tests;
mod traefik;
mod undo;
mod volumes;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args as _, FromArgMatches as _};
use serde::Deserialize;
use stead_api_client::v1;
use stead_model::host_volume::NAMED_PLUGIN;
use stead_sys::tasks::{CancellationToken, TaskSet};
use tokio::signal::unix::{SignalKind, signal};

use self::container::Container;
use self::engine::Docker;
use self::files::Source;
use self::journal::{Journal, Phase};
use self::survey::{Inventory, Plan};
use crate::client::{Client, ClientError};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::request::failed;
use crate::{compose, output};

const LIST_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Move Compose projects and containers, with their images and volumes, from Docker on this host
///
/// Without a project, lists those of Docker. Prints the plan, and after a confirmation stops the
/// project in Docker and starts it in stead. If it does not become healthy, Docker runs it again.
/// Docker's volumes are never changed. Run it as root; `DOCKER_HOST` selects Docker's socket.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    /// Compose projects, or containers from `docker run`
    #[arg(value_name = "project")]
    projects: Vec<String>,
    /// Import every project with a running container
    #[arg(long, conflicts_with = "projects")]
    all: bool,
    /// Print the plan and the space needed, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long, short)]
    yes: bool,
    /// Compose file of the one project; repeatable [default: those in Docker's labels]
    #[arg(long, short, value_name = "FILE")]
    file: Vec<PathBuf>,
    /// File of values for interpolation; repeatable [default: those in Docker's labels, or .env]
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Write ./PROJECT-compose/compose.yaml from the containers, even if the project has files
    #[arg(long, conflicts_with = "file")]
    from_containers: bool,
    /// Use the volumes that stead already has, instead of moving them to the trash
    #[arg(long)]
    keep_volumes: bool,
    /// Leave the files in Docker that containers have changed outside their volumes
    #[arg(long)]
    discard_changes: bool,
    /// Open the ports to the internet that Docker publishes on all addresses
    #[arg(long)]
    keep_public_ports: bool,
    /// Publish port 80 or 443 even if the ingress then stops serving other jobs
    #[arg(long)]
    take_ingress_ports: bool,
    /// Serve Traefik's routes with the ingress, instead of running Traefik
    #[arg(long)]
    replace_traefik: bool,
    /// Seconds for healthy services to respond as they did in Docker
    #[arg(long, value_name = "SECONDS", default_value_t = 90)]
    wait_timeout: u64,
    /// Keep the projects in stead even if they respond differently
    #[arg(long)]
    accept_differences: bool,
    /// Accept changed files, lost network peers and the other errors that name this flag
    #[arg(long)]
    force: bool,
    /// Return the projects of an interrupted import to Docker
    #[arg(long, conflicts_with_all = ["all", "projects", "dry_run"])]
    undo: bool,
}

/// The agent's node.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Places {
    node: String,
    boot: String,
    journal_dir: PathBuf,
    tasks_dir: PathBuf,
    volumes_dir: PathBuf,
}

struct Context<'a> {
    args: &'a Args,
    docker: Docker,
    connection: Connection,
    stead: Client,
    namespace: String,
    places: Places,
    interrupt: CancellationToken,
    tasks: TaskSet,
}

type Result<T, E = Failure> = std::result::Result<T, E>;
type Projects = BTreeMap<String, Vec<Container>>;

pub(super) async fn run(args: &Args, connection: &Connection) -> Outcome {
    if args.projects.len() != 1 && !(args.file.is_empty() && args.env_file.is_empty()) {
        return Err(Failure::new("-f and -env-file need the name of one project"));
    }
    connection.require_local("import docker")?;
    let docker = Docker::new()?;
    if args.projects.is_empty() && !(args.all || args.undo || args.dry_run) {
        report::list(&Inventory::read(&docker).await?);
        return Ok(0);
    }
    let cx = Context::new(args, docker, connection).await?;
    output::omit_repeated_notes();
    let _lock = (!args.dry_run).then(|| cx.lock()).transpose()?;
    let finished = match Journal::load(&cx)? {
        Some(journal) => Box::pin(recover(&cx, journal)).await?,
        None if args.undo => return Err(Failure::new("No import is unfinished")),
        None => Vec::new(),
    };
    if args.undo {
        return Ok(0);
    }
    let inventory = Inventory::read(&cx.docker).await?;
    let mut selected = select(args, &inventory);
    if selected.is_empty() {
        output::line("Docker runs no container");
    }
    selected.retain(|name, _| !finished.contains(name));
    let (mut ready, mut code) = (Vec::new(), 0);
    for batch in container::batches(selected) {
        match review(&cx, &inventory, batch.clone(), report::plan).await {
            Ok(plan) => ready.push((batch, plan)),
            Err(failure) => code = print(failure),
        }
    }
    let copies = ready.iter().flat_map(|(_, plan)| &plan.volumes);
    let copied: Vec<String> = copies.map(|copy| copy.from.clone()).collect();
    if args.dry_run {
        output::line("Nothing was changed, because of -dry-run");
    } else if !ready.is_empty() {
        let names: Vec<String> =
            ready.iter().flat_map(|(batch, _)| batch.keys().cloned()).collect();
        cx.confirm(&format!("Stop {} in Docker, and move to stead? [y/N]", names.join(", ")))?;
        let is_current = args.yes && ready.len() == 1;
        for (batch, plan) in ready {
            cx.check_interrupt()?;
            // An earlier batch has used space, and Docker may have changed during the prompt.
            let plan = if is_current { Ok(plan) } else { review_again(&cx, &batch).await };
            match plan {
                Ok(plan) => code |= Box::pin(import(&cx, &plan)).await?,
                Err(failure) => code = print(failure),
            }
        }
    }
    if args.projects.is_empty() {
        report::unselected(&inventory, &finished, &copied);
    }
    Ok(code)
}

/// Returns the volumes of the local Docker that `DOCKER_HOST` names, if it responds. The node finds
/// those of the system's Docker by itself.
pub(crate) async fn listed_volumes() -> Vec<String> {
    let docker = crate::connection::variable("DOCKER_HOST").and_then(|_| Docker::new().ok());
    let Some(docker) = docker else { return Vec::new() };
    let listed = tokio::time::timeout(LIST_TIMEOUT, docker.volumes()).await;
    let listed = listed.ok().and_then(Result::ok).unwrap_or_default();
    listed.into_iter().map(|volume| volume.name).collect()
}

/// Prints a failure after which the command continues, and returns the exit code.
fn print(failure: Failure) -> u8 {
    output::error(failure.text);
    if let Some(hint) = failure.hint {
        output::note(format!("hint: {hint}"));
    }
    1
}

fn select(args: &Args, inventory: &Inventory) -> Projects {
    let mut all = container::projects(&inventory.containers);
    if args.projects.is_empty() {
        all.retain(|_, containers| containers.iter().any(Container::is_running));
        return all;
    }
    let names = args.projects.iter().map(|name| container::project_name(name));
    names.map(|name| (name.clone(), all.get(&name).cloned().unwrap_or_default())).collect()
}

/// Prints the plan of a batch, and fails if it has an error.
async fn review(
    cx: &Context<'_>,
    inventory: &Inventory,
    mut batch: Projects,
    show: fn(&Plan, &Args),
) -> Result<Plan> {
    let names = batch.keys().cloned().collect::<Vec<_>>().join(", ");
    let proxy = cx.args.replace_traefik.then(|| traefik::take(&mut batch)).flatten();
    if batch.is_empty() {
        return Err(
            Failure::new("-replace-traefik needs the projects behind Traefik").hint("pass -all")
        );
    }
    for name in batch.keys() {
        cx.check_no_job(name).await?;
    }
    let sources = batch.into_iter().map(|(name, all)| Source::find(cx.args, inventory, &name, all));
    let sources = files::staged(sources.collect::<Result<_>>()?);
    let plan = Box::pin(Plan::of(cx, inventory, sources, proxy)).await?;
    show(&plan, cx.args);
    if report::findings(&plan, cx.args) {
        return Ok(plan);
    }
    Err(Failure::new(format!("Cannot import {names}; nothing was stopped")))
}

async fn review_again(cx: &Context<'_>, batch: &Projects) -> Result<Plan> {
    let inventory = Inventory::read(&cx.docker).await?;
    let mut all = container::projects(&inventory.containers);
    let batch = batch.keys().map(|name| (name.clone(), all.remove(name).unwrap_or_default()));
    review(cx, &inventory, batch.collect(), |_, _| {}).await
}

async fn import(cx: &Context<'_>, plan: &Plan) -> Outcome {
    let mut journal = Journal::of(cx, plan);
    journal.save(cx)?;
    let result = switch::run(cx, plan, &mut journal).await;
    conclude(cx, &mut journal, result).await
}

/// Commits or undoes an import. Fails only if the journal remains.
async fn conclude(cx: &Context<'_>, journal: &mut Journal, result: Result<()>) -> Outcome {
    let names = journal.names();
    if let Err(failure) = result {
        print(failure);
        return_to_docker(cx, journal).await?;
        return Ok(print(Failure::new(format!("The import of {names} failed, and was undone"))));
    }
    cx.remove_staging_dir();
    Journal::remove(cx)?;
    for create in journal.projects.iter().filter_map(|project| project.create.as_ref()) {
        if let Err(failure) = cx.compose(create).await {
            output::note(format!(
                "warning: failed to create the stopped services: {}",
                failure.text
            ));
        }
    }
    output::line(format!(
        "Imported {names}. Docker keeps the volumes, and the stopped containers with `restart: no`"
    ));
    Ok(0)
}

async fn return_to_docker(cx: &Context<'_>, journal: &mut Journal) -> Result<()> {
    let hint = "Docker's volumes are unchanged; fix the cause, and run `stead import docker -undo`";
    Box::pin(undo::run(cx, journal)).await.map_err(|failure| failure.hint(hint))
}

/// Ends an interrupted import, and returns the projects that are now in stead. Only `-undo`
/// discards data that stead may have written.
async fn recover(cx: &Context<'_>, mut journal: Journal) -> Result<Vec<String>> {
    let problem = format!("The import of {} has not finished", journal.names());
    if cx.args.dry_run || journal.namespace != cx.namespace {
        let hint = format!("run it again without -dry-run, in the namespace {}", journal.namespace);
        return Err(Failure::new(problem).hint(hint));
    }
    output::line(problem);
    let (mut has_job, mut has_run) = (false, journal.phase == Phase::Starting);
    for project in &journal.projects {
        if journal.phase < Phase::Creating {
            // Another command has created that job, and Docker would be a second writer.
            cx.check_no_job(&project.name).await?;
        }
        if cx.has_job(&project.name).await? {
            has_job = true;
            has_run |=
                cx.containers(&project.name).await?.iter().any(|it| !it.started_at.is_never());
        }
    }
    if cx.args.undo || !has_run {
        let question = "Return it to Docker, and move stead's copy to the trash? [y/N]";
        if has_job && !cx.args.yes && !output::confirm(question)? {
            return Err(Failure::new("Nothing was changed"));
        }
        return return_to_docker(cx, &mut journal).await.map(|()| Vec::new());
    }
    check_resumable(cx, &journal, has_job).await?;
    // The project may have served for a long time, so a failure does not discard its writes.
    let hint = "fix it in stead and run this command again, or run `stead import docker -undo`";
    switch::start(cx, &journal).await.map_err(|failure| failure.hint(hint))?;
    conclude(cx, &mut journal, Ok(())).await?;
    Ok(journal.projects.into_iter().map(|project| project.name).collect())
}

/// Fails if the owner must choose between stead's data and Docker's.
async fn check_resumable(cx: &Context<'_>, journal: &Journal, has_job: bool) -> Result<()> {
    let cause = match switch::restarted(cx, journal).await? {
        Some(name) => format!("{name} was started again in Docker"),
        None if journal.phase != Phase::Starting => "its copy may be incomplete".to_owned(),
        None if !has_job => "it has no job".to_owned(),
        None => return Ok(()),
    };
    Err(Failure::new(format!("stead may have newer data of {}, but {cause}", journal.names()))
        .hint(
            "`stead import docker -undo` returns it to Docker, and moves stead's volumes to the \
         trash; to import it with those, restore them and pass -keep-volumes",
        ))
}

impl<'a> Context<'a> {
    async fn new(args: &'a Args, docker: Docker, connection: &Connection) -> Result<Self> {
        if !nix::unistd::geteuid().is_root() {
            return Err(Failure::new("Only root can read Docker's volumes").hint("use sudo"));
        }
        let namespace = connection.namespace().filter(|name| !matches!(name.as_str(), "" | "*"));
        let namespace = namespace.unwrap_or_else(|| "default".to_owned());
        let connection = connection.in_namespace(&namespace);
        let stead = connection.client();
        let hint =
            "the import needs a management token, and a current agent with a client on this host";
        let places = v1::docker_import_places().read_as::<Places>().send(&stead).await;
        let places =
            places.map_err(|error| failed("Error querying the agent")(error).hint(hint))?;
        if fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default() != places.boot
        {
            return Err(Failure::new("The agent runs on another host").hint(hint));
        }
        let interrupt = CancellationToken::new();
        let tasks = TaskSet::new("import", &interrupt);
        Ok(Self { args, docker, connection, stead, namespace, places, interrupt, tasks })
    }

    fn lock(&self) -> Result<fs::File> {
        let dir = &self.places.journal_dir;
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
        let lock = created.and_then(|()| stead_sys::fs::try_lock_file(&dir.join("lock")));
        let lock =
            lock.map_err(|error| Failure::with_context("failed to lock the import", &error))?;
        lock.ok_or_else(|| Failure::new("Another import is running"))
    }

    /// Prompts. From then on, a signal undoes the import instead of ending the process.
    fn confirm(&self, question: &str) -> Result<()> {
        if !self.args.yes && !output::confirm(question)? {
            return Err(Failure::new("Nothing was changed"));
        }
        for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
            let mut received = signal(kind)
                .map_err(|error| Failure::with_context("failed to handle signals", &error))?;
            let interrupt = self.interrupt.clone();
            self.tasks.spawn("signal", async move {
                received.recv().await;
                interrupt.cancel();
            });
        }
        Ok(())
    }

    fn check_interrupt(&self) -> Result<()> {
        if self.interrupt.is_cancelled() { Err(Failure::new("Interrupted")) } else { Ok(()) }
    }

    fn staging_dir(&self) -> PathBuf {
        self.places.volumes_dir.join(".docker-import")
    }

    fn remove_staging_dir(&self) {
        if let Err(error) = stead_sys::remove_tree::remove(&self.staging_dir()) {
            output::note(format!(
                "warning: failed to remove {}: {error}",
                self.staging_dir().display()
            ));
        }
    }

    /// Returns the file with stead's ID of an imported image. Docker's containerd store has other IDs.
    fn image_record(&self, docker_id: &str) -> PathBuf {
        self.places.journal_dir.join(format!("image-{docker_id}"))
    }

    /// Returns the file that marks a volume as imported.
    fn volume_record(&self, id: &str) -> PathBuf {
        self.places.journal_dir.join(format!("volume-{id}"))
    }

    /// Returns the IDs of the node's named volumes, by name.
    async fn volumes(&self) -> Result<BTreeMap<String, String>> {
        let call = v1::host_volumes().with("node_id", &self.places.node);
        let all = self.stead.call(call, "Error listing volumes").await?.into_iter();
        Ok(all.filter(|it| it.plugin_id == NAMED_PLUGIN).map(|it| (it.name, it.id)).collect())
    }

    async fn check_no_job(&self, name: &str) -> Result<()> {
        if !self.has_job(name).await? {
            return Ok(());
        }
        Err(Failure::new(format!("stead already has a job \"{name}\""))
            .hint(format!("to replace it, run `stead compose -p {name} down` first")))
    }

    async fn has_job(&self, name: &str) -> Result<bool> {
        match self.stead.respond(&v1::job(name)).await {
            Err(ClientError::Status { status: 404, .. }) => Ok(false),
            result => result.map(|_| true).map_err(failed("Error reading the job")),
        }
    }

    async fn job(&self, name: &str) -> Result<stead_model::Job> {
        let context = "Error reading the job";
        let decoded =
            stead_api::job::Job::decode(self.stead.call(v1::job(name).json(), context).await?);
        // The priority is not used.
        Ok(decoded.map_err(|error| Failure::with_context(context, &error))?.0.canonical(50))
    }

    async fn containers(&self, name: &str) -> Result<Vec<stead_model::container::Container>> {
        self.stead.call(v1::job_containers(name), "Error reading the services").await
    }

    /// Runs an `up`. An interrupt ends it only once the job exists, so that the undo finds the job.
    async fn submit(&self, name: &str, words: &[String]) -> Result<()> {
        let abandoned = async {
            self.interrupt.cancelled().await;
            while !self.has_job(name).await.unwrap_or(true) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            result = self.compose(words) => result,
            () = abandoned => self.check_interrupt(),
        }
    }

    /// Runs `stead compose` with these arguments.
    async fn compose(&self, words: &[String]) -> Result<()> {
        let command =
            compose::Args::augment_args(clap::Command::new("compose").no_binary_name(true));
        let args =
            command.try_get_matches_from(words).and_then(|it| compose::Args::from_arg_matches(&it));
        let args = args.map_err(|error| Failure::new(error.to_string()))?;
        match Box::pin(compose::run(args, &self.connection)).await? {
            0 => Ok(()),
            code => Err(Failure::new(format!("`stead compose` exited with {code}"))),
        }
    }
}
