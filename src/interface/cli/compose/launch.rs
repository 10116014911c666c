//! Brings services up, for `up`, `create`, `scale` and `run`.
//!
//! ```text
//! load ─▶ select the node ─▶ pull ─▶ plan ─▶ review ─▶ stop (-t, -V) ─▶ propose ─▶ follow
//! ```

use std::collections::BTreeSet;
use std::time::Duration;

use stead_api_client::v1;
use stead_compose::calls::Adapter;
use stead_compose::convert::Options;
use stead_compose::deploy::{self, Change, Choices, Exposure, Orphans, Plan, Request};
use stead_compose::project::Service;
use stead_compose::record::Definition;
use stead_compose::{Loaded, Project, Step, stored};
use stead_model::container::{Container, UNDERSCORES_META};
use stead_plan::api::{self, Started};
use stead_plan::risk::Risk;
use stead_sys::{clock, ids};
use stead_view::status::NodeStatus;

use super::api::failure;
use super::build::{BuildFlags, Builds};
use super::project::{self, ProjectArgs};
use super::removal::Remover;
use super::{progress, pull, resources, summary};
use crate::change::{self, Exceptions, steady};
use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::job::standby;
use crate::monitor;
use crate::output::{self, row, table};
use crate::project::Record;
use crate::resolve::{self, JobRef};

/// Time for the first node to register, which it does just after `stead setup`.
const NODE_TIMEOUT: Duration = Duration::from_secs(15);

/// The choices of a command.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(super) struct Launch {
    /// Empty for all.
    pub(super) services: Vec<String>,
    pub(super) choices: Choices,
    pub(super) exposure: Exposure,
    pub(super) takes_ingress_ports: bool,
    pub(super) ignores_docker_data: bool,
    pub(super) takes_over: bool,
    pub(super) accepts_risks: bool,
    /// Whether a failure is not rolled back.
    pub(super) keeps_failure: bool,
    /// Name or ID.
    pub(super) node: Option<String>,
    pub(super) pull: pull::Policy,
    pub(super) build: BuildFlags,
    pub(super) is_pull_quiet: bool,
    pub(super) recreates_named: bool,
    pub(super) recreates_dependencies: bool,
    pub(super) renews_volumes: bool,
    pub(super) removes_orphans: bool,
    /// Seconds that replace `stop_grace_period`.
    pub(super) stop_timeout: Option<i64>,
    /// Whether the containers that are not changed must be healthy too.
    pub(super) needs_health: bool,
    /// Prints nothing to stdout.
    pub(super) is_quiet: bool,
    /// Prints the output of the containers that have completed.
    pub(super) prints_output: bool,
    /// Limit of the wait for the services.
    pub(super) timeout: Option<Duration>,
}

impl Launch {
    pub(super) fn is_named(&self, service: &str) -> bool {
        self.services.is_empty() || self.services.iter().any(|name| name == service)
    }

    /// Fails if the plan would start without data that Docker has.
    pub(super) async fn check_docker_data(
        &self,
        client: &Client,
        project: &Project,
        plan: &Plan,
    ) -> Result<(), Failure> {
        if self.ignores_docker_data {
            return Ok(());
        }
        let listed = crate::import::docker::listed_volumes();
        let checked =
            deploy::check_docker_data(client, project, plan, "-ignore-docker-data", listed);
        project::report(Box::pin(checked).await.map_err(failure)?.as_slice());
        Ok(())
    }

    /// Loads the project from its directory, and also returns the paths of its files.
    pub(super) fn load(
        &self,
        files: &ProjectArgs,
    ) -> Result<(Captured, BTreeSet<String>), Failure> {
        let ((loaded, definition), paths) =
            files.read(|disk, options| stored::capture(disk, options, &self.services))?;
        if loaded.has_errors() {
            return Err(project::rejected(&loaded.diagnostics));
        }
        Ok(((loaded, definition), paths))
    }
}

