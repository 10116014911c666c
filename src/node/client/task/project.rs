//! Applies the settings of a [project] to a container.

use serde_json::{Map, Value};
use stead_driver::{DriverError, Plan};
use stead_model::project::{self, COMMAND_KEYS};
use stead_model::task::secret_references;
use stead_model::{grant, job_meta};

use super::interpolate::Interpolator;
use super::prepare::{PrepareError, TaskRef};
use crate::context::ClientContext;
use crate::workload::TaskCredentials;

/// Whether the job was registered again, the allocation replaces another, or its host was rebuilt.
fn is_repeated(TaskRef { alloc, job, .. }: TaskRef<'_>) -> bool {
    job.version > 0
        || !alloc.previous_allocation.is_empty()
        || alloc.task_states.values().any(|task| !task.started_at.is_never())
}

/// Substitutes secrets in the command, as Compose does, and turns on the task's CPU limit.
pub(super) fn complete_config(
    task_ref: TaskRef<'_>,
    interpolator: Interpolator<'_>,
    credentials: &TaskCredentials,
    config: &mut Map<String, Value>,
) -> Result<(), PrepareError> {
    if project::is_one_off(task_ref.job) && is_repeated(task_ref) {
        return Err(PrepareError::Template("a one-off container runs only once".to_owned()));
    }
    if cpu_fraction(task_ref).is_some() {
        config.insert("cpu_hard_limit".to_owned(), true.into());
    }
    let written = task_ref.task.config.as_ref().filter(|_| project::is_project(task_ref.job));
    for (key, value) in COMMAND_KEYS.iter().filter_map(|key| written?.get_key_value(*key)) {
        let text = value.to_string();
        if let Some(name) =
            secret_references(&text).find(|it| !credentials.secrets.contains_key(*it))
        {
            let problem = format!("`${{{name}}}` in `{key}`: no `secret` block has this item");
            return Err(PrepareError::Secret(problem));
        }
        let env = &credentials.among(interpolator.env);
        config.insert(key.clone(), Interpolator { env, ..interpolator }.fill_value(value));
    }
    Ok(())
}

/// Applies Docker's defaults.
pub(super) fn complete_plan(task_ref: TaskRef<'_>, plan: &mut Plan) {
    if !project::is_project(task_ref.job) {
        return;
    }
    plan.set_project();
    // BusyBox's `ping` needs raw sockets. Isolation confines forged packets to the own networks.
    let is_confined = stead_model::isolation::is_isolated(task_ref.job)
        && task_ref.group.network_mode() == "bridge"
        && plan.network == stead_driver::NetworkRequirement::Own;
    // A project from 0.2.0 gains no capability.
    if job_meta::isolation(task_ref.job).is_set() {
        plan.allow_raw_sockets(is_confined || grant::has(task_ref.task, grant::RAW_SOCKETS));
    }
}

/// Locates the services whose namespaces the container joins. They must have started.
pub(super) fn locate_peers(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    plan: &mut Plan,
) -> Result<(), PrepareError> {
    for peer in plan.peers() {
        let Some(alloc) = client.projects.running(task_ref.alloc, &peer.task) else { continue };
        // The mounts of every process in the namespace are reachable, also of one that joins later.
        if client.safe_defaults
            && (alloc.job_id != task_ref.alloc.job_id || client.projects.reaches_host(&alloc))
            && !project::may_mount_host_paths(task_ref.task)
            && !stead_model::host_image::is_open(&client.node.borrow())
        {
            let what = format!("joining `{}` without a management token", peer.task);
            let setting = "volumes { enabled = true }";
            return Err(DriverError::NotAllowed { driver: "docker", what, setting }.into());
        }
        peer.state = Some(client.task_state_dir(alloc.id.as_str(), &peer.task));
    }
    Ok(())
}

/// Returns the container's CPU limit as a fraction of all cores, if it has one.
pub(super) fn cpu_fraction(task_ref: TaskRef<'_>) -> Option<f64> {
    let limit = project::cpu_limit(task_ref.group, task_ref.task)?;
    // The driver multiplies by the same count.
    let cores = u32::try_from(std::thread::available_parallelism().ok()?.get()).ok()?;
    task_ref.task.is_container().then(|| (limit / f64::from(cores)).min(1.0))
}
