//! Performs an import. An interrupt takes effect between requests, so that none races with the undo.

use std::os::unix::fs::DirBuilderExt as _;
use std::time::Duration;
use std::{fs, io};

use indicatif::ProgressBar;
use serde_json::{Value, json};
use stead_api_client::{v1, views};
use stead_compose::deploy::networks;
use stead_model::container::{Container, Health, Hold, State};
use stead_model::host_volume::NAMED_PLUGIN;
use stead_sys::tasks::blocking;
use stead_transfer::local::Mirror;
use stead_view::{TrashEntry, trash_notice};

use super::journal::{Journal, Phase, Project};
use super::survey::Plan;
use super::{Context, Result, baseline, compare, layers, traefik, volumes};
use crate::exit::Failure;
use crate::image::progress::Display;
use crate::request::failed;
use crate::{image, output};

/// Time for which the services must run without a restart.
const OBSERVATION: Duration = Duration::from_secs(5);
/// Number of observations, since a service may restart until its database is ready.
const MAX_OBSERVATIONS: usize = 6;

views! { "PascalCase"
    struct Deleted { trash: Vec<TrashEntry> }
}

fn copy_failure(error: &io::Error) -> Failure {
    Failure::with_context("failed to copy the volumes", error)
}

pub(super) async fn run(cx: &Context<'_>, plan: &Plan, journal: &mut Journal) -> Result<()> {
    for source in &plan.sources {
        source
            .write()
            .map_err(|error| Failure::with_context("failed to write the files", &error))?;
    }
    if !plan.volumes.is_empty() {
        output::line("Copying the volumes");
    }
    let mirror = stage(cx, plan).map_err(|error| copy_failure(&error))?;
    let mirror = pass(cx, plan, mirror, false).await?;
    cx.interrupt.run_until_cancelled(load_images(cx, plan)).await.transpose()?;
    let recorded = cx.interrupt.run_until_cancelled(Box::pin(baseline::record(cx, plan)));
    journal.baseline = recorded.await.unwrap_or_default();
    cx.check_interrupt()?;
    for id in journal.replaced.clone() {
        let call = v1::delete_host_volume(&id).with("if_unused", "true").read_as();
        let Deleted { trash } = cx.stead.call(call, "Error replacing a volume").await?;
        if !trash.is_empty() {
            output::line(trash_notice(&trash));
        }
        journal.trash.extend(trash.into_iter().map(|it| it.id));
        journal.save(cx)?;
    }
    stop(cx, journal).await?;
    if !plan.volumes.is_empty() {
        output::line("Copying the last changes, and verifying the volumes");
    }
    pass(cx, plan, mirror, true).await?;
    let existing = cx.volumes().await?;
    for project in &journal.projects {
        if cx.has_job(&project.name).await?
            || journal.volumes.iter().any(|it| existing.contains_key(it))
        {
            return Err(Failure::new("Another command has created the job or one of its volumes"));
        }
    }
    journal.enter(cx, Phase::Installing)?;
    for name in &journal.volumes {
        install(cx, name).await?;
    }
    connect(cx, plan, journal).await?;
    journal.enter(cx, Phase::Creating)?;
    for source in &plan.sources {
        Box::pin(layers::copy(cx, plan, source)).await?;
    }
    check_stopped(cx, journal).await?;
    journal.enter(cx, Phase::Starting)?;
    start(cx, journal).await
}

/// Provides the paths, networks and routes through which the projects reach each other.
async fn connect(cx: &Context<'_>, plan: &Plan, journal: &mut Journal) -> Result<()> {
    volumes::record(cx, |all| all.extend(plan.moved.clone()))?;
    for network in journal.networks.values() {
        cx.docker.remove_network(network["Id"].as_str().unwrap_or_default()).await?;
    }
    for (name, network) in &plan.external_networks {
        if networks::create(&cx.stead, &cx.namespace, name, network)
            .await
            .map_err(crate::compose::failure)?
        {
            journal.defined_networks.push(name.clone());
            journal.save(cx)?;
        }
    }
    let Some((path, text)) = &plan.ingress_file else { return Ok(()) };
    journal.ingress_file = Some(path.clone());
    journal.save(cx)?;
    traefik::configure(cx, path, Some(text)).await
}

/// Creates a directory for each copy, on the file system of stead's volumes.
fn stage(cx: &Context<'_>, plan: &Plan) -> io::Result<Mirror> {
    stead_sys::remove_tree::remove(&cx.staging_dir())?;
    let (mut from, mut to) = (Vec::new(), Vec::new());
    for copy in &plan.volumes {
        let dir = cx.staging_dir().join(&copy.to).join(&copy.subdirectory);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        from.push(copy.path.clone());
        to.push(dir.canonicalize()?);
    }
    Mirror::open(&from, &to)
}