/// A project, and the inputs from which it was loaded.
type Captured = (Loaded, Definition);

/// A project whose job is submitted.
pub(super) struct Submitted<'a> {
    pub(super) launch: &'a Launch,
    pub(super) files: &'a ProjectArgs,
    pub(super) client: Client,
    pub(super) job: JobRef,
    pub(super) project: Project,
    pub(super) plan: Plan,
    /// The containers before the change.
    pub(super) before: Vec<Container>,
    /// The volumes that did not exist before the change.
    pub(super) missing_volumes: BTreeSet<String>,
    pub(super) eval_id: String,
    /// `None` with an older agent.
    started: Option<Started>,
}

impl Submitted<'_> {
    /// Whether the leader lets a health check fail until `-wait-timeout`.
    pub(super) fn has_grace(&self) -> bool {
        self.launch.timeout.is_some()
            && self.started.as_ref().is_some_and(|it| it.progress.is_judged)
    }

    pub(super) fn remover(&self) -> Remover<'_> {
        let Self { client, job, files, .. } = self;
        Remover { client, job, files, timeout: self.launch.stop_timeout }
    }
}

/// Submits the project, and waits until its services are up.
pub(super) async fn bring_up(
    launch: &Launch,
    files: &ProjectArgs,
    connection: &Connection,
) -> Outcome {
    let submitted = |reruns| Box::pin(submit(launch, files, connection, reruns));
    let Some(mut up) = submitted(true).await? else { return Ok(0) };
    let mut is_rolled_back = false;
    let followed = async {
        if !super::rerun::one_shots(&up).await?
            && let Some(again) = submitted(false).await?
        {
            up = again;
        }
        let watch = async {
            let faults = progress::follow(&up).await?;
            up.remover().await_surplus(&up.plan, &up.before).await?;
            faults.check(&up)
        };
        let Some(Started { plan, progress }) = &up.started else { return watch.await };
        let record = Record { client: &up.client, job: &up.job };
        is_rolled_back = progress.is_judged && !launch.keeps_failure;
        let broken = if launch.needs_health { &BTreeSet::new() } else { &plan.broken };
        let exceptions = Exceptions { broken, has_grace: up.has_grace() };
        record.judged(progress, exceptions, watch).await?;
        if progress.is_judged { Ok(()) } else { steady::wait(record, &plan.new_code).await }
    };
    let timeout = launch.timeout.unwrap_or(Duration::MAX);
    tokio::time::timeout(timeout, Box::pin(followed)).await.map_err(|_| {
        let seconds = timeout.as_secs();
        let next = if is_rolled_back { "the change is rolled back if they fail" } else { "they keep starting" };
        Failure::new(format!("The services did not come up within -wait-timeout: application not healthy after {seconds}s"))
            .hint(format!("{next}; `stead compose ps` shows their status"))
    })??;
    if launch.choices.no_start {
        up.remover().recreate_removed(&up.plan).await?;
    }
    if launch.prints_output {
        // The services are up, even if the token may not read logs.
        drop(Box::pin(super::foreground::print_completed(&up, connection)).await);
    }
    if launch.is_quiet {
        return Ok(0);
    }
    standby::print_notes(&up.client, &up.job).await;
    summary::print(&up.client, &up.job, &up.plan, !launch.exposure.domains.is_empty()).await
}

