//! Creates, checks, updates and deletes one volume. The caller holds the volume's lock.
//!
//! ```text
//! Creating ──plugin succeeds──▶ Created ──delete──▶ Deleting ──plugin succeeds──▶ no record
//!     └──it fails──▶ no record     ▲────────────it fails───┘
//! ```
//!
//! Each phase is journaled before its work begins.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use stead_model::trash::TrashEntry;
use stead_sys::quota;
use stead_sys::tasks::blocking;

use super::mkdir::{self, Parameters};
use super::plugin::{self, Failure};
use super::record::{KIND, Origin, Phase, Record};
use super::{Entry, IO_TIMEOUT, Status, publish, set_entry, trash};
use crate::context::ClientContext;
use crate::fingerprint::is_on_network_share;

/// Timeout of the `delete` operation that follows a failed first `create`.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(20);

/// The reason why a requested size limit is not enforced, if any.
pub(super) type Notice = Option<String>;

/// Creates a volume that does not exist yet, or registers its path.
pub(super) async fn create(client: &ClientContext, record: &mut Record) -> Result<Notice, String> {
    record.phase = Phase::Creating;
    set_entry(client, record.clone(), Status::Unavailable(String::new()));
    let created = async {
        record.save(client).await?;
        let notice = make(client, record).await?;
        record.phase = Phase::Created;
        record.save(client).await.map_err(Failure::unclean)?;
        Ok::<_, Failure>(notice)
    };
    let Failure { mut reason, needs_rollback } = match created.await {
        Ok(notice) => {
            set_entry(client, record.clone(), Status::Ready);
            return Ok(notice);
        }
        Err(failure) => failure,
    };
    if record.origin == Origin::Plugin && (needs_rollback || record.is_built_in()) {
        let timeout = client.host_volumes.settings.plugin_timeout.min(ROLLBACK_TIMEOUT);
        if let Err(cause) = destroy(client, record, timeout).await {
            reason = format!("{reason}; the cleanup failed too: {cause}");
        }
    }
    if let Err(cause) = forget(client, record).await {
        tracing::warn!(volume = record.volume.id, cause, "failed to remove a volume's record");
    }
    let reason = format!("failed to create {}: {reason}", record.subject());
    client.emit_node_event(&reason);
    Err(reason)
}

/// Produces the directory of a new volume, and sets the record's path and capacity.
pub(super) async fn make(client: &ClientContext, record: &mut Record) -> Result<Notice, Failure> {
    if record.origin != Origin::Plugin {
        let is_mount = inspect(client, record).await?;
        record.origin = if is_mount { Origin::RegisteredMount } else { Origin::Registered };
        return Ok(None);
    }
    if !record.is_built_in() {
        return run_plugin(client, record).await.map(|()| None);
    }
    let parameters = Parameters::of(&record.volume)?;
    let is_limited = record.volume.requested_capacity_max_bytes > 0;
    let create = move |path: &Path| mkdir::create(path, parameters, is_limited);
    let created = client.host_volumes.access(record.path(), IO_TIMEOUT, create).await;
    created.map_err(|error| format!("{}: {error}", record.path().display()))?;
    record.volume.capacity_bytes = 0;
    // A Docker named volume declares its location in its options.
    if !record.volume.is_named() {
        inspect(client, record).await?;
    }
    Ok(apply_limit(client, record).await)
}

async fn run_plugin(client: &ClientContext, record: &mut Record) -> Result<(), Failure> {
    let created = plugin::create(client, record).await?;
    (record.volume.host_path, record.volume.capacity_bytes) = (created.path, created.bytes);
    inspect(client, record).await.map(drop).map_err(Failure::unclean)
}

/// Checks that the path exists, and records whether it is on a network file system. Returns whether
/// it is a mount point.
async fn inspect(client: &ClientContext, record: &mut Record) -> Result<bool, String> {
    let work = |path: &Path| Ok((is_mount_point(path)?, is_on_network_share(path)));
    let found = client.host_volumes.access(record.path(), IO_TIMEOUT, work).await;
    let (is_mount, is_shared) =
        found.map_err(|error| format!("{}: {error}", record.path().display()))?;
    record.is_shared = is_shared;
    Ok(is_mount)
}

fn is_mount_point(path: &Path) -> io::Result<bool> {
    let meta = path.metadata()?;
    Ok(meta.is_dir() && meta.dev() != path.join("..").metadata()?.dev())
}

/// Applies the requested limit to a directory of a built-in plugin.
async fn apply_limit(client: &ClientContext, record: &mut Record) -> Notice {
    let wanted = record.volume.requested_capacity_max_bytes.max(0);
    if wanted == record.volume.capacity_bytes {
        return None;
    }
    let limit = move |path: &Path| quota::set_limit(path, wanted.unsigned_abs());
    let Err(error) = client.host_volumes.access(record.path(), IO_TIMEOUT, limit).await else {
        record.volume.capacity_bytes = wanted;
        return None;
    };
    let notice = format!("the size limit of {} is not enforced: {error}", record.subject());
    tracing::warn!("{notice}");
    Some(notice)
}