async fn pass(cx: &Context<'_>, plan: &Plan, mut mirror: Mirror, is_final: bool) -> Result<Mirror> {
    let bar = ProgressBar::new(plan.volumes.iter().map(|copy| copy.bytes).sum::<u64>() >> 20);
    let interrupt = cx.interrupt.clone();
    let copied = blocking(move || {
        let mut on_progress = |bytes: u64| {
            bar.set_position(bytes >> 20);
            if interrupt.is_cancelled() { Err(io::Error::other("interrupted")) } else { Ok(()) }
        };
        mirror.pass(is_final, &mut on_progress).map(|()| mirror)
    });
    let copied = copied.await;
    cx.check_interrupt()?;
    copied.map_err(|error| copy_failure(&error))
}

async fn load_images(cx: &Context<'_>, plan: &Plan) -> Result<()> {
    for (name, copy) in plan.images.iter().filter(|(_, it)| !it.is_stored) {
        output::line(format!("Copying image {name}"));
        let Err(mut failure) = load_image(cx, name, &copy.id).await else { continue };
        // Docker's containerd store omits the layers that it had unpacked before the pull. Once
        // stead has them, the same archive loads.
        let mut digests = cx.docker.image(&copy.id).await?.repo_digests.into_iter();
        loop {
            let Some(digest) = digests.next() else {
                let hint = "if Docker's archive lacks a layer, provide it with `stead image pull`, and retry";
                return Err(failure.hint(hint));
            };
            let Err(cause) = pull_image(cx, &digest).await else { break };
            failure.text.extend(["\n", &cause.text]);
        }
        load_image(cx, name, &copy.id).await?;
    }
    Ok(())
}

async fn load_image(cx: &Context<'_>, name: &str, id: &str) -> Result<()> {
    let (archive, context) = (cx.docker.save(id).await?, format!("Error loading {name}"));
    let events = cx.stead.upload(&v1::load_image().with("name", name), archive).await;
    let events = events.map_err(failed(&context))?;
    for loaded in image::follow(events, &context, &mut Display::new(true)).await? {
        // Without the record, a later import copies the image again.
        drop(fs::write(cx.image_record(id), loaded.id));
    }
    Ok(())
}

async fn pull_image(cx: &Context<'_>, reference: &str) -> Result<()> {
    output::line(format!("Pulling {reference}, because Docker's archive does not load"));
    let (call, context) =
        (v1::pull_image().body(&json!({ "Reference": reference })), "Error pulling the image");
    let events = cx.stead.open(call).await.map_err(failed(context))?;
    image::follow(events, context, &mut Display::new(true)).await.map(drop)
}

/// Stops the containers, and keeps Docker from starting them after a reboot.
async fn stop(cx: &Context<'_>, journal: &mut Journal) -> Result<()> {
    for index in (0..journal.containers.len()).rev() {
        cx.check_interrupt()?;
        record_run(cx, journal, index).await?;
        let original = &journal.containers[index];
        let path = format!("/containers/{}", original.id);
        if original.was_running {
            output::line(format!("Stopping {} in Docker", original.name));
        }
        cx.docker.post(&format!("{path}/stop"), &Value::Null).await?;
        if original.policy.is_some() {
            cx.docker
                .post(&format!("{path}/update"), &json!({ "RestartPolicy": { "Name": "no" } }))
                .await?;
        }
        // It may have restarted just before the stop.
        record_run(cx, journal, index).await?;
    }
    Ok(())
}

async fn record_run(cx: &Context<'_>, journal: &mut Journal, index: usize) -> Result<()> {
    let original = &mut journal.containers[index];
    let current = cx.docker.container(&original.id).await?;
    let current = current
        .ok_or_else(|| Failure::new(format!("{} was removed from Docker", original.name)))?;
    if original.stopped_run.is_none() && !current.is_running() {
        // It has completed during the copy.
        for ended in journal.baseline.extract_if(.., |it| it.name == original.name) {
            for project in journal.projects.iter_mut().filter(|it| it.name == ended.project) {
                project.running.remove(&ended.service);
            }
        }
    }
    original.was_running |= current.is_running();
    original.stopped_run = Some(current.state.started_at);
    journal.save(cx)
}

/// Returns a container of the projects that Docker has started or created since their stop.
pub(super) async fn restarted(cx: &Context<'_>, journal: &Journal) -> Result<Option<String>> {
    let mut projects = super::container::projects(&cx.docker.containers().await?);
    let mut own = journal.projects.iter().filter_map(|it| projects.remove(&it.name)).flatten();
    let found = own.find(|current| {
        let original = journal.containers.iter().find(|it| it.id == current.id);
        original.and_then(|it| it.stopped_run.as_deref()) != Some(&*current.state.started_at)
            || current.is_running()
    });
    Ok(found.map(|it| it.name().to_owned()))
}

