//! The agent's side of user namespaces: the ID ranges of jobs, the node's probe, and a container's
//! request. The shim's side is in `container/userns`.

mod ranges;
mod registry;

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd as _};
use std::path::{Path, PathBuf};

use nix::sys::statfs::{TMPFS_MAGIC, fstatfs};
use serde::{Deserialize, Serialize};
use stead_model::user_namespace::{ID_COUNT, Mode, Status};
use stead_sys::new_namespace;

pub(crate) use self::ranges::first_id_of;
pub use self::registry::Registry;
use crate::container::{self, rootfs};
use crate::plan::PlanKind;
use crate::shim::state_files::StateDir;
use crate::{Plan, StoredHandle};

/// Holds the [`Status`] in the state directory of a task with a [`Request`].
pub(crate) const STATUS_FILE: &str = "user-namespace.json";

/// The user namespace of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobNamespace {
    /// The file on which it is mounted.
    pub(crate) path: PathBuf,
    /// The host's ID of its root.
    pub(crate) first_id: u32,
}

/// A container's request for its job's namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Request {
    pub namespace: Result<JobNamespace, String>,
    pub is_required: bool,
}

impl Plan {
    /// Returns the container's own choice, after interpolation.
    pub fn user_namespace_mode(&self) -> Mode {
        let PlanKind::Container(plan) = &self.work else { return Mode::Host };
        plan.extras.user_namespace_mode
    }

    /// Runs the container in `namespace`, whose error is the reason why the job has none. Unless it
    /// is required, a container that cannot use it starts with the host's users.
    pub fn set_user_namespace(
        &mut self,
        namespace: Result<JobNamespace, String>,
        is_required: bool,
    ) {
        if let PlanKind::Container(plan) = &mut self.work {
            plan.extras.user_namespace = Some(Request { namespace, is_required });
        }
    }

    /// Keeps the source of a bind mount from following a symlink out of one of these directories.
    pub fn confine_sources(&mut self, writable: BTreeSet<PathBuf>) {
        if let PlanKind::Container(plan) = &mut self.work {
            plan.extras.writable_sources = writable;
        }
    }
}

impl StoredHandle {
    /// Returns the outcome of the started task's request, if it made one.
    pub fn user_namespace(&self) -> Option<Status> {
        StateDir::new(&self.state).read(STATUS_FILE).ok()
    }
}

/// Creates a namespace, and an idmapped mount of each of `dirs`. The error is the reason why
/// containers cannot have a namespace.
pub fn probe(dirs: &[&Path]) -> Result<(), String> {
    if stead_sys::user_namespace::is_active() {
        return Err("the agent itself runs in a user namespace".to_owned());
    }
    if container::running_kernel() < Some((5, 19)) {
        return Err("idmapped image layers need Linux 5.19 or newer".to_owned());
    }
    let namespace = create(ranges::FIRST_ID).map_err(|error| error.to_string())?;
    dirs.iter().try_for_each(|dir| {
        rootfs::open_dir(dir)
            .and_then(|opened| rootfs::open_tree(opened.as_fd(), 0))
            .and_then(|tree| idmap(&tree, &namespace))
            .map_err(|error| format!("{}: {error}", dir.display()))
    })
}

fn create(first_id: u32) -> io::Result<File> {
    new_namespace::user(first_id, ID_COUNT).map_err(|error| {
        let reason = format!("failed to create a user namespace: {error}");
        match error.raw_os_error() {
            Some(libc::ENOSPC) => unsupported("the sysctl user.max_user_namespaces is too low"),
            Some(libc::EPERM | libc::EACCES) => unsupported(&reason),
            _ => io::Error::other(reason),
        }
    })
}

fn unsupported(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, reason)
}

/// Makes the owners on a detached `tree` of mounts the users of `namespace`.
pub(crate) fn idmap(tree: &std::os::fd::OwnedFd, namespace: &File) -> io::Result<()> {
    let (attr_set, userns_fd) =
        (libc::MOUNT_ATTR_IDMAP, namespace.as_raw_fd().unsigned_abs().into());
    let attributes = libc::mount_attr { attr_set, attr_clr: 0, propagation: 0, userns_fd };
    rootfs::mount_setattr(tree, attributes).map_err(|error| match error.raw_os_error() {
        Some(libc::EINVAL) => io::Error::other("its file system does not support idmapped mounts"),
        _ => io::Error::other(format!("failed to create an idmapped mount: {error}")),
    })
}

/// Returns the host's user and group for a task's file that replaces `near`, or is created in it.
/// They differ from `ids` only in the `secrets` tmpfs of a task with a namespace.
pub fn file_owner(near: impl AsFd, ids: [Option<u32>; 2]) -> io::Result<[Option<u32>; 2]> {
    let stat = nix::sys::stat::fstat(&near)?;
    match first_id_of(stat.st_uid) {
        Some(first) if fstatfs(&near)?.filesystem_type() == TMPFS_MAGIC => {
            Ok(ids.map(|id| Some(host_id(first, id.unwrap_or(0)))))
        }
        Some(_) | None => Ok(ids),
    }
}

/// Converts an ID of the namespace that starts at `first_id`. One that it lacks stays as it is.
pub(crate) fn host_id(first_id: u32, id: u32) -> u32 {
    if id < ID_COUNT { first_id + id } else { id }
}
