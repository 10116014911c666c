//! Bidirectional mount propagation: mounts that a privileged task makes reach the host.
//!
//! ```text
//! shim, on the host        make the source a shared mount, and clone it into a detached peer
//! shim and libcontainer    bind it as `rslave`, so that none of their mounts reach the host
//! container process        move the bind and its submounts into the groups of the peers
//! ```
//!
//! The last step follows all mounts of the container's setup, including those inside the bind. A
//! task without privileges skips the first and the last step, and so gets `rslave`.

use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;
use nix::mount::{MsFlags, mount};
use nix::sys::stat::Mode;
use stead_sys::fs::{open_beneath, open_in_root};
use stead_sys::mount_table::{self, fd_path};

use super::plan::{
    ContainerFlag, ContainerPlan, MissingSourcePolicy, MountPropagation, PlannedMount, Source,
};
use super::{host_source, rootfs};
use crate::context::{Mount, TaskContext};
use crate::error::failed_to;
use crate::plan::{Plan, PlanKind};

impl Plan {
    /// Returns whether the task is a privileged container.
    pub fn is_privileged(&self) -> bool {
        matches!(&self.work, PlanKind::Container(plan) if plan.has(ContainerFlag::Privileged))
    }

    /// Returns whether mounts that the task makes in its own mount namespace may reach the host.
    pub fn may_share_mounts(&self) -> bool {
        matches!(&self.work, PlanKind::Container(plan) if may_share(plan))
    }

    /// Adds a bind mount with bidirectional propagation.
    pub fn add_shared_mount(&mut self, mount: Mount) {
        if let PlanKind::Container(plan) = &mut self.work {
            plan.mounts.push(PlannedMount {
                source: Source::Host(mount.source),
                target: mount.target,
                read_only: mount.read_only,
                propagation: MountPropagation::Shared,
                missing: MissingSourcePolicy::Fail,
            });
        }
    }

    /// Returns whether any mount of the task propagates to the host.
    pub fn has_shared_mounts(&self) -> bool {
        matches!(&self.work, PlanKind::Container(plan) if shared(plan).next().is_some())
    }

    /// Opens the directories outside the allocation to which the task's mounts propagate, and
    /// creates those that its start would create. The start reports a source that is missing.
    pub fn open_shared_host_dirs(&self) -> Vec<OwnedFd> {
        let PlanKind::Container(plan) = &self.work else { return Vec::new() };
        let open = |mount: &PlannedMount| {
            let Source::Host(path) = &mount.source else { return None };
            host_source::open(plan, path, mount.missing).ok().filter(is_dir)
        };
        shared(plan).filter_map(open).collect()
    }
}

/// `exec` tasks have no `privileged` option, so `CAP_SYS_ADMIN` counts too on a node that allows
/// privileged tasks.
fn may_share(plan: &ContainerPlan) -> bool {
    let can_mount = plan.capabilities.iter().any(|name| name == "CAP_SYS_ADMIN");
    plan.has(ContainerFlag::Privileged) || (can_mount && plan.has(ContainerFlag::RawDevices))
}

/// Returns the mounts that propagate to the host. The container's `/dev` never does.
fn shared(plan: &ContainerPlan) -> impl Iterator<Item = &PlannedMount> {
    plan.mounts.iter().filter(move |mount| is_shared(mount) && may_share(plan))
}

fn is_shared(mount: &PlannedMount) -> bool {
    mount.propagation == MountPropagation::Shared && mount.target != Path::new("/dev")
}

fn is_dir(fd: &OwnedFd) -> bool {
    fd_path(fd).is_dir()
}

/// A bind mount of the container, and a peer of its source on the host.
#[derive(Debug)]
pub(crate) struct SharedMount {
    /// Detached clone of the source with its submounts.
    peer: OwnedFd,
    target: PathBuf,
    /// Mount points under the source, relative to it.
    submounts: Vec<PathBuf>,
}

