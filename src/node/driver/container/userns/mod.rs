//! Puts a container in its job's user namespace. Runs in the shim and in the container's process.
//!
//! libcontainer is not given the namespace. It builds the container with the host's privileges, so
//! devices, sysctls, ulimits and cgroups work as usual, and switches to the host ID of the
//! container's user. The process enters the namespace last, before it loads the seccomp filter.
//! The host therefore owns the mount, PID, IPC and UTS namespaces. The job's namespace owns only
//! the network, for `CAP_NET_ADMIN` and `CAP_NET_RAW`.
//!
//! An obstacle makes a container start with the host's users, unless its namespace is required.
//! Nothing that a task can change may count as one.

pub(crate) mod hints;
mod layer_owners;
mod mounts;
mod obstacles;
mod shift;

use std::fs::File;
use std::io;
use std::path::Path;

use libcontainer::capabilities::reset_effective;
use libcontainer::syscall::syscall::SyscallType;
use nix::sched::{CloneFlags, setns};
use nix::unistd::{Gid, Uid, setfsgid, setfsuid, setgid, setgroups, setuid};
use stead_model::user_namespace::Status;

pub(super) use self::mounts::{Staged, mount_preview};
use super::plan::ContainerPlan;
use super::setup;
use crate::error::failed_to;
use crate::shim::state_files::StateDir;
use crate::user_namespace::{JobNamespace, Request, STATUS_FILE};

/// An open user namespace.
#[derive(Debug)]
pub(crate) struct Namespace {
    file: File,
    pub(super) first_id: u32,
}

impl Namespace {
    fn open(namespace: &JobNamespace) -> Result<Self, String> {
        let file = File::open(&namespace.path).map_err(failed_to("open the user namespace"))?;
        Ok(Self { file, first_id: namespace.first_id })
    }

    /// Opens the namespace of the running container in `state`, if it has one.
    pub(crate) fn of_running(plan: &ContainerPlan, state: &Path) -> Result<Option<Self>, String> {
        let Some(Request { namespace: Ok(namespace), .. }) = &plan.extras.user_namespace else {
            return Ok(None);
        };
        let status = StateDir::new(state).read::<Status>(STATUS_FILE);
        match status.map_err(failed_to(format!("read {STATUS_FILE}")))? {
            Status::Active { .. } => Self::open(namespace).map(Some),
            Status::Unavailable { .. } => Ok(None),
        }
    }

    /// Enters the namespace, which grants all capabilities in it and resets the bounding set.
    pub(super) fn enter(&self) -> io::Result<()> {
        Ok(setns(&self.file, CloneFlags::CLONE_NEWUSER)?)
    }

    /// Enters the namespace as its root.
    pub(crate) fn become_root(&self) -> io::Result<()> {
        self.enter()?;
        setgroups(&[])?;
        setgid(Gid::from_raw(0))?;
        Ok(setuid(Uid::from_raw(0))?)
    }
}

/// Runs `work` with this process's capabilities, but creates files as the root of `namespace`. The
/// host's root has no ID on an idmapped mount, and so cannot create a file there.
pub(super) fn as_file_owner<T>(
    namespace: Option<&Namespace>,
    work: impl FnOnce() -> Result<T, String>,
) -> Result<T, String> {
    let Some(namespace) = namespace else { return work() };
    let gid = setfsgid(Gid::from_raw(namespace.first_id));
    let uid = setfsuid(Uid::from_raw(namespace.first_id));
    let result = reset_effective(SyscallType::Linux.create_syscall().as_ref())
        .map_err(|error| format!("failed to keep the capabilities: {error}"))
        .and_then(|()| work());
    let _ = (setfsuid(uid), setfsgid(gid));
    result
}

/// Mounts the root and idmaps the binds. Returns `None` if the container gets the host's users.
/// Records the outcome.
pub(super) fn apply(
    request: &Request,
    mut staged: Staged<'_>,
) -> Result<Option<Namespace>, String> {
    let Staged { plan, context, root, root_flags, .. } = staged;
    let opened = match &request.namespace {
        Ok(namespace) => {
            obstacles::refuse_changed_user(&staged)?;
            Ok(Namespace::open(namespace)?)
        }
        Err(reason) => Err(reason.clone()),
    };
    let mapped = opened.and_then(|namespace| {
        obstacles::check(&staged, &namespace)?;
        if !request.is_required {
            obstacles::check_image(context)?;
        }
        let trees = staged.map_binds(&namespace)?;
        staged.mount_root(&namespace)?;
        Ok((namespace, trees))
    });
    let (namespace, status) = match mapped {
        Ok((namespace, trees)) => {
            staged.replace_binds(trees).map_err(failed_to("attach the idmapped mounts"))?;
            as_file_owner(Some(&namespace), || setup::complete_root(plan, context, root))?;
            let status = Status::Active { first_id: namespace.first_id };
            (Some(namespace), status)
        }
        Err(reason) if request.is_required => {
            return Err(format!(
                "the container requires a user namespace, but cannot have one: {reason}; {}",
                hints::OPT_OUT
            ));
        }
        Err(reason) => {
            setup::mount_root(plan, context, root, root_flags)?;
            (None, Status::Unavailable { reason })
        }
    };
    let first_id = namespace.as_ref().map_or(0, |namespace| namespace.first_id);
    staged.shift_memory(first_id).map_err(failed_to("set the owners in a tmpfs"))?;
    let written = StateDir::new(&context.dirs.state).replace(STATUS_FILE, &status);
    written.map_err(failed_to(format!("write {STATUS_FILE}")))?;
    Ok(namespace)
}
