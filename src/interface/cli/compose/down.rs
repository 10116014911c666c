//! The `compose down` command.

use std::collections::{BTreeMap, BTreeSet};

use stead_api_client::v1;
use stead_compose::convert::{Options, anonymous_volumes};
use stead_compose::record::View;
use stead_compose::{Project, deploy};
use stead_model::container::{Container, HOOKS_META, State};
use stead_model::host_volume::HostVolumeStub;
use stead_model::named_volume::named_mounts;
use stead_model::trash::MOUNTED_BY;
use stead_model::{Job, Task, image_volume};
use stead_sys::sort::CollectMap as _;

use super::api::failure;
use super::project::ProjectArgs;
use super::record::{is_exposed, is_only_copy, keeps_exposure};
use super::removal::Remover;
use super::{deployed, stack};
use crate::client::{Client, ClientError};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::project::Record;
use crate::request::failed;
use crate::{format, output};

/// Replicas of each service whose anonymous volumes are looked up, since it may have been scaled down.
const MIN_REPLICAS: u64 = 64;

/// Stop the project's services, and delete its job and variables
///
/// Keeps the volumes unless -volumes is given. Bind mounts and external volumes are always kept,
/// and so is a volume that another job mounts, even a stopped one. The project stays, stopped, if
/// it has a domain or a public port, or the only copy of a file or of a value. With -volumes, a
/// project from a directory forgets its domains and public ports, unless a value was edited in stead.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    /// Services whose containers to remove, while the project stays [default: the whole project]
    #[arg(value_name = "service")]
    services: Vec<String>,
    /// Seconds for a container to stop before it is killed [default: its `stop_grace_period`]
    #[arg(long, short, value_name = "SECONDS", allow_negative_numbers = true)]
    timeout: Option<i64>,
    /// Also remove the services' images: all, or those that were built without a name in `image`
    #[arg(long, value_name = "WHICH", value_parser = ["all", "local"])]
    rmi: Option<String>,
    /// Also delete the project's volumes; their data goes to the trash for 7 days
    #[arg(long, short, alias = "volume")]
    volumes: bool,
    /// Delete the data of the volumes at once
    #[arg(long, requires = "volumes")]
    no_trash: bool,
    /// Accepted for Compose compatibility; all services of the project are removed
    #[arg(long)]
    remove_orphans: bool,
    /// Accepted as in `up`; has no effect
    #[arg(long, short, hide = true)]
    yes: bool,
    #[command(flatten)]
    project: ProjectArgs,
}

impl Args {
    fn includes(&self, service: &str) -> bool {
        self.services.is_empty() || self.services.iter().any(|name| name == service)
    }

    /// Fails if a named service is neither deployed nor in the files.
    fn check_services(
        &self,
        stored: Option<&Job>,
        project: Option<&Project>,
    ) -> Result<(), Failure> {
        let is_known = |name: &String| {
            stored.into_iter().flat_map(deployed::services).any(|it| it == name)
                || project.is_some_and(|it| it.service(name).is_some())
        };
        match self.services.iter().find(|name| !is_known(name)) {
            Some(name) => Err(Failure::new(format!("no such service: {name}"))),
            None => Ok(()),
        }
    }

    /// Whether the project loses domains or public ports together with its job.
    fn forgets_exposure(&self, View { definition, .. }: &View) -> bool {
        self.volumes && is_exposed(definition) && !keeps_exposure(definition)
    }
}