async fn check_stopped(cx: &Context<'_>, journal: &Journal) -> Result<()> {
    let Some(name) = restarted(cx, journal).await? else { return Ok(()) };
    Err(Failure::new(format!("{name} was started again in Docker"))
        .hint("disable the program that starts it, such as a systemd unit"))
}

/// Creates a volume, and renames its copy to its empty directory.
async fn install(cx: &Context<'_>, name: &str) -> Result<()> {
    let body =
        json!({ "Volume": { "Name": name, "PluginID": NAMED_PLUGIN, "NodeID": cx.places.node } });
    let call = v1::create_host_volume().body(&body);
    let created = cx.stead.call(call, "Error creating a volume").await?.volume;
    fs::rename(cx.staging_dir().join(name), &created.host_path)
        .and_then(|()| fs::File::open(&cx.places.volumes_dir)?.sync_all())
        .and_then(|()| fs::write(cx.volume_record(&created.id), name))
        .map_err(|error| copy_failure(&error))
}

/// Starts the projects in stages, waits for their health, and compares them with Docker's.
///
/// The stages miss a dependency in a configuration file, so a project that has failed starts again
/// whenever another one has become healthy.
pub(super) async fn start(cx: &Context<'_>, journal: &Journal) -> Result<()> {
    let (mut stages, mut due) =
        (journal.projects.chunk_by(|a, b| a.stage == b.stage).peekable(), Vec::<&Project>::new());
    while stages.peek().is_some() || !due.is_empty() {
        cx.check_interrupt()?;
        due.extend(stages.next().unwrap_or_default());
        let results = futures::future::join_all(due.iter().map(|it| start_project(cx, it))).await;
        if stages.peek().is_none() && results.iter().all(Result::is_err) {
            return results.into_iter().collect();
        }
        due = due.into_iter().zip(results).filter(|it| it.1.is_err()).map(|it| it.0).collect();
    }
    let compared = Box::pin(compare::run(cx, &journal.baseline));
    cx.interrupt.run_until_cancelled(compared).await.transpose()?;
    cx.check_interrupt()?;
    check_stopped(cx, journal).await
}

async fn start_project(cx: &Context<'_>, project: &Project) -> Result<()> {
    // A second run may lack the shell variables of the first, so it keeps the submitted job.
    if cx.has_job(&project.name).await? {
        let is_due = |it: &Container| {
            let has_exited =
                it.failed || (it.state == State::Exited && project.running.contains(&it.service));
            (has_exited || it.hold == Some(Hold::Created)) && project.started.contains(&it.service)
        };
        if cx.containers(&project.name).await?.iter().any(is_due) {
            cx.submit(&project.name, &project.start).await?;
        }
    } else {
        cx.submit(&project.name, &project.up).await?;
    }
    cx.interrupt.run_until_cancelled(observe(cx, project)).await.transpose()?;
    cx.check_interrupt()
}

/// Waits until the services have been healthy, without a restart, for one observation.
async fn observe(cx: &Context<'_>, project: &Project) -> Result<()> {
    output::line(format!("Checking that \"{}\" stays healthy", project.name));
    let (mut before, mut failures) = (Vec::<Container>::new(), 0);
    loop {
        let mut now = cx.containers(&project.name).await?;
        now.retain(|it| project.started.contains(&it.service));
        let is_stable = |it: &Container| {
            let is_complete =
                it.state == State::Exited && !it.failed && !project.running.contains(&it.service);
            let is_healthy =
                it.state == State::Running && matches!(it.health, None | Some(Health::Healthy));
            is_complete
                || (is_healthy
                    && before.iter().any(|old| old.id == it.id && old.started_at == it.started_at))
        };
        let unstable: Vec<&Container> = now.iter().filter(|it| !is_stable(it)).collect();
        let missing = project.running.iter().find(|name| now.iter().all(|it| it.service != **name));
        let Some(name) = unstable.first().map(|it| &it.service).or(missing) else { return Ok(()) };
        // The check's own retries limit this state.
        let is_starting = |it: &&Container| it.health == Some(Health::Starting) && it.restarts == 0;
        failures += usize::from(!unstable.iter().any(is_starting));
        let exited = unstable.iter().find(|it| it.state == State::Exited).map(|it| &it.service);
        if exited.is_some() || failures > MAX_OBSERVATIONS {
            let name = exited.unwrap_or(name);
            drop(
                cx.compose(&["-p", &project.name, "logs", "--tail=20", name].map(str::to_owned))
                    .await,
            );
            return Err(Failure::new(format!("Service \"{name}\" does not stay healthy in stead")));
        }
        before = now;
        tokio::time::sleep(OBSERVATION).await;
    }
}
