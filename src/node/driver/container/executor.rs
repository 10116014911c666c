//! The final steps of a container process before it executes the task's program.
//!
//! libcontainer 0.7 does not create the working directory, cannot mount over `/dev`, and applies no
//! seccomp filter to processes that join the container later. It would also compile the filter on
//! every start. These steps therefore run here, after libcontainer has made the mounts and changed
//! the user. The process keeps [`SETUP_CAPABILITIES`] until they are done.

use std::io;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use libcontainer::capabilities::drop_privileges;
use libcontainer::syscall::syscall::SyscallType;
use libcontainer::workload::{Executor, ExecutorError, ExecutorValidationError};
use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use oci_spec::runtime::{Capability, Process, Spec};
use stead_sys::fs::{Resolve, make_dirs, open_in_root};

use super::dev_mount::DevMount;
use super::plan::Root;
use super::shared_mounts::SharedMount;
use super::userns::Namespace;
use super::{entrypoint, init, rootfs, seccomp_bpf, stdio};
use crate::error::failed_to;
use crate::shim::wire::TerminalSize;

/// Needed to load a filter without `no_new_privs`, to own the streams, and to create and enter the
/// working directory. They are not added to the bounding set, so no program can inherit them.
const SETUP_CAPABILITIES: [Capability; 3] =
    [Capability::SysAdmin, Capability::Chown, Capability::DacOverride];
/// Annotation that holds the working directory. Absent for containers that 0.1.0 started.
const WORK_DIR_ANNOTATION: &str = "stead.work_dir";

/// Purpose of a container process.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// Executes the task's program.
    Main,
    /// Stays as PID 1 and runs the task's program as a child.
    Init,
    /// Joins the running container, with this terminal size if it has a terminal.
    Exec(Option<TerminalSize>),
}

#[derive(Clone)]
pub(super) struct ContainerExecutor {
    pub root: Root,
    pub role: Role,
    /// Compiled seccomp filter. `None` runs unconfined.
    pub filter: Option<Vec<u8>>,
    pub dev_mount: Option<Rc<DevMount>>,
    pub shared: Rc<[SharedMount]>,
    pub user_namespace: Option<Rc<Namespace>>,
    /// Replaces the container's working directory, and is not created.
    pub work_dir: Option<PathBuf>,
}

/// Changes the spec so that libcontainer leaves the remaining steps to [`ContainerExecutor`].
pub(super) fn defer_setup(spec: &mut Spec) {
    let Some(process) = spec.process_mut() else { return };
    keep_setup_capabilities(process);
    let work_dir = process.cwd().to_string_lossy().into_owned();
    process.set_cwd("/".into());
    spec.annotations_mut().get_or_insert_default().insert(WORK_DIR_ANNOTATION.to_owned(), work_dir);
}

/// Adds [`SETUP_CAPABILITIES`] to the effective and permitted sets.
pub(super) fn keep_setup_capabilities(process: &mut Process) {
    let Some(mut sets) = process.capabilities().clone() else { return };
    let mut held = sets.bounding().clone().unwrap_or_default();
    held.extend(SETUP_CAPABILITIES);
    sets.set_effective(Some(held.clone())).set_permitted(Some(held));
    process.set_capabilities(Some(sets));
}

impl Executor for ContainerExecutor {
    fn exec(&self, spec: &Spec) -> Result<(), ExecutorError> {
        match self.role {
            Role::Init => init::run(spec, self.root),
            Role::Main | Role::Exec(_) => entrypoint::run(spec, self.root),
        }
    }

    /// libcontainer calls this once, in the container process. It is the last point at which an
    /// error reaches the agent.
    fn validate(&self, spec: &Spec) -> Result<(), ExecutorValidationError> {
        self.finish_setup(spec)
            .and_then(|()| entrypoint::check(spec, self.root))
            .map_err(ExecutorValidationError::ArgValidationError)
    }
}

impl ContainerExecutor {
    fn finish_setup(&self, spec: &Spec) -> Result<(), String> {
        let process = spec.process().as_ref().ok_or("the spec has no process")?;
        if let Some(dev_mount) = &self.dev_mount {
            dev_mount.attach()?;
        }
        self.shared.iter().try_for_each(SharedMount::join)?;
        let root_group = self.user_namespace.as_ref().map_or(0, |namespace| namespace.first_id);
        stdio::prepare(process, self.role, root_group.into())
            .map_err(failed_to("set up the standard streams"))?;
        let work_dir = spec.annotations().as_ref().and_then(|all| all.get(WORK_DIR_ANNOTATION));
        if let Some(dir) = self.work_dir.as_deref().or_else(|| work_dir.map(Path::new)) {
            enter_work_dir(dir, self.work_dir.is_none())
                .map_err(failed_to(format!("use {} as the working directory", dir.display())))?;
        }
        if let Some(namespace) = &self.user_namespace {
            namespace.enter().map_err(failed_to("enter the user namespace"))?;
        }
        if let Some(filter) = &self.filter {
            seccomp_bpf::load(filter).map_err(failed_to("load the seccomp filter"))?;
        }
        let mut sets = process.capabilities().clone().ok_or("the spec has no capabilities")?;
        let granted = sets.bounding().clone().unwrap_or_default();
        sets.set_effective(Some(granted.clone())).set_permitted(Some(granted));
        drop_privileges(&sets, SyscallType::Linux.create_syscall().as_ref())
            .map_err(|error| format!("failed to drop capabilities: {error}"))
    }
}

/// Enters the directory, which it may create first. Magic links such as `/proc/self/fd/7` are
/// rejected, because they could lead to the host (CVE-2024-21626).
fn enter_work_dir(dir: &Path, may_create: bool) -> io::Result<()> {
    let root = rootfs::open_dir(Path::new("/"))?;
    let open = || open_in_root(&root, dir, OFlag::O_PATH | OFlag::O_DIRECTORY, Mode::empty());
    let opened = match open() {
        Err(error) if may_create && error.kind() == io::ErrorKind::NotFound => {
            let resolved = rootfs::resolve_symlinks(root.as_fd(), dir)?;
            make_dirs(root.as_fd(), &resolved, Resolve::InRoot)?;
            open()?
        }
        opened => opened?,
    };
    Ok(nix::unistd::fchdir(opened)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setup_capabilities_stay_out_of_the_bounding_set() {
        let mut spec = Spec::default();
        let sets = |spec: &Spec| spec.process().as_ref().unwrap().capabilities().clone().unwrap();
        let before = sets(&spec);
        defer_setup(&mut spec);
        assert_eq!(sets(&spec).bounding(), before.bounding());
        assert_eq!(sets(&spec).inheritable(), before.inheritable());
        assert!(sets(&spec).effective().as_ref().unwrap().contains(&Capability::SysAdmin));
    }
}
