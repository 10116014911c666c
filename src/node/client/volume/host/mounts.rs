//! Provides the host volumes and Docker volumes that a starting task mounts.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use stead_driver::{DriverError, MountOptions, NamedVolume, Plan};
use stead_model::host_image::HOST_PATHS_ATTRIBUTE;
use stead_model::host_volume::{self, FirstUse, HostVolume, ServerCall, VolumeState, named_key};
use stead_model::named_volume::Backing;
use stead_model::node::HostVolumeInfo;
use stead_model::volume::VolumeRequest;
use stead_model::{Allocation, job_meta, project};
use stead_sys::error::ErrorKind;
use stead_sys::tasks::blocking;

use super::file_server::locate_server;
use super::record::{Record, create_volumes_dir};
use super::{Entry, IO_TIMEOUT, Stage, Status, calls, provision, set_entry};
use crate::context::ClientContext;
use crate::task::event::TaskEventKind;
use crate::task::prepare::{PrepareError, TaskRef};
use crate::upstream::retry_after;
use crate::volume::guard;

/// Time that a task waits for the servers' records of a volume that the node does not know.
const SYNC_WAIT: Duration = Duration::from_secs(10);
/// Failed calls to the leader after which the task gets an event.
const QUIET_ATTEMPTS: usize = 3;

/// Returns an error that the task's restart policy retries.
pub(super) fn failed(task: &str, reason: String) -> PrepareError {
    PrepareError::Driver(DriverError::Start { task: task.to_owned(), reason })
}

/// Returns the group's `volume` blocks and the node's volumes, such that the `source` of each host
/// volume that the task mounts is its key. Waits until those volumes are restored.
pub(crate) async fn resolve_requests(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    emit: &impl Fn(TaskEventKind),
) -> Result<(BTreeMap<String, VolumeRequest>, BTreeMap<String, HostVolumeInfo>), PrepareError> {
    let TaskRef { alloc, group, task, .. } = task_ref;
    let (mut requests, mut offered) = (group.volumes.clone(), BTreeMap::new());
    for (label, request) in &mut requests {
        let is_mounted = task.volume_mounts.iter().any(|mount| mount.volume == *label);
        if !host_volume::is_host(request) || !is_mounted {
            continue;
        }
        request.source = host_volume::source_name(request, alloc.index().unwrap_or_default());
        let found = find(client, &alloc.namespace, &request.source, emit).await;
        let found = found.map_err(|reason| failed(&task.name, reason))?;
        offered.extend(found.map(|info| (request.source.clone(), info)));
    }
    Ok((requests, offered))
}

/// Returns the volume that a `volume` block in `namespace` reaches by `name`.
async fn find(
    client: &ClientContext,
    namespace: &str,
    name: &str,
    emit: &impl Fn(TaskEventKind),
) -> Result<Option<HostVolumeInfo>, String> {
    let volumes = &client.host_volumes;
    if volumes.static_names.contains(name) {
        return Ok(client.node.borrow().host_volumes.get(name).cloned());
    }
    super::image::check_mountable(name)?;
    let known_key = || {
        let keys = [name.to_owned(), named_key(namespace, name)];
        let is_own = |entry: Entry| {
            entry.record.volume.namespace == namespace && entry.record.volume.name == name
        };
        keys.into_iter().find(|key| volumes.entry(key).is_some_and(is_own))
    };
    volumes.reached(Stage::Loaded).await;
    if known_key().is_none() {
        drop(tokio::time::timeout(SYNC_WAIT, volumes.reached(Stage::Synced)).await);
    }
    let Some(key) = known_key() else { return Ok(None) };
    wait_for_disk(client, &key, emit).await;
    let _lock = volumes.lock(&key).await;
    let Some(entry) = volumes.entry(&key) else { return Ok(None) };
    let record = provision::ensure(client, entry).await?;
    if let Some(mount) = &record.mount {
        return Err(format!(
            "{} is on {mount}, which a `volume` block cannot mount; hint: use a `mount` block in \
             the task's `config`",
            record.subject()
        ));
    }
    Ok(Some(record.volume.node_info()))
}

/// Waits for the disk of the volume `key`, but not for a mount that the volume's plugin creates.
async fn wait_for_disk(client: &ClientContext, key: &str, emit: &impl Fn(TaskEventKind)) {
    let volumes = &client.host_volumes;
    let registered = volumes.entry(key).filter(|it| it.record.volume.plugin_id.is_empty());
    let path =
        registered.map_or_else(|| volumes.settings.dir.clone(), |it| it.record.path().into());
    guard::wait_for_disk(client, &path, emit).await;
}

