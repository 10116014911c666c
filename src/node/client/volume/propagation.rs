//! The host's side of bidirectional mount propagation.
//!
//! A directory must be on a shared mount to receive a task's mounts. Under systemd every mount is
//! shared. On other hosts the directory is bind-mounted on itself, and unmounted when no allocation
//! uses it and nothing is mounted under it.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};
use serde::{Deserialize, Serialize};
use stead_driver::{Plan, TaskContext};
use stead_model::AllocId;
use stead_model::volume::VolumeMount;
use stead_sys::error;
use stead_sys::mount_table::{self, Location};
use stead_sys::tasks::blocking;
use tokio::sync::Mutex;

use crate::alloc::dir::AllocDir;
use crate::context::ClientContext;

/// Journal records by allocation ID: the host directories to which its tasks' mounts propagate.
const USERS: &str = "shared_mounts";
/// Journal records by path: a [`SelfBind`].
const SELF_BINDS: &str = "self_bind";
/// Deadline of each step on a directory, whose file system may not respond.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// Orders the changes to the mounts and their records.
static CHANGES: Mutex<()> = Mutex::const_new(());

/// Identity of a directory that this agent mounted on itself. After a reboot, another file system
/// may be mounted at its path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct SelfBind {
    device: u64,
    inode: u64,
}

impl SelfBind {
    fn of(path: &Path) -> io::Result<Self> {
        let metadata = std::fs::metadata(path)?;
        Ok(Self { device: metadata.dev(), inode: metadata.ino() })
    }
}

/// Gives the task's `bidirectional` volume mounts their propagation, if the task has the privileges.
/// Otherwise they stay `host-to-task`. The destinations must be interpolated.
pub(crate) fn share_volumes(requested: &[VolumeMount], plan: &mut Plan, context: &mut TaskContext) {
    if !plan.may_share_mounts() {
        return;
    }
    let shared = requested.iter().filter(|mount| mount.propagation_mode == "bidirectional");
    let targets: Vec<PathBuf> = shared.filter_map(|mount| super::target(mount).ok()).collect();
    for mount in context.mounts.extract_if(.., |mount| targets.contains(&mount.target)) {
        plan.add_shared_mount(mount);
    }
}

/// Makes the host directories of the plan's shared mounts shared, until [`release`].
pub(crate) async fn acquire(
    client: &ClientContext,
    alloc: &AllocId,
    plan: &Plan,
) -> io::Result<()> {
    if !plan.has_shared_mounts() {
        return Ok(());
    }
    let plan = plan.clone();
    share(client, alloc, step(move || Ok(plan.open_shared_host_dirs())).await?).await
}

/// Makes the open directories `dirs` shared, until [`release`].
pub(crate) async fn share(
    client: &ClientContext,
    alloc: &AllocId,
    dirs: Vec<OwnedFd>,
) -> io::Result<()> {
    let journal = &client.journal;
    let paths = dirs.into_iter().map(|dir| std::fs::read_link(mount_table::fd_path(&dir)));
    let paths = paths.collect::<io::Result<Vec<PathBuf>>>()?;
    let _changes = CHANGES.lock().await;
    let mut used: BTreeSet<PathBuf> = journal.record(USERS, alloc.as_str()).unwrap_or_default();
    used.extend(paths.iter().cloned());
    journal.put_record(USERS, alloc.as_str(), &used).await.map_err(io::Error::other)?;
    for path in paths {
        let key = path.to_string_lossy().into_owned();
        // Opened again, because another allocation may have mounted it in the meantime.
        let inspect = move || {
            let dir = mount_table::open_without_symlinks(&path)?;
            Ok((Location::of(&dir)?, SelfBind::of(&path)?, dir))
        };
        let (location, identity, dir) = step(inspect).await?;
        if !location.is_shared() && !location.is_mount_point() {
            journal.put_record(SELF_BINDS, &key, &identity).await.map_err(io::Error::other)?;
        }
        step(move || mount_table::make_shared(dir).map(drop)).await?;
    }
    Ok(())
}

/// Unmounts what the stopped tasks of an allocation mounted in its directory, and removes the bind
/// mounts that are no longer needed. Returns all errors. Idempotent.
pub(crate) async fn release(client: &ClientContext, alloc: &AllocId) -> Vec<String> {
    let mut failures = Vec::new();
    if client.journal.record::<BTreeSet<PathBuf>>(USERS, alloc.as_str()).is_some() {
        let dir = AllocDir::new(&client.settings.alloc_dir, alloc);
        let unmounted = step(move || dir.unmount_all().map_err(io::Error::other)).await;
        failures.extend(unmounted.err().map(|error| error::chain(&error)));
        let removed = client.journal.remove_record(USERS, alloc.as_str()).await;
        failures.extend(removed.err().map(|error| error::chain(&error)));
    }
    remove_unused(client).await;
    failures
}

/// Removes the bind mounts that no allocation uses. One that is busy stays until the next call.
pub(crate) async fn remove_unused(client: &ClientContext) {
    if client.journal.records::<SelfBind>(SELF_BINDS).is_empty() {
        return;
    }
    let _changes = CHANGES.lock().await;
    let used = client.journal.records::<BTreeSet<PathBuf>>(USERS);
    for (key, identity) in client.journal.records::<SelfBind>(SELF_BINDS).into_iter().rev() {
        let path = PathBuf::from(&key);
        if used.values().flatten().any(|one| one.starts_with(&path) || path.starts_with(one)) {
            continue;
        }
        if step(move || unmount(&path, identity)).await.is_ok() {
            // A record that remains matches no mount at the next call.
            drop(client.journal.remove_record(SELF_BINDS, &key).await);
        }
    }
}

fn unmount(path: &Path, identity: SelfBind) -> io::Result<()> {
    if SelfBind::of(path).ok() != Some(identity) {
        return Ok(());
    }
    match umount2(path, MntFlags::UMOUNT_NOFOLLOW) {
        Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

/// Runs blocking work on a file system, with a deadline.
pub(super) async fn step<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::time::timeout(STEP_TIMEOUT, blocking(work)).await.unwrap_or_else(|_| {
        let text = format!("the file system did not respond within {STEP_TIMEOUT:?}");
        Err(io::Error::new(io::ErrorKind::TimedOut, text))
    })
}