pub(super) async fn run(args: Args, outer: ProjectArgs, connection: &Connection) -> Outcome {
    let (client, files) =
        (connection.client(), args.project.clone().after(outer).with_all_profiles());
    let files = files.with_stored_values(connection).await;
    let job = files.job(connection)?;
    let stored = stack::read_job(&client, &job).await?;
    let project = files.load_quietly().map(|loaded| loaded.project);
    args.check_services(stored.as_ref(), project.as_ref())?;
    let mut volumes = volumes(&files, &job.id, stored.as_ref());
    if !args.services.is_empty() {
        let own = exclusive_volumes(&args, stored.as_ref());
        volumes.retain(|name, _| own.contains(name));
    }
    let remover = Remover { client: &client, job: &job, files: &files, timeout: args.timeout };
    let (record, mut nodes) = (Record { client: &client, job: &job }, BTreeSet::new());
    let view = record.find().await?;
    // With -volumes, the job is also deleted if all its services are named.
    let names_all = stored
        .as_ref()
        .map_or(args.services.is_empty(), |it| deployed::services(it).all(|it| args.includes(it)));
    let forgotten = view.as_ref().filter(|it| names_all && args.forgets_exposure(it));
    if let Some(stored) = &stored {
        let remembered = || deploy::remembered(&client, &job.namespace, &job.id);
        let last = remembered().await.map_err(failure)?;
        if let Some(project) = &project {
            files.confirm_directory(&job, &project.directory, last.as_ref())?;
        }
        let allocs = client.call(job.at(v1::job_allocs), "Error reading allocations").await?;
        nodes.extend(allocs.into_iter().map(|alloc| alloc.node_id));
        remove_services(&args, remover, stored).await?;
        let left = remembered().await.map_err(failure)?.as_ref().and_then(deployed::exposure_flags);
        if let Some(flags) =
            last.as_ref().and_then(deployed::exposure_flags).filter(|it| left.as_ref() != Some(it))
            && forgotten.is_none()
            && (view.is_none() || !args.services.is_empty())
        {
            note_forgotten(&flags);
        }
    } else {
        output::line(format!("Project \"{}\" is not running", job.id));
        output::note(format!("Warning: No resource found to remove for project \"{}\".", job.id));
    }
    if args.services.is_empty() {
        super::one_off::remove_all(&client, &job, &files).await?;
    }
    if files.is_dry_run() {
        if let Some(view) = forgotten {
            output::line(format!("Forgetting {}", stored_flags(view)));
        }
        output::line("Nothing was changed, because of -dry-run");
        return Ok(0);
    }
    if args.services.is_empty() || forgotten.is_some() {
        remove_record(&args, record).await?;
    }
    let project = project.filter(|_| !files.is_named_only());
    for image in images(&args, &job.id, stored.as_ref(), project.as_ref()) {
        remove_image(remover, &image, nodes.first()).await?;
    }
    if !volumes.is_empty() {
        return remove_volumes(&args, remover, &volumes, nodes).await;
    }
    if args.volumes && stored.is_none() && files.is_named_only() {
        note_unknown_volumes();
    }
    Ok(0)
}

/// Returns the flags of `up` that set the project's domains and public ports.
fn stored_flags(View { definition, .. }: &View) -> String {
    let domains = definition.domains.iter().map(|domain| format!("-domain {domain}"));
    let public = definition.public.iter().map(|ports| format!("-public {ports}"));
    domains.chain(public).collect::<Vec<_>>().join(" ")
}

fn note_forgotten(flags: &str) {
    output::note(format!(
        "hint: its domains and public ports are forgotten; `stead compose up {flags}` restores them"
    ));
}

fn note_unknown_volumes() {
    output::note("No volume was deleted, because the project's files were not found");
    output::note(
        "hint: pass them with -f, or move the volumes to the trash with `stead volume delete`",
    );
}

/// Deletes the job's variables, and the stored project unless it is the only copy of its files.
async fn remove_record(args: &Args, record: Record<'_>) -> Result<(), Failure> {
    let (Record { client, job }, view) = (record, record.find().await?);
    let forgets = view.as_ref().is_some_and(|it| args.forgets_exposure(it));
    let is_copy = |it: &&View| !is_only_copy(it) && (forgets || !is_exposed(&it.definition));
    let copied = view.as_ref().filter(is_copy).map(|it| it.summary.version.number);
    let is_kept = match record.down(copied, forgets || (args.volumes && copied.is_some())).await {
        Ok(applied) => applied.version != 0,
        // An agent before version 0.4.0 lacks the route, and answers 403 to most tokens. 400 is for a
        // job whose name no project can have.
        Err(error) if matches!(error.status, Some(400 | 403..=405)) => {
            deploy::remove_variables(client, &job.namespace, &job.id).await.map_err(failure)?;
            if copied.is_some() {
                record.delete("keep").await?;
            }
            view.is_some() && copied.is_none()
        }
        Err(error) => return Err(error.into()),
    };
    // An agent of version 0.4.0 or earlier ignores the request.
    let has_forgotten =
        forgets && record.find().await?.is_none_or(|it| !is_exposed(&it.definition));
    if let Some(view) = view.filter(|_| has_forgotten) {
        note_forgotten(&stored_flags(&view));
    } else if forgets {
        output::note(
            "warning: the agent has kept the domains and public ports; hint: remove them with \
             -no-domain and -no-public at the next `up`",
        );
    }
    if is_kept {
        let kept = if has_forgotten { "files and values" } else { "files, values and domains" };
        output::line(format!(
            "Kept the project's {kept}, which have no other copy; `stead \
             project start {0}` runs it again, and `stead project delete {0}` deletes it",
            job.id
        ));
    }
    Ok(())
}