/// Submits the project. Returns `None` in a dry run. For `reruns`, see [`Choices::caller_reruns`].
pub(super) async fn submit<'a>(
    launch: &'a Launch,
    files: &'a ProjectArgs,
    connection: &Connection,
    reruns: bool,
) -> Result<Option<Submitted<'a>>, Failure> {
    let (loaded, inputs) = Box::pin(super::record::load(launch, files, connection)).await?;
    let (client, project) = (connection.client(), &loaded.project);
    let job = project::job_of(&project.name, connection);
    let (request, last) = Box::pin(prepare(launch, files, &client, &job, &loaded, &inputs)).await?;
    let remover = Remover { client: &client, job: &job, files, timeout: launch.stop_timeout };
    let (before, mut choices) =
        (remover.containers().await?, choices(launch, &inputs.files, project)?);
    choices.caller_reruns = reruns;
    let record = Record { client: &client, job: &job };
    pull::release_holds(launch, record, project, &mut choices).await;
    let mut plan = make_plan(&client, &loaded, &request, &choices).await?;
    if choices.orphans == Orphans::Auto && !files.is_dry_run() && keeps_orphans(&plan, &before)? {
        choices.orphans = Orphans::Keep;
        plan = make_plan(&client, &loaded, &request, &choices).await?;
    }
    launch.check_docker_data(&client, project, &plan).await?;
    Box::pin(plan.check_subnets(&client)).await.map_err(failure)?;
    super::remote_binds::check(project, &plan, &request, &client, last.as_ref())?;
    if request.preferred_node != plan.options.node {
        standby::warn_about_files(&client, &job).await;
    }
    let proposal = |plan: &Plan| api::Request {
        edit: inputs.edit(project, plan, &choices),
        derived: Some(inputs.derived(plan)),
        keeps_failure: launch.keeps_failure,
        wait_seconds: launch.timeout.map_or(0, |it| it.as_secs().try_into().unwrap_or(u32::MAX)),
        ..api::Request::default()
    };
    let known = inputs.last.as_ref().map(|it| &it.definition);
    let api::Plan { risks, data, stores, access, .. } =
        review(launch, files, &plan, record, &proposal(&plan), known).await?;
    inputs.access_notes.iter().flatten().for_each(|it| output::note(format!("  {it}")));
    if files.is_dry_run() {
        return Ok(None);
    }
    Box::pin(inputs.confirm_source(launch, record, &plan)).await?;
    let consent = change::consent(&risks, launch.accepts_risks)?;
    if plan.changes_variables() {
        connection.warn_if_unencrypted("the project's configuration");
    }
    // A service with a snapshot runs until the leader has copied its data.
    let remover = Remover { timeout: remover.timeout.filter(|_| data.is_empty()), ..remover };
    // After a failure here, the services that were stopped must still come back.
    let cleared = remover.make_way(launch, project, &plan, &before).await;
    if !matches!(cleared, Ok(false)) {
        plan = make_plan(&client, &loaded, &request, &choices).await?;
    }
    let missing_volumes =
        resources::missing_volumes(&client, &job, project, &plan).await.unwrap_or_default();
    let (eval_id, started) =
        Box::pin(apply(record, &plan, api::Request { consent, ..proposal(&plan) }, &risks)).await?;
    let is_unsaid = stores.is_empty() && access.is_empty() && !launch.is_quiet;
    started.iter().filter(|_| is_unsaid).for_each(|it| print_effects(&it.plan));
    record_files(&client, &job, project, &inputs.paths).await;
    cleared?;
    if choices.orphans == Orphans::Remove {
        remover.remove_exited_runs().await?;
    }
    Ok(Some(Submitted {
        launch,
        files,
        client,
        job,
        project: loaded.project,
        plan,
        before,
        missing_volumes,
        eval_id,
        started,
    }))
}

/// Selects the node, and gives it the images. Also returns the choices of the last `up`.
async fn prepare(
    launch: &Launch,
    files: &ProjectArgs,
    client: &Client,
    job: &JobRef,
    loaded: &Loaded,
    inputs: &super::record::Inputs,
) -> Result<(Request, Option<Options>), Failure> {
    let project = &loaded.project;
    tokio::time::timeout(NODE_TIMEOUT, first_node(client)).await.unwrap_or_default();
    let last = deploy::remembered(client, &job.namespace, &job.id).await.map_err(failure)?;
    files.confirm_directory(job, &project.directory, last.as_ref())?;
    let mut request = request(launch, project, &job.namespace, client).await?;
    request.exposure =
        if last.is_none() { inputs.exposure(launch, project)? } else { inputs.changes.clone() };
    if let Some(node) = deploy::locate(client, loaded, &request).await.map_err(failure)? {
        Box::pin(super::older_agent::warn_about_node(client, &node)).await;
        request.recreate.extend(prepare_images(launch, files, client, job, project, &node).await?);
    }
    Ok((request, last))
}

