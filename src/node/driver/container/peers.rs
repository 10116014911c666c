//! Shares namespaces and tmpfs mounts with other containers. Runs in the shim.
//!
//! A shared mount is copied from the mount namespace of a process that has it. The host never sees
//! it, and as under Docker it disappears with its last user.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns};
use nix::sys::stat::Mode;
use serde::{Deserialize, Serialize};
use stead_sys::fs::open_in_root;

use super::compose_options::Peer;
use super::rootfs;
use crate::TaskContext;
use crate::process::{Process, ProcessId, boot_id};
use crate::shim::state_files::StateDir;

/// Returns the path at which [`stage_namespace`] provides the namespace `kind`.
pub(super) fn namespace_path(state: &Path, kind: &str) -> PathBuf {
    state.join(format!("binds/{kind}-namespace"))
}

fn not_running() -> io::Error {
    io::Error::other("its container is not running")
}

/// Opens a namespace of a process, and then checks that its PID was not reused.
fn open_namespace(process: ProcessId, kind: &str) -> io::Result<File> {
    let namespace = File::open(format!("/proc/{}/ns/{kind}", process.pid));
    Process::open(process)?.filter(Process::is_alive).ok_or_else(not_running)?;
    namespace
}

/// Provides the namespace `kind` of `peer` to the container in `state`. Returns the peer's process.
pub(super) fn stage_namespace(peer: &Peer, kind: &str, state: &Path) -> io::Result<ProcessId> {
    let running = peer.state.as_ref().and_then(|dir| StateDir::new(dir).running().ok());
    let process = running.filter(|it| it.boot_id == boot_id()).ok_or_else(not_running)?.task;
    let (namespace, path) = (open_namespace(process, kind)?, namespace_path(state, kind));
    File::create(&path)?;
    let (source, none) = (stead_sys::mount_table::fd_path(&namespace), None::<&str>);
    mount(Some(&source), &path, none, MsFlags::MS_BIND, none)?;
    Ok(process)
}

impl TaskContext {
    /// Takes the network namespace and the files in `/etc` of the started task in `state`. Runs in
    /// the agent.
    pub fn join_network(&mut self, state: &Path) -> io::Result<()> {
        let Self { netns, hostname, etc, .. } = StateDir::new(state).task()?.context;
        let netns = netns.ok_or_else(|| io::Error::other("it is in the host's network"))?;
        (self.netns, self.hostname, self.etc) = (Some(netns), hostname, etc);
        Ok(())
    }
}

/// Mounts the `/dev/shm` of a container at the new directory `mount_point`, and opens it.
pub(super) fn shared_memory(process: ProcessId, mount_point: &Path) -> io::Result<OwnedFd> {
    fs::create_dir(mount_point)?;
    copy_mount(&open_namespace(process, "mnt")?, Path::new("/dev/shm"), mount_point)?;
    rootfs::open_dir(mount_point)
}

/// The kernel copies only mounts of the caller's namespace, so the shim enters the other one.
fn copy_mount(namespace: &File, path: &Path, mount_point: &Path) -> io::Result<()> {
    let own = File::open("/proc/self/ns/mnt")?;
    setns(namespace, CloneFlags::CLONE_NEWNS)?;
    let flags = OFlag::O_PATH | OFlag::O_DIRECTORY;
    let tree = rootfs::open_dir(Path::new("/"))
        .and_then(|root| open_in_root(root, path, flags, Mode::empty()))
        .and_then(|source| rootfs::clone_tree(source.as_fd()));
    if setns(own, CloneFlags::CLONE_NEWNS).is_err() {
        // The cleanup of a failed start must not run among the files of a container.
        std::process::abort();
    }
    rootfs::attach(&tree?, mount_point)
}

/// A shim that has mounted a tmpfs volume.
#[derive(Serialize, Deserialize)]
struct User {
    boot_id: String,
    shim: ProcessId,
    mount_point: PathBuf,
}

/// Mounts the tmpfs of a volume's other users, or calls `create` if there are none. The volume's
/// `lock` file lists the users.
pub(super) fn share_tmpfs(
    lock: &Path,
    mount_point: &Path,
    create: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    let held = File::options().create(true).append(true).open(lock)?;
    held.lock()?;
    let mut users: Vec<User> = stead_sys::json::from_slice(&fs::read(lock)?).unwrap_or_default();
    let (boot_id, mut source) = (boot_id(), None);
    users.retain(|user| user.boot_id == boot_id && user.mount_point != mount_point);
    users.retain(|user| {
        let Ok(namespace) = open_namespace(user.shim, "mnt") else { return false };
        source = Some((namespace, user.mount_point.clone()));
        true
    });
    match source {
        Some((namespace, path)) => copy_mount(&namespace, &path, mount_point)?,
        None => create()?,
    }
    let shim = ProcessId::from_pid(std::process::id().cast_signed())?;
    users.push(User { boot_id, shim, mount_point: mount_point.to_owned() });
    fs::write(lock, serde_json::to_vec(&users)?)
}