/// Applies the capacity and parameters of `record` to a volume that exists as `before`.
pub(super) async fn update(
    client: &ClientContext,
    before: &Record,
    record: &mut Record,
) -> Result<Notice, String> {
    let updated = async {
        let mut notice = None;
        if record.origin != Origin::Plugin && record.path() != before.path() {
            make(client, record).await.map_err(|failure| failure.reason)?;
        }
        revive(client, record).await?;
        if record.origin == Origin::Plugin && record.is_built_in() {
            if record.volume.parameters != before.volume.parameters {
                let parameters = Parameters::of(&record.volume)?;
                let apply = move |path: &Path| parameters.apply(path);
                let applied = client.host_volumes.access(record.path(), IO_TIMEOUT, apply).await;
                applied.map_err(|error| format!("{}: {error}", record.path().display()))?;
            }
            notice = apply_limit(client, record).await;
        }
        record.save(client).await.map(|()| notice)
    };
    let updated = updated.await;
    let notice =
        updated.map_err(|reason| format!("failed to update {}: {reason}", before.subject()))?;
    set_entry(client, record.clone(), Status::Ready);
    Ok(notice)
}

/// Makes an existing volume usable, without ever starting it afresh.
async fn revive(client: &ClientContext, record: &mut Record) -> Result<(), String> {
    if record.origin != Origin::Plugin || record.is_built_in() {
        return check_path(client, record).await;
    }
    // On a disk that is not mounted, the plugin would create an empty volume.
    let (manifest, path) = (record.manifest(), record.path().to_owned());
    let has_data = move |manifest: &Path| {
        Ok(manifest.exists() || path.read_dir().is_ok_and(|mut entries| entries.next().is_some()))
    };
    match client.host_volumes.access(&manifest, IO_TIMEOUT, has_data).await {
        Ok(true) => run_plugin(client, record).await.map_err(|failure| failure.reason),
        Ok(false) => Err(missing(&manifest, "the file is missing")),
        Err(error) => Err(missing(&manifest, error)),
    }
}

async fn check_path(client: &ClientContext, record: &Record) -> Result<(), String> {
    match client.host_volumes.access(record.path(), IO_TIMEOUT, is_mount_point).await {
        Ok(false) if record.origin == Origin::RegisteredMount => {
            Err(missing(record.path(), "nothing is mounted there"))
        }
        Ok(_) => Ok(()),
        Err(error)
            if error.kind() == io::ErrorKind::NotFound
                && record.mount.is_some()
                && record.path().starts_with(&client.host_volumes.settings.dir) =>
        {
            Box::pin(create_mount_point(client, record)).await
        }
        Err(error) => Err(missing(record.path(), error)),
    }
}

/// Creates the lost directory of a volume whose data is elsewhere. No backup holds that directory.
async fn create_mount_point(client: &ClientContext, record: &Record) -> Result<(), String> {
    check_volumes_dir(client).await?;
    let parameters = Parameters::of(&record.volume)?;
    let create = move |path: &Path| mkdir::create(path, parameters, false);
    let created = client.host_volumes.access(record.path(), IO_TIMEOUT, create).await;
    created.map_err(|error| format!("failed to create {}: {error}", record.path().display()))?;
    // The manifest may be lost too.
    record.save(client).await
}

fn missing(path: &Path, cause: impl std::fmt::Display) -> String {
    format!(
        "{}: {cause}; hint: mount its disk or restore the data, or run `stead volume delete` to \
         start with an empty volume",
        path.display()
    )
}

/// Fails if all earlier volumes in the volumes directory have disappeared. A new volume would then be
/// hidden when their disk is mounted.
pub(super) async fn check_volumes_dir(client: &ClientContext) -> Result<(), String> {
    let volumes = &client.host_volumes;
    let dir = &volumes.settings.dir;
    let is_stored = |entry: &&Entry| {
        let Record { origin, phase, volumes_dir, .. } = &entry.record;
        (*origin, *phase, volumes_dir) == (Origin::Plugin, Phase::Created, dir)
    };
    let traces = |entry: &Entry| [entry.record.manifest(), entry.record.path().to_owned()];
    let known: Vec<PathBuf> =
        volumes.state().entries.values().filter(is_stored).flat_map(traces).collect();
    if known.is_empty() {
        return crate::volume::guard::check_disk_of(client, dir).await;
    }
    let has_any =
        move |dir: &Path| Ok(known.iter().any(|path| path.starts_with(dir) && path.exists()));
    match volumes.access(dir, IO_TIMEOUT, has_any).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(format!(
            "{} has lost all its volumes; hint: mount its disk or restore a backup; if the data \
             is lost, remove them with `stead volume delete`",
            dir.display()
        )),
        Err(error) => Err(format!("{}: {error}", dir.display())),
    }
}