/// Deletes or lists the `volumes`. `nodes` are those of the project's allocations.
async fn remove_volumes(
    args: &Args,
    remover: Remover<'_>,
    volumes: &BTreeMap<String, bool>,
    nodes: BTreeSet<String>,
) -> Outcome {
    let listed = super::volumes::local(remover.client, remover.job).await;
    let mut listed =
        listed.or_else(|error| if args.volumes { Err(error) } else { Ok(Vec::new()) })?;
    listed.retain(|stub| volumes.contains_key(&stub.name));
    let (nodes, mut code) = (own_nodes(nodes, &listed), 0);
    for stub in &listed {
        let node = stub.node_id.to_string();
        if !nodes.contains(&node) {
            let node = format::id(&node, false);
            output::line(format!("Kept volume {} on node {node}, with ID {}", stub.name, stub.id));
        } else if args.volumes && volumes[&stub.name] {
            code = code.max(delete(remover, stub, args.no_trash).await);
        } else {
            output::line(format!("Kept volume {}", stub.name));
        }
    }
    if args.volumes && nodes.is_empty() && !listed.is_empty() {
        return Err(Failure::new("No volume was deleted, because several nodes have such volumes")
            .hint("move them to the trash by ID with `stead volume delete`"));
    }
    Ok(code)
}

/// Returns the nodes whose volumes are the project's, because a name is unique only on one node.
/// `used` are the nodes of its allocations. Without any, the volumes must all be on one node.
fn own_nodes(used: BTreeSet<String>, volumes: &[HostVolumeStub]) -> BTreeSet<String> {
    let with_data: BTreeSet<String> = volumes.iter().map(|stub| stub.node_id.to_string()).collect();
    if used.is_empty() && with_data.len() == 1 { with_data } else { used }
}

/// Returns the project's volumes, each with whether it is the project's to delete.
///
/// Only the files can claim a volume whose name lacks the project's prefix, and not if they may
/// belong to another project.
fn volumes(files: &ProjectArgs, name: &str, stored: Option<&Job>) -> BTreeMap<String, bool> {
    let has_prefix = |volume: &str| volume.strip_prefix(name).is_some_and(|it| it.starts_with('_'));
    let groups = || stored.iter().flat_map(|job| &job.task_groups);
    let external = groups().filter_map(|group| group.meta.get(deploy::EXTERNAL_VOLUMES_META));
    let external: BTreeSet<&str> = external.flat_map(|names| names.split(' ')).collect();
    let tasks = groups().flat_map(|group| &group.tasks);
    let mounts = tasks.filter_map(|task| task.config.as_ref()).flat_map(named_mounts);
    let mounted: BTreeSet<&str> = mounts.map(|mount| mount.name).collect();
    let mut found: BTreeMap<String, bool> = mounted
        .iter()
        .map(|volume| ((*volume).to_owned(), has_prefix(volume) && !external.contains(volume)))
        .collect_map();
    for (group, task) in stored.into_iter().flat_map(stack::tasks) {
        found.extend(of_replicas(name, task, group.count).into_iter().map(|it| (it, true)));
    }
    let Some(project) = files.load_quietly().map(|loaded| loaded.project) else { return found };
    for service in &project.services {
        let anonymous = (0..MIN_REPLICAS).flat_map(|index| anonymous_volumes(name, service, index));
        found.extend(anonymous.map(|volume| (volume, true)));
    }
    // The conversion names the anonymous volumes.
    let options = Options { directory: Some(project.directory.clone()), ..Options::default() };
    let converted = stead_compose::convert(&project, &options).unwrap_or_default().volumes;
    let declared = project.volumes.into_values().map(|volume| (volume.name, volume.external));
    for (volume, is_external) in converted.into_iter().chain(declared) {
        if !files.is_named_only() || has_prefix(&volume) || mounted.contains(volume.as_str()) {
            let is_own = !is_external && !external.contains(volume.as_str());
            found.insert(volume, is_own);
        }
    }
    found
}