async fn make_plan(
    client: &Client,
    loaded: &Loaded,
    request: &Request,
    choices: &Choices,
) -> Result<Plan, Failure> {
    Box::pin(deploy::plan_with(client, loaded, request, choices)).await.map_err(failure)
}

/// Returns the ID of the evaluation, and the change.
async fn apply(
    record: Record<'_>,
    plan: &Plan,
    request: api::Request,
    shown: &[Risk],
) -> Result<(String, Option<Started>), Failure> {
    let started = record.propose(&request, shown).await?;
    let eval_id = match started.as_ref().and_then(|it| it.progress.applied.clone()) {
        Some(applied) => applied.eval_id,
        None => super::older_agent::deploy(record, plan, &request.edit).await?,
    };
    started.iter().try_for_each(|it| crate::project::report_problems(&it.plan.preview))?;

    Ok((eval_id, started))
}

/// Prints the plan, and fails if it must not be applied. Returns the leader's plan if it is needed.
async fn review(
    launch: &Launch,
    files: &ProjectArgs,
    plan: &Plan,
    record: Record<'_>,
    request: &api::Request,
    last: Option<&Definition>,
) -> Result<api::Plan, Failure> {
    let is_read = files.is_dry_run() || change::can_ask() || launch.stop_timeout.is_some();
    let mut reviewed =
        if is_read { record.review(request).await? } else { None }.unwrap_or_default();
    reviewed.restarts.extend(plan.restarts());
    project::report(&plan.warnings(last, &request.edit.set_files));
    if !files.is_dry_run() {
        check_placement(plan)?;
        if !launch.is_quiet {
            print_changes(plan, &reviewed);
        }
        return Ok(reviewed);
    }
    print_changes(plan, &reviewed);
    for (name, target) in plan.targets() {
        if target.has_requests() && plan.changes.get(name) == Some(&Change::Unchanged) {
            output::line(format!("Service \"{name}\" has exited, and would run again"));
        }
    }

    check_placement(plan)?;
    output::line("Nothing was changed, because of -dry-run");
    Ok(reviewed)
}

/// Has backups include the project's files.
async fn record_files(client: &Client, job: &JobRef, project: &Project, paths: &BTreeSet<String>) {
    // The node lacks this computer's files. The stored project has their text.
    let paths = if client.ssh_host().is_some() { &BTreeSet::new() } else { paths };
    let body = serde_json::json!({
        "Job": { "Namespace": job.namespace, "ID": job.id },
        "Directory": project.directory.display().to_string(),
        "Paths": paths,
    });
    let error = v1::record_project_files().body(&body).send(&Adapter(client)).await.err();
    // Without a management token there is no record, and backups have only the stored text.
    if let Some(error) = error.filter(|error| !matches!(error.status, Some(403..=405))) {
        output::note(format!("warning: backups may lack the project's files: {}", error.message));
    }
}

