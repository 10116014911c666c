//! Gives the containers of a job its user namespace, for as long as it has an allocation here.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;

use stead_driver::user_namespace::{JobNamespace, Registry, probe};
use stead_driver::{Plan, TaskContext};
use stead_model::bind_mount::bind_mounts;
use stead_model::user_namespace::{Decision, Mode, NODE_ATTRIBUTE, REASON_ATTRIBUTE, decide};
use stead_model::{Allocation, Job, project};
use stead_network::NetworkConfig;
use stead_sys::tasks::blocking;

use crate::config::ClientConfig;
use crate::context::ClientContext;
use crate::task::interpolate::Interpolator;
use crate::task::prepare::{PrepareError, TaskRef};

/// Kind of the journal records with a project's writable sources, for its one-off containers.
const WRITABLE: &str = "writable-sources";
const NO_NETWORK: &str = "the agent cannot create namespaces";

fn registry(network: Option<&NetworkConfig>) -> Option<Registry> {
    Some(Registry::new(network?.user_namespace_dir()))
}

/// Probes the host, and returns the node's attributes. Releases the namespaces of the allocations
/// that the previous agent did not journal.
pub(crate) fn restore(
    config: &ClientConfig,
    is_journaled: impl Fn(&str) -> bool,
) -> BTreeMap<String, String> {
    let registry = registry(config.network.as_ref()).ok_or_else(|| NO_NETWORK.to_owned());
    let probed = registry.and_then(|registry| {
        if let Err(error) = registry.retain(is_journaled) {
            tracing::warn!(%error, "failed to remove unused user namespaces");
        }
        probe(&[config.state_dir.as_path(), config.alloc_dir.as_path()])
    });
    let mut attributes = BTreeMap::from([(NODE_ATTRIBUTE.to_owned(), probed.is_ok().to_string())]);
    attributes.extend(probed.err().map(|reason| (REASON_ATTRIBUTE.to_owned(), reason)));
    attributes
}

/// One-off containers share their project's namespace, and the runs of a batch job their parent's.
fn key(job: &Job) -> String {
    let one_off = job.id.rsplit_once(project::ONE_OFF_INFIX).filter(|_| project::is_one_off(job));
    let own = if job.parent_id.is_empty() { job.id.as_str() } else { job.parent_id.as_str() };
    format!("{}/{}", job.namespace, one_off.map_or(own, |(project, _)| project))
}

async fn acquire(
    client: &ClientContext,
    alloc: &Allocation,
    job: &Job,
) -> io::Result<JobNamespace> {
    let unsupported = |reason: &str| io::Error::new(io::ErrorKind::Unsupported, reason);
    let reason = client.node.borrow().attributes.get(REASON_ATTRIBUTE).cloned();
    let registry =
        registry(client.networks.config.as_ref()).ok_or_else(|| unsupported(NO_NETWORK))?;
    match (registry.held_by(alloc.id.as_str()), reason) {
        (Some(held), _) => Ok(held),
        (None, Some(reason)) => Err(unsupported(&reason)),
        (None, None) => {
            let (id, key) = (alloc.id.to_string(), key(job));
            blocking(move || registry.acquire(&id, &key)).await
        }
    }
}

/// Acquires the namespace before the allocation's network is created, so that it owns the network.
pub(crate) async fn set_up(client: &ClientContext, alloc: &Allocation) {
    let (Some(job), Some(group)) = (alloc.job.as_deref(), alloc.group()) else { return };
    if group.tasks.iter().any(|task| decide(job, group, task).is_requested()) {
        // Each task tries again, and reports the failure.
        drop(acquire(client, alloc, job).await);
    }
}

/// Requests the namespace for a container that is to have it, and applies the IDs of `keep-id`.
pub(crate) async fn request(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    plan: &mut Plan,
    context: &mut TaskContext,
) -> Result<(), PrepareError> {
    let TaskRef { alloc, job, group, task } = task_ref;
    let is_unknown = |name: &&str| job.task_groups.iter().all(|it| it.task(name).is_none());
    if let Some(name) = Mode::joined_by(task).filter(is_unknown) {
        return Err(PrepareError::Template(format!(
            "cannot join the user namespace of {name:?}, which is not a task of this job; hint: \
             write `auto`"
        )));
    }
    let decision = match plan.user_namespace_mode() {
        Mode::Host => Decision::Off,
        Mode::Unset => decide(job, group, task),
        Mode::Private { uid, gid } => {
            if context.user.is_none() && uid.or(gid).is_some() {
                let of_image = context.image.as_ref().and_then(|it| it.user.split(':').next());
                let user = uid
                    .map_or_else(|| of_image.unwrap_or_default().to_owned(), |id| id.to_string());
                let group = gid.map(|id| format!(":{id}")).unwrap_or_default();
                context.user = Some(format!("{user}{group}"));
            }
            Decision::Required
        }
    };
    if decision.is_requested() {
        let namespace = acquire(client, alloc, job).await;
        // A task can use up PIDs or space, and must not get the host's users that way.
        let has_failed =
            namespace.as_ref().is_err_and(|it| it.kind() != io::ErrorKind::Unsupported);
        let is_required = has_failed || decision == Decision::Required;
        plan.set_user_namespace(namespace.map_err(|error| error.to_string()), is_required);
    }
    let mut writable = writable_sources(client, job, &context.env);
    if decision.is_requested() {
        let own = plan.host_mounts(context).into_iter().filter(|mount| !mount.read_only);
        writable.extend(own.map(|mount| mount.source));
    }
    plan.confine_sources(writable);
    Ok(())
}

/// Returns the sources of a job's writable bind mounts, if any of its tasks requests the namespace.
fn writable_sources(
    client: &ClientContext,
    job: &Job,
    env: &BTreeMap<String, String>,
) -> BTreeSet<PathBuf> {
    let mut sources = BTreeSet::new();
    let mut groups = job.task_groups.iter();
    if groups.any(|group| group.tasks.iter().any(|task| decide(job, group, task).is_requested())) {
        let node = client.node.borrow();
        let interpolator = Interpolator { node: &node, region: &client.settings.region, env };
        let tasks = job.task_groups.iter().flat_map(|group| &group.tasks);
        let mounts = tasks.filter_map(|task| task.config.as_ref()).flat_map(bind_mounts);
        let paths = mounts.filter(|it| !it.read_only).map(|it| interpolator.fill(it.source));
        sources.extend(paths.map(PathBuf::from).filter(|path| path.is_absolute()));
    }
    let name = key(job);
    let recorded: BTreeSet<PathBuf> = client.journal.record(WRITABLE, &name).unwrap_or_default();
    if project::is_one_off(job) {
        sources.extend(recorded);
    } else if project::is_project(job)
        && recorded != sources
        && let Err(error) = client.journal.note_record(WRITABLE, &name, &sources)
    {
        tracing::warn!(%error, "failed to record the project's writable mounts");
    }
    sources
}

/// Releases the namespace of an allocation without processes. Returns the error, if any. Idempotent.
pub(crate) async fn release(client: &ClientContext, alloc: &Allocation) -> Option<String> {
    let (registry, id) = (registry(client.networks.config.as_ref())?, alloc.id.to_string());
    registry.held_by(&id)?;
    let error = blocking(move || registry.retain(|other| other != id)).await.err()?;
    Some(format!("failed to release the user namespace: {error}"))
}