/// Returns the names of the volumes that each replica of a task has for itself.
fn of_replicas(project: &str, task: &Task, count: i64) -> Vec<String> {
    let mounts = task.config.as_ref().map(named_mounts).unwrap_or_default();
    let stems = mounts.iter().filter_map(|mount| mount.name.strip_suffix("${NOMAD_ALLOC_INDEX}"));
    let mut names = Vec::new();
    for index in 0..count.unsigned_abs().max(MIN_REPLICAS) {
        names.push(image_volume::name_in_project(project, &task.name, index));
        names.extend(
            stems.clone().filter(|it| it.starts_with(project)).map(|stem| format!("{stem}{index}")),
        );
    }
    names
}

/// Returns the names of the volumes that only the task groups of the named services mount.
fn exclusive_volumes(args: &Args, stored: Option<&Job>) -> BTreeSet<String> {
    let Some(job) = stored else { return BTreeSet::new() };
    let (mut own, mut others) = (BTreeSet::new(), BTreeSet::new());
    for group in &job.task_groups {
        let is_removed = group.tasks.iter().all(|task| args.includes(&task.name));
        let names = if is_removed { &mut own } else { &mut others };
        for task in &group.tasks {
            let mounts = task.config.as_ref().map(named_mounts).unwrap_or_default();
            names.extend(mounts.iter().map(|mount| mount.name.to_owned()));
            names.extend(of_replicas(&job.id, task, group.count));
        }
    }
    &own - &others
}

/// Frees the layers that a stopped job keeps. After a failure, garbage collection does.
async fn discard_files(client: &Client, containers: &[Container]) {
    const PARALLEL_DISCARDS: usize = 8;
    let reachable = containers.iter().filter(|it| it.state != State::Lost);
    let ids = Vec::from_iter(reachable.map(|it| &it.alloc_id).collect::<BTreeSet<_>>());
    for batch in ids.chunks(PARALLEL_DISCARDS) {
        futures::future::join_all(batch.iter().map(|id| client.find(v1::collect_alloc(id)))).await;
    }
}

/// Removes the containers, and waits until they have released their volumes.
async fn remove_services(args: &Args, remover: Remover<'_>, stored: &Job) -> Result<(), Failure> {
    let Remover { client, job, files, .. } = remover;
    let names: Vec<&str> =
        deployed::services(stored).map(String::as_str).filter(|it| args.includes(it)).collect();
    let mut containers = remover.containers().await?;
    containers
        .retain(|it| args.includes(&it.service) && it.state != State::Removed && !it.is_leaving);
    if !names.is_empty() {
        output::line(format!("Stopping {}", names.join(", ")));
    }
    if names.is_empty() || files.is_dry_run() {
        return Ok(());
    }
    let whole = stored
        .task_groups
        .iter()
        .filter(|group| group.tasks.iter().all(|it| args.includes(&it.name)));
    let whole: BTreeSet<String> = whole.map(|group| group.name.clone()).collect();
    // These share their allocation with a service that stays.
    let guests: Vec<&Container> =
        containers.iter().filter(|it| !whole.contains(&it.group)).collect();
    let definition = stack::read_job(client, job).await?;
    let mut tasks = definition.iter().flat_map(stack::tasks).map(|(_, task)| task);
    remover.announce(&containers, &["Stopping"]);
    // A stop of the job has no timeout, and does not report a failed hook.
    if args.timeout.is_some()
        || !guests.is_empty()
        || tasks.any(|it| it.meta.contains_key(HOOKS_META))
    {
        remover.stop(containers.clone()).await?;
    }
    remover.remove(&guests).await?;
    if args.services.is_empty() || (args.volumes && whole.len() == stored.task_groups.len()) {
        let (context, stop) = ("Error stopping the project", job.at(v1::stop_job));
        client.call(stop.clone().with("no_shutdown_delay", "true"), context).await?;
        remover.await_exit(|_| true).await?;
        client.call(stop.with("purge", "true"), context).await?;
        discard_files(client, &containers).await;
        output::line(format!("Removed project \"{}\"", job.id));
    } else if !whole.is_empty() {
        remover.withdraw(&whole, args.volumes).await?;
    }
    remover.announce(&containers, &["Stopped", "Removing", "Removed"]);
    if let Some(job) = definition.as_ref().filter(|_| args.services.is_empty()) {
        report_networks(files, job);
    }
    Ok(())
}