/// Completes the command's choices from the environment and `.env`.
fn choices(launch: &Launch, files: &ProjectArgs, project: &Project) -> Result<Choices, Failure> {
    let skipped = [Step::Consistency, Step::EnvFiles];
    let (rendered, _) = files
        .read(|disk, options| stead_compose::render(disk, options, &launch.services, &skipped))?;
    let is_on =
        |name: &str| rendered.environment.get(name).is_some_and(|it| super::global::is_true(it));
    let mut choices = launch.choices.clone();
    let removes = launch.removes_orphans || is_on("COMPOSE_REMOVE_ORPHANS");
    choices.orphans = match (removes, is_on("COMPOSE_IGNORE_ORPHANS")) {
        (true, true) => {
            return Err(Failure::new("cannot combine COMPOSE_IGNORE_ORPHANS and --remove-orphans"));
        }
        (true, false) => Orphans::Remove,
        (false, true) => Orphans::Keep,
        (false, false) => Orphans::Auto,
    };
    let paths = project.files.iter().filter_map(|file| std::path::absolute(file).ok());
    let paths: Vec<_> = paths.map(|path| path.display().to_string()).collect();
    choices.meta.push((stead_model::container::FILES_META.to_owned(), paths.join(",")));
    if files.separator() == "_" || is_on("COMPOSE_COMPATIBILITY") {
        choices.meta.push((UNDERSCORES_META.to_owned(), "true".to_owned()));
    }
    Ok(choices)
}

/// Builds and pulls the images, except in a dry run. Returns the services that have a new image.
pub(super) async fn prepare_images(
    launch: &Launch,
    files: &ProjectArgs,
    client: &Client,
    job: &JobRef,
    project: &Project,
    node: &str,
) -> Result<BTreeSet<String>, Failure> {
    let selected = launch.choices.selected(project, &launch.services);
    let holds = Record { client, job }.holds().await.unwrap_or_default();
    let services = project.services.iter().filter(|it| selected.contains(&it.name));
    let services: Vec<Service> = services.map(|it| pull::with_followed_tag(&holds, it)).collect();
    let services: Vec<&Service> = services.iter().collect();
    let builds = Builds { client, node, project, files };
    let mut pulled = Box::pin(builds.prepare(&services, launch.build, launch.pull)).await?;
    // A held service does not need its tag.
    pulled.retain(|it| {
        launch.pull == pull::Policy::Always
            || it.max_image_age().is_some()
            || pull::hold_of(&holds, it).is_none_or(|it| !it.has_digest())
    });
    let mut renewed = BTreeSet::new();
    if !files.is_dry_run() {
        renewed =
            pull::images(client, files, node, &pulled, launch.pull, launch.is_pull_quiet).await?;
    }
    // The end of a hold replaces its service by itself.
    renewed.retain(|name| {
        project
            .service(name)
            .and_then(|it| pull::hold_of(&holds, it))
            .is_none_or(|it| !it.has_digest())
    });
    renewed.extend(pull::outdated(client, node, job, &services).await);
    Ok(renewed)
}

pub(super) async fn request(
    launch: &Launch,
    project: &Project,
    namespace: &str,
    client: &Client,
) -> Result<Request, Failure> {
    let agent = client.find(v1::agent()).await.unwrap_or_default();
    let node = match &launch.node {
        Some(name) => Some(node_id(client, name).await?),
        None => None,
    };
    let mut recreate = launch.choices.selected(project, &launch.services);
    recreate.retain(|name| {
        if launch.is_named(name) {
            launch.recreates_named || launch.renews_volumes
        } else {
            launch.recreates_dependencies
        }
    });
    Ok(Request {
        namespace: namespace.to_owned(),
        directory: Some(project.directory.clone()),
        node,
        preferred_node: agent.node_id().map(str::to_owned),
        exposure: launch.exposure.clone(),
        services: launch.services.clone(),
        recreate,
        takes_ingress_ports: launch.takes_ingress_ports,
        salt: ids::uuid() + &ids::uuid(),
        now: clock::unix_nanos(),
    })
}

/// Returns the ID of the node `name`, or else of the node on which `up` would run the project.
pub(super) async fn node_of(
    client: &Client,
    loaded: &Loaded,
    job: &JobRef,
    name: Option<&str>,
) -> Result<String, Failure> {
    tokio::time::timeout(NODE_TIMEOUT, first_node(client)).await.unwrap_or_default();
    if let Some(name) = name {
        return node_id(client, name).await;
    }
    let request = request(&Launch::default(), &loaded.project, &job.namespace, client).await?;
    Ok(deploy::locate(client, loaded, &request).await.map_err(failure)?.unwrap_or_default())
}