/// Sets the directory of each Docker volume in `plan`, and creates those that are new.
pub(crate) async fn prepare_named(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    plan: &mut Plan,
    emit: &impl Fn(TaskEventKind),
) -> Result<(), PrepareError> {
    let (alloc, task) = (task_ref.alloc, task_ref.task.name.as_str());
    for (index, wanted) in plan.named_volumes().iter_mut().enumerate() {
        let prepared = async {
            if wanted.name.is_empty() {
                let parent = client.image_volumes_dir(&alloc.id).join(task);
                wanted.dir = parent.join(format!("anonymous-{index}"));
                create_anonymous(&wanted.dir).await?;
            } else {
                super::image::check_shared(client, alloc, wanted)?;
                provide(client, alloc, wanted, emit).await?;
            }
            if let Some(mount) =
                wanted.mount.as_ref().filter(|it| it.reaches_host() && !it.is_bind())
            {
                guard::wait_for_device(&mount.device, emit).await;
            }
            match &mut wanted.mount {
                Some(mount) => locate_server(mount).await.map_err(|reason| {
                    format!(
                        "volume at {}: failed to mount {mount}: {reason}",
                        wanted.target.display()
                    )
                }),
                None => Ok(()),
            }
        };
        Box::pin(prepared).await.map_err(|reason| failed(task, reason))?;
    }
    let followed = Box::pin(super::imported::follow(client, &alloc.namespace, plan)).await;
    followed.map_err(|error| failed(task, format!("failed to find the imported volumes: {error}")))
}

/// Creates a directory that is removed with the allocation.
async fn create_anonymous(dir: &Path) -> Result<(), String> {
    let path = dir.to_owned();
    let create = move || {
        if !path.is_dir() {
            create_volumes_dir(&path)?;
            std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
        }
        Ok(())
    };
    blocking(create).await.map_err(|error| format!("failed to create {}: {error}", dir.display()))
}

pub(super) async fn provide(
    client: &ClientContext,
    alloc: &Allocation,
    wanted: &mut NamedVolume,
    emit: &impl Fn(TaskEventKind),
) -> Result<(), String> {
    let (volumes, key) = (&client.host_volumes, named_key(&alloc.namespace, &wanted.name));
    volumes.reached(Stage::Loaded).await;
    wait_for_disk(client, &key, emit).await;
    let _lock = volumes.lock(&key).await;
    let mut notices = Vec::new();
    let before = if let Some(entry) = volumes.entry(&key) {
        provision::ensure(client, entry).await?
    } else {
        let granted = ask_leader(client, alloc, wanted, emit).await?;
        create_granted(client, granted, wanted, &mut notices).await?
    };
    let mut record = before.clone();
    notices.extend(compare_options(&mut record, wanted, is_declared(alloc, &wanted.name)));
    apply_options(client, &mut record, wanted).await?;
    if record != before {
        notices.extend(provision::update(client, &before, &mut record).await?);
        volumes.needs_sync.notify_one();
    }
    for notice in notices {
        emit(TaskEventKind::Driver(notice));
    }
    record.path().clone_into(&mut wanted.dir);
    Ok(())
}

fn is_local(wanted: &NamedVolume) -> bool {
    wanted.mount.as_ref().is_none_or(|mount| mount.backing() == Backing::Local)
}

/// Gets the record of a volume's first use, and retries while there is no leader, or while another
/// node may have the data of an image's volume.
async fn ask_leader(
    client: &ClientContext,
    alloc: &Allocation,
    wanted: &NamedVolume,
    emit: &impl Fn(TaskEventKind),
) -> Result<HostVolume, String> {
    let refused = |reason| format!("failed to create volume `{}`: {reason}", wanted.name);
    provision::check_volumes_dir(client).await.map_err(refused)?;
    let mut failures = 0;
    loop {
        let (alloc_id, name) = (alloc.id.clone(), wanted.name.clone());
        let call = ServerCall::FirstUse { alloc_id, name, is_local: is_local(wanted) };
        match client.call_server::<FirstUse>(call).await {
            Ok(FirstUse::Granted(volume)) => {
                calls::validate(&volume).map_err(refused)?;
                return Ok(*volume);
            }
            Ok(FirstUse::Refused(reason)) => return Err(refused(reason)),
            Err(error)
                if matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Busy)
                    || (error.kind == ErrorKind::Conflict
                        && stead_model::image_volume::is_name(&wanted.name)) =>
            {
                failures += 1;
                if failures == QUIET_ATTEMPTS {
                    let text = format!("Waiting to create volume `{}`: {error}", wanted.name);
                    emit(TaskEventKind::Driver(text));
                }
                tokio::time::sleep(retry_after(failures)).await;
            }
            Err(error) => return Err(refused(error.to_string())),
        }
    }
}