/// Reports the removal of the networks that are named after the project. Others may be shared.
fn report_networks(files: &ProjectArgs, job: &Job) {
    let groups = job.task_groups.iter().filter(|group| group.network_mode() == "bridge");
    let names = groups.flat_map(|group| stead_model::project::networks(job, group));
    let prefix = format!("{}_", job.id);
    for name in names.filter(|name| name.starts_with(&prefix)).collect::<BTreeSet<_>>() {
        files.status("Network", &name, "Removing");
        files.status("Network", &name, "Removed");
    }
}

/// Returns the images that `-rmi` selects.
fn images(
    args: &Args,
    name: &str,
    stored: Option<&Job>,
    project: Option<&Project>,
) -> BTreeSet<String> {
    let Some(which) = &args.rmi else { return BTreeSet::new() };
    let tasks = stored.iter().flat_map(|job| &job.task_groups).flat_map(|group| &group.tasks);
    let deployed =
        tasks.filter_map(|task| Some((&task.name, task.config.as_ref()?.get("image")?.as_str()?)));
    let written =
        project.iter().flat_map(|it| &it.services).map(|it| (&it.name, it.image.as_str()));
    let selected = deployed.chain(written).filter(|(service, image)| {
        let is_built =
            image.trim_end_matches(":latest").eq_ignore_ascii_case(&format!("{name}-{service}"));
        args.includes(service) && (which == "all" || is_built)
    });
    selected.map(|(_, image)| image.to_owned()).collect()
}

async fn remove_image(
    remover: Remover<'_>,
    image: &str,
    node: Option<&String>,
) -> Result<(), Failure> {
    let mut query = vec![("image", image)];
    query.extend(node.map(|id| ("node_id", id.as_str())));
    match remover.client.respond(&v1::remove_image().query(&query)).await {
        Ok(_) => remover.files.status("Image", image, "Removed"),
        Err(ClientError::Status { status: 404, .. }) => {}
        Err(ClientError::Status { status: 409, .. }) => {
            remover.files.status("Image", image, "Resource is still in use");
        }
        Err(error) => return Err(failed(&format!("Error removing image {image}"))(error)),
    }
    Ok(())
}

/// Deletes a volume, and returns the exit code.
async fn delete(remover: Remover<'_>, stub: &HostVolumeStub, no_trash: bool) -> u8 {
    let Remover { client, job, files, .. } = remover;
    let (name, no_trash) = (&stub.name, no_trash.to_string());
    let call = v1::delete_host_volume(&stub.id).namespace(&job.namespace);
    files.status("Volume", name, "Removing");
    match client.respond(&call.with("if_unused", "true").with("no_trash", &no_trash)).await {
        Ok(response) => {
            files.status("Volume", name, "Removed");
            output::line(format!("Deleted volume {name}"));
            crate::trash::print_notice(&response.json().unwrap_or_default());
            return 0;
        }
        Err(ClientError::Status { body, .. }) if body.starts_with(MOUNTED_BY) => {
            output::note(format!(
                "Kept volume {name}: {body}\nhint: move it to the trash with `stead volume delete -force {name}`"
            ));
        }
        Err(error) => output::note(failed(&format!("Error deleting volume {name}"))(error).text),
    }
    1
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::request::decode;

    #[test]
    fn volumes_of_the_same_name_on_other_nodes_are_not_the_projects() {
        let own = |used: &[&str], with_data: &[&str]| {
            let stub = |node: &&str| decode(json!({ "Name": "data", "NodeID": node })).unwrap();
            let volumes: Vec<HostVolumeStub> = with_data.iter().map(stub).collect();
            Vec::from_iter(own_nodes(used.iter().map(ToString::to_string).collect(), &volumes))
        };
        assert_eq!(own(&["b"], &["a", "b"]), ["b"]);
        assert_eq!(own(&["b"], &["a"]), ["b"]);
        assert_eq!(own(&[], &["a", "a"]), ["a"]);
        assert_eq!(own(&[], &["a", "b"]), [""; 0]);
    }
}
