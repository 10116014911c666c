//! The last step of a task's preparation: adds its CSI volumes and the directories of a CSI plugin,
//! and sets up bidirectional mount propagation.

use std::error::Error;
use std::io;
use std::sync::Arc;

use stead_driver::{Device, DriverError, Mount, Plan, TaskContext};
use stead_model::csi::PluginConfig;
use stead_model::volume::VolumeMount;
use stead_model::{Task, TaskGroup};
use stead_sys::error::{self, ErrorKind};

use super::event::TaskEventKind;
use super::interpolate::Interpolator;
use super::prepare::{PrepareError, TaskRef};
use crate::context::ClientContext;
use crate::volume::{self, csi, propagation};

/// Whether `mount` is of a CSI volume.
pub(super) fn is_csi(group: &TaskGroup, mount: &VolumeMount) -> bool {
    group.volumes.get(&mount.volume).is_some_and(|request| request.kind == "csi")
}

pub(super) async fn attach(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    plan: &mut Plan,
    context: &mut TaskContext,
    emit: &impl Fn(TaskEventKind),
) -> Result<(), PrepareError> {
    let node = Arc::clone(&client.node.borrow());
    let interpolator =
        Interpolator { node: &node, region: &client.settings.region, env: &context.env };
    let fill = |mount: &VolumeMount| VolumeMount {
        destination: interpolator.fill(&mount.destination),
        ..mount.clone()
    };
    let requested: Vec<VolumeMount> = task_ref.task.volume_mounts.iter().map(fill).collect();
    add_csi_volumes(client, task_ref, &requested, context, emit).await?;
    propagation::share_volumes(&requested, plan, context);
    if let Some(config) = PluginConfig::of(task_ref.task) {
        let prepared = csi::plugin_task::prepare(client, task_ref, &config, plan, context, emit);
        prepared.await.map_err(|error| io_failure(task_ref.task, "csi_plugin", &error))?;
    }
    if plan.has_shared_mounts() {
        volume::writers::confine(client, task_ref.alloc, plan, context).await;
    }
    let shared = propagation::acquire(client, &task_ref.alloc.id, plan).await;
    shared
        .map_err(|error| io_failure(task_ref.task, "failed to share a mount with the host", &error))
}

/// As in Nomad, a task waits for all volumes of its group. A plugin waits only for its own, because it
/// may provide the others.
async fn add_csi_volumes(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    requested: &[VolumeMount],
    context: &mut TaskContext,
    emit: &impl Fn(TaskEventKind),
) -> Result<(), PrepareError> {
    for (name, request) in &task_ref.group.volumes {
        let mounts: Vec<&VolumeMount> =
            requested.iter().filter(|one| one.volume == *name).collect();
        let is_plugin = task_ref.task.csi_plugin_config.is_some();
        if request.kind != "csi" || (is_plugin && mounts.is_empty()) {
            continue;
        }
        let attached = Box::pin(csi::attach(client, task_ref.alloc, name, request, emit)).await;
        let published = attached.map_err(|error| {
            failure(task_ref.task, &format!("CSI volume `{name}`"), &error, error.kind())
        })?;
        for mount in mounts {
            let (target, read_only) =
                (volume::target(mount)?, mount.read_only || request.read_only);
            if published.is_block {
                // A read-only mount does not protect a device; its cgroup rule does.
                let permissions = if read_only { "r" } else { "rw" }.to_owned();
                let (host_path, container_path) = (published.path.clone(), target.clone());
                context.devices.push(Device { host_path, container_path, permissions });
            }
            let follows_host = !matches!(mount.propagation_mode.as_str(), "" | "private");
            let source = published.path.clone();
            context.mounts.push(Mount { source, target, read_only, follows_host });
        }
    }
    Ok(())
}

/// Returns a task's error with the text `what: cause`.
fn failure(
    task: &Task,
    what: &str,
    cause: &(dyn Error + 'static),
    kind: ErrorKind,
) -> PrepareError {
    let reason = format!("{what}: {}", error::chain(cause));
    // These two variants carry any text. The first is permanent, and the second is retried.
    if kind == ErrorKind::Invalid {
        PrepareError::Secret(reason)
    } else {
        PrepareError::Driver(DriverError::Start { task: task.name.clone(), reason })
    }
}

fn io_failure(task: &Task, what: &str, error: &io::Error) -> PrepareError {
    let is_permanent = error.kind() == io::ErrorKind::InvalidInput;
    failure(task, what, error, if is_permanent { ErrorKind::Invalid } else { ErrorKind::Internal })
}