/// Creates the directory without a journal write. After a crash, the leader's record leads to it.
async fn create_granted(
    client: &ClientContext,
    granted: HostVolume,
    wanted: &NamedVolume,
    notices: &mut Vec<String>,
) -> Result<Record, String> {
    let volumes = &client.host_volumes;
    let mut record = Record::new(granted, &volumes.settings.dir);
    if record.volume.state != VolumeState::Pending {
        return provision::ensure(client, Entry { record, status: Status::Unchecked }).await;
    }
    record.labels.clone_from(&wanted.labels);
    if let Some(size) = wanted.size {
        record.volume.requested_capacity_max_bytes = size.cast_signed();
    }
    let made = provision::make(client, &mut record).await;
    notices.extend(
        made.map_err(|failure| {
            format!("failed to create {}: {}", record.subject(), failure.reason)
        })?,
    );
    set_entry(client, record.clone(), Status::Unsaved);
    if record.volume.capacity_bytes > 0 {
        volumes.needs_sync.notify_one();
    }
    Ok(record)
}

/// Returns whether the job states all options of a volume, as a project does for its own volumes.
fn is_declared(alloc: &Allocation, name: &str) -> bool {
    let external = alloc.group().and_then(|group| job_meta::external_volumes(group).text);
    alloc.job.as_deref().is_some_and(project::is_project)
        && external.is_none_or(|names| names.split(' ').all(|it| it != name))
}

/// Returns a notice if the task's options differ from the volume's. A tmpfs that is no longer
/// declared is dropped. Other options stay, because the data would not follow.
fn compare_options(record: &mut Record, wanted: &NamedVolume, is_declared: bool) -> Option<String> {
    let subject = record.subject();
    let is_tmpfs = |mount: &MountOptions| mount.kind == "tmpfs" && !mount.is_bind();
    let hint = "hint: give the volume another name, and copy the data";
    Some(match (&wanted.mount, &record.mount) {
        (None, Some(stored)) if is_tmpfs(stored) && is_declared => {
            (record.mount, record.is_redacted, record.is_shared) = (None, false, false);
            format!("The {subject} is now stored on disk")
        }
        (None, Some(stored)) if is_tmpfs(stored) => format!(
            "The {subject} was created as a tmpfs, so a restart empties it; hint: copy its files \
             while the task runs, then run `stead volume delete`"
        ),
        (None, Some(stored)) if is_declared => {
            format!("The {subject} stays on {stored}, although it has no `driver_opts`; {hint}")
        }
        (Some(new), Some(stored)) if new.device != stored.device && !is_tmpfs(stored) => {
            format!("The {subject} is now on {new}; its previous data stays on {stored}")
        }
        (None, None)
            if is_declared && wanted.size.is_none() && record.volume.capacity_bytes > 0 =>
        {
            format!("The {subject} keeps its size limit, although it has no `driver_opts`; {hint}")
        }
        _ => return None,
    })
}

/// Copies the task's options to the record. A task without options gets those of the record.
async fn apply_options(
    client: &ClientContext,
    record: &mut Record,
    wanted: &mut NamedVolume,
) -> Result<(), String> {
    let subject = record.subject();
    if let Some(size) = wanted.size {
        record.volume.requested_capacity_max_bytes = size.cast_signed();
    }
    match (&wanted.mount, &record.mount) {
        (None, None) => {}
        (Some(mount), stored) => {
            let has_data = |path: &Path| Ok(path.read_dir()?.next().is_some());
            let volumes = &client.host_volumes;
            if stored.is_none()
                && volumes.access(record.path(), IO_TIMEOUT, has_data).await.unwrap_or(true)
            {
                return Err(format!(
                    "{subject} holds data on this node, which {mount} would hide; hint: use \
                     another name to keep it, or move it to the trash with `stead volume delete`"
                ));
            }
            (record.mount, record.is_redacted) = (Some(mount.redacted()), !mount.is_public());
            record.is_shared = !is_local(wanted);
        }
        (None, Some(stored)) if record.is_redacted => {
            return Err(format!(
                "{subject} is on {stored}, whose options are not stored; hint: repeat its \
                 `volume_options` in this task"
            ));
        }
        (None, Some(stored)) => {
            let is_allowed = client.node.borrow().attributes.contains_key(HOST_PATHS_ATTRIBUTE);
            if stored.reaches_host() && !is_allowed {
                return Err(format!(
                    "{subject} is on {stored}, which is not allowed on this node; hint: set \
                     `volumes {{ enabled = true }}` in the agent's `plugin \"docker\"` block"
                ));
            }
            wanted.mount = Some(stored.clone());
        }
    }
    Ok(())
}