/// Returns the record of a usable volume. Completes the step that a previous agent began, and retries
/// an unavailable volume.
pub(super) async fn ensure(client: &ClientContext, entry: Entry) -> Result<Record, String> {
    let Entry { mut record, status } = entry;
    let volumes = &client.host_volumes;
    let checked = match record.phase {
        Phase::Creating | Phase::Deleting => return resume(client, record).await,
        Phase::Parked => {
            let reason = super::parking::refusal(&record);
            set_entry(client, record, Status::Ready);
            return Err(reason);
        }
        Phase::Created if volumes.static_names.contains(&record.volume.node_key()) => {
            Err("a `host_volume` block of the agent has the same name".to_owned())
        }
        Phase::Created if matches!(status, Status::Ready | Status::Unsaved) => {
            match check_path(client, &record).await {
                Ok(()) => return Ok(record),
                failed => failed,
            }
        }
        Phase::Created => revive(client, &mut record).await,
    };
    if let Err(reason) = checked {
        let reason = format!("{} is unavailable: {reason}", record.subject());
        set_entry(client, record, Status::Unavailable(reason.clone()));
        return Err(reason);
    }
    if client.journal.record::<Record>(KIND, &record.volume.id).as_ref() != Some(&record) {
        if let Err(cause) = record.save(client).await {
            tracing::warn!(volume = record.volume.id, cause, "failed to store a volume's record");
        }
        volumes.needs_sync.notify_one();
    }
    set_entry(client, record.clone(), Status::Ready);
    Ok(record)
}

async fn resume(client: &ClientContext, mut record: Record) -> Result<Record, String> {
    stop_orphans(client, &record).await;
    if record.phase == Phase::Deleting {
        let subject = record.subject();
        delete(client, record).await?;
        return Err(format!("{subject} was deleted"));
    }
    create(client, &mut record).await?;
    // The leader's call may have been lost with the previous agent.
    client.host_volumes.needs_sync.notify_one();
    Ok(record)
}

/// Stops the plugin that a previous agent ran for an unfinished step.
pub(super) async fn stop_orphans(client: &ClientContext, record: &Record) {
    if record.phase != Phase::Created && !record.is_built_in() {
        let id = record.volume.id.clone();
        let kill = move |_: &Path| plugin::kill_orphans(&id);
        if let Err(error) = client.host_volumes.access(Path::new("/proc"), IO_TIMEOUT, kill).await {
            tracing::warn!(%error, "failed to stop the volume plugin of a previous agent");
        }
    }
}

/// Deletes a volume. If that fails, the volume stays in use with the data that is left.
pub(super) async fn delete(client: &ClientContext, mut record: Record) -> Result<(), String> {
    record.phase = Phase::Deleting;
    set_entry(client, record.clone(), Status::Unavailable(String::new()));
    let deleted = async {
        record.save_in_journal(client).await?;
        if !record.no_trash {
            let (operation, cause) = (trash::deletion_id(&record.volume.id), "deletion".to_owned());
            trash::keep(client, &record, TrashEntry { operation, cause, ..TrashEntry::default() })
                .await?;
        }
        destroy(client, &record, client.host_volumes.settings.plugin_timeout).await?;
        forget(client, &record).await
    };
    let Err(reason) = deleted.await else { return Ok(()) };
    let reason = format!("failed to delete {}: {reason}", record.subject());
    client.emit_node_event(&reason);
    record.phase = Phase::Created;
    // The journal retries a failed write by itself.
    drop(record.save_in_journal(client).await);
    set_entry(client, record, Status::Unavailable(String::new()));
    client.host_volumes.needs_check.notify_one();
    Err(reason)
}

/// Whether deleting the volume removes its data. A built-in plugin removes only a path that it chose.
pub(super) fn owns_data(record: &Record) -> bool {
    if record.is_built_in() {
        record.origin == Origin::Plugin && record.path().ends_with(&record.volume.id)
    } else {
        !record.volume.plugin_id.is_empty()
    }
}

pub(super) async fn destroy(
    client: &ClientContext,
    record: &Record,
    timeout: Duration,
) -> Result<(), String> {
    if !owns_data(record) {
        return Ok(());
    }
    if !record.is_built_in() {
        return plugin::delete(client, record, timeout).await;
    }
    let (path, is_limited) = (record.path().to_owned(), record.volume.capacity_bytes > 0);
    let removed = blocking(move || mkdir::delete(&path, is_limited)).await;
    removed.map_err(|error| format!("{}: {error}", record.path().display()))
}

pub(super) async fn forget(client: &ClientContext, record: &Record) -> Result<(), String> {
    let removed = record.remove(client).await;
    {
        let mut state = client.host_volumes.state();
        state.entries.remove(&record.volume.node_key());
        state.deleted.insert(record.volume.id.clone());
    }
    publish(client);
    removed
}