/// Makes the sources of the plan's shared mounts shared. Call it in the host's mount namespace.
/// Mounts that cannot propagate to the host become `rslave` in the plan.
pub(super) fn prepare(
    plan: &mut ContainerPlan,
    context: &TaskContext,
) -> Result<Vec<SharedMount>, String> {
    let mut prepared = Vec::new();
    for mount in shared(plan) {
        let opened = match &mount.source {
            Source::Host(path) => host_source::open(plan, path, mount.missing),
            Source::Task(path) => rootfs::open_source(&context.dirs.task, path, mount.missing),
            Source::Shared(path) => rootfs::open_source(&context.dirs.shared, path, mount.missing),
            Source::Tmpfs { .. } => continue,
        };
        // A source that cannot be opened is reported when it is mounted.
        let Some(source) = opened.ok().filter(is_dir) else { continue };
        let targets = plan.mounts.iter().map(|other| &other.target);
        let targets = targets.chain(context.mounts.iter().map(|other| &other.target));
        let nested: Vec<&Path> = targets
            .filter_map(|other| other.strip_prefix(&mount.target).ok())
            .filter(|path| !path.as_os_str().is_empty())
            .collect();
        let action = format!("share {} with the host", mount.target.display());
        prepared.push(SharedMount::new(source, &mount.target, &nested).map_err(failed_to(action))?);
    }
    for mount in &mut plan.mounts {
        let is_prepared = prepared.iter().any(|one| one.target == mount.target);
        if mount.propagation == MountPropagation::Shared && !is_prepared {
            mount.propagation = MountPropagation::Slave;
        }
    }
    Ok(prepared)
}

impl SharedMount {
    /// `nested` are the container's other mounts, relative to `target`.
    fn new(source: OwnedFd, target: &Path, nested: &[&Path]) -> io::Result<Self> {
        let source = mount_table::make_shared(source)?;
        let root = std::fs::read_link(fd_path(&source))?;
        let mut submounts: Vec<PathBuf> = mount_table::points_under(&root)?
            .iter()
            .filter_map(|point| point.strip_prefix(&root).ok())
            .filter(|path| !path.as_os_str().is_empty())
            .filter(|path| !nested.iter().any(|own| path.starts_with(own)))
            .map(Path::to_owned)
            .collect();
        submounts.dedup();
        Ok(Self { peer: rootfs::clone_tree(source.as_fd())?, target: target.to_owned(), submounts })
    }

    /// Makes the container's bind mount a peer of its source. Runs in the container process.
    pub(super) fn join(&self) -> Result<(), String> {
        let action = format!(
            "propagate the mounts under {} to the host, which needs Linux 5.15 or newer",
            self.target.display()
        );
        let target = rootfs::open_dir(Path::new("/"))
            .and_then(|root| open_in_root(root, &self.target, OFlag::O_PATH, Mode::empty()))
            .and_then(|target| join_group(&self.peer, &target).map(|()| target))
            .map_err(failed_to(action))?;
        for path in &self.submounts {
            let open = |base: &OwnedFd| open_beneath(base, path, OFlag::O_PATH, Mode::empty());
            if let (Ok(peer), Ok(own)) = (open(&self.peer), open(&target)) {
                // This fails for a submount that is private on the host, which stays private.
                drop(join_group(&peer, &own));
            }
        }
        Ok(())
    }
}

/// Moves the mount `own` into the peer group of the mount `peer`.
#[expect(unsafe_code, reason = "move_mount(2) has no safe wrapper")]
fn join_group(peer: &OwnedFd, own: &OwnedFd) -> io::Result<()> {
    /// `MOVE_MOUNT_SET_GROUP`, which the libc crate lacks for musl.
    const SET_GROUP: libc::c_uint = 0x100;
    let none = None::<&str>;
    // Only a private mount can join a group.
    mount(none, &fd_path(own), none, MsFlags::MS_PRIVATE, none)?;
    // SAFETY: reads two C strings.
    let result = unsafe {
        libc::syscall(
            libc::SYS_move_mount,
            peer.as_raw_fd(),
            c"".as_ptr(),
            own.as_raw_fd(),
            c"".as_ptr(),
            libc::MOVE_MOUNT_F_EMPTY_PATH | libc::MOVE_MOUNT_T_EMPTY_PATH | SET_GROUP,
        )
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::Settings;
    use crate::container::config;

    #[test]
    fn only_a_task_that_could_be_privileged_shares_its_mounts() {
        let shares = |option: &str, value: Value, allow_privileged: bool| {
            let config = json!({"image": "a", "volumes": ["local:/x:rshared"], option: value});
            let settings = Settings { allow_privileged, ..Settings::permissive() };
            config::plan(config.as_object().unwrap(), &settings).unwrap().has_shared_mounts()
        };
        assert!(shares("privileged", true.into(), true));
        assert!(!shares("privileged", false.into(), true));
        assert!(shares("cap_add", json!(["sys_admin"]), true));
        assert!(!shares("cap_add", json!(["sys_admin"]), false));
    }
}