/// Waits until the cluster has a ready node. Returns at once if the nodes cannot be listed.
async fn first_node(client: &Client) {
    let mut index = 0;
    while let Ok(nodes) = client.watch(v1::nodes(), &mut index, "").await {
        if nodes.iter().any(|node| node.status() == NodeStatus::Ready) {
            break;
        }
    }
}

async fn node_id(client: &Client, name: &str) -> Result<String, Failure> {
    let Some(nodes) = client.find(v1::nodes()).await else {
        if uuid::Uuid::try_parse(name).is_ok() {
            return Ok(name.to_owned());
        }
        return Ok(resolve::node(client, name).await?.id);
    };
    // A node that has lost its data directory leaves a record of the same name.
    match nodes
        .into_iter()
        .filter(|node| node.name == name)
        .max_by_key(|node| node.status() == NodeStatus::Ready)
    {
        Some(node) => Ok(node.id),
        None => Ok(resolve::node(client, name).await?.id),
    }
}

fn print_changes(plan: &Plan, reviewed: &api::Plan) {
    let node = plan.node_name.as_ref().map(|name| format!(" on node {name}")).unwrap_or_default();
    let rows = plan.changes.iter().map(|(name, change)| match change {
        Change::Update | Change::Unchanged => {
            row(["", name, reviewed.effect_on(name, *change == Change::Update)])
        }
        Change::Create | Change::Start | Change::Remove => row(["", name, change.as_str()]),
    });
    let rows = table(&rows.collect::<Vec<_>>());
    output::line(format!("App \"{}\"{node}\n{rows}", plan.conversion.job_id));
    for note in plan.notes() {
        output::note(format!("  {note}"));
    }
    print_effects(reviewed);
}

fn print_effects(plan: &api::Plan) {
    for store in &plan.stores {
        output::note(format!("  {}: {}", store.name, store.describe()));
    }
    for it in plan.access.iter().filter(|it| it.is_changed()) {
        output::note(format!("  {}  {}", it.after.address, it.describe()));
    }
}

fn check_placement(plan: &Plan) -> Result<(), Failure> {
    let unplaced = &plan.dry_run.failed_tg_allocs;
    if unplaced.values().all(monitor::is_waiting_for_port) {
        return Ok(());
    }
    let mut failure = progress::unplaced(unplaced);
    failure.text.push_str("\nNothing was changed");
    Err(failure)
}

/// Prompts if the plan removes services, and returns whether they stay. They cannot stay beside a new
/// service, which may be one of them under another name, and write the same data.
fn keeps_orphans(plan: &Plan, before: &[Container]) -> Result<bool, Failure> {
    let is_removed = |name: &String| plan.changes.get(name) == Some(&Change::Remove);
    let names: Vec<&str> =
        plan.changes.keys().filter(|it| is_removed(it)).map(String::as_str).collect();
    let orphans: Vec<&str> =
        before.iter().filter(|it| is_removed(&it.service)).map(|it| it.name.as_str()).collect();
    if names.is_empty() || (orphans.is_empty() && !before.is_empty()) {
        return Ok(false);
    }
    let (project, names) = (&plan.conversion.job_id, names.join(", "));
    let problem = format!("App \"{project}\" has services that are not in these files: {names}");
    if output::confirm(&format!("{problem}. Remove them? [y/N]")).unwrap_or(false) {
        return Ok(false);
    }
    if plan.changes.values().any(|change| *change == Change::Create) {
        return Err(Failure::new(format!("{problem}\nNothing was changed")).hint(
            "pass -remove-orphans to remove them, set COMPOSE_IGNORE_ORPHANS=true to keep them, or \
             pass -p NAME if this is another project",
        ));
    }
    output::note(format!(
        "warning: Found orphan containers ({}), whose services are not in these files\n\
         hint: pass --remove-orphans to remove them",
        orphans.join(", ")
    ));
    Ok(true)
}
