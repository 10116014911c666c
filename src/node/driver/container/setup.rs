//! Prepares the bundle that libcontainer starts: root filesystem, bind mounts, user and
//! `config.json`. Runs in the shim.

use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use nix::fcntl::{OFlag, open};
use nix::mount::MsFlags;
use nix::sys::stat::Mode;
use stead_sys::fs::{Resolve, make_dirs};
use stead_sys::tree::Entry;
use stead_sys::user_namespace;

use super::chroot::PROGRAM_DIRS;
use super::dev_mount::DevMount;
use super::mount_mirror::{self, MirroredBind};
use super::plan::{ContainerPlan, MissingSourcePolicy, MountPropagation, Root, Source};
use super::rootfs::{self, Access, MountpointKind};
use super::shared_mounts::{self, SharedMount};
use super::spec::{self, Bind, DeviceEnforcement, DeviceNode, Input};
use super::userns::{self, Namespace};
use super::{
    caps, devices, etc_sources, extra_mounts, host_limits, host_source, image_volumes, runtime,
    task_root, volume_mount,
};
use crate::cgroup::Cgroup;
use crate::cgroup::limits::Limits;
use crate::container::plan::ContainerFlag;
use crate::context::TaskContext;
use crate::error::failed_to;
use crate::users::UserIds;

/// Log directory, relative to the group's shared directory.
const LOGS: &str = "logs";
const DEV: &str = "/dev";

/// A prepared container bundle.
#[derive(Debug)]
pub(crate) struct Bundle {
    /// The task's state directory, which contains `memory/config.json`.
    pub dir: PathBuf,
    pub dev_mount: Option<DevMount>,
    pub shared: Vec<SharedMount>,
    pub user_namespace: Option<Namespace>,
}

/// Returns the container's cgroup limits.
pub(crate) fn limits(plan: &ContainerPlan, context: &TaskContext) -> Limits {
    let mut limits = Limits::from_resources(&context.resources);
    if let Some(hard) = plan.limits.memory {
        // As in Nomad, the `resources` memory then becomes a soft reservation.
        limits.reservation = limits.memory.filter(|memory| *memory < hard);
        limits.memory = Some(hard);
    }
    plan.extras.apply(&mut limits, context.resources.memory_mb.saturating_mul(1 << 20));
    limits.pids = plan.limits.pids.or(limits.pids);
    limits.cores = plan.limits.cores.clone().or(limits.cores);
    if plan.has(ContainerFlag::CpuHardLimit) {
        let period = plan.limits.cpu_period.unwrap_or(100_000);
        let cores = std::thread::available_parallelism()
            .map_or(1.0, |n| u32::try_from(n.get()).map_or(1.0, f64::from));
        limits.cpu_quota = quota(context.resources.cpu_fraction, cores, period);
    }
    limits
}

/// Returns the CFS quota and period in microseconds for a `fraction` (0 to 1) of all cores.
fn quota(fraction: f64, cores: f64, period: u64) -> Option<(u64, u64)> {
    let period_us = std::time::Duration::from_micros(period);
    let quota = std::time::Duration::try_from_secs_f64(period_us.as_secs_f64() * fraction * cores);
    let quota = quota.ok().and_then(|quota| u64::try_from(quota.as_micros()).ok())?;
    // The kernel's minimum quota is 1 ms.
    (quota > 0).then(|| (quota.max(1000), period))
}

/// Mounts the root and the volumes and writes `config.json`. The cgroup must already exist.
pub(crate) fn prepare(
    plan: &ContainerPlan,
    context: &TaskContext,
    cgroup: &Cgroup,
) -> Result<Bundle, String> {
    let mut plan = fit_to_host(plan, context)?;
    let shared = shared_mounts::prepare(&mut plan, context)?;
    let (plan, state) = (&plan, &context.dirs.state);
    rootfs::unshare_mounts().map_err(failed_to("create a mount namespace"))?;
    cgroup.limit_io(&plan.extras.compose.io).map_err(failed_to("limit the block I/O"))?;
    let devices = devices::planned(plan, context)?;
    let device_enforcement = devices::enforce(plan, cgroup, &devices);
    let root_flags = match device_enforcement {
        DeviceEnforcement::Cgroup => MsFlags::empty(),
        DeviceEnforcement::NoMknod => MsFlags::MS_NODEV,
    };
    let (root, mut binds) = (private_dir(state, "rootfs")?, Stage::new(state)?);
    let (files, own) = binds.root(plan, context, &root, root_flags)?;
    let identity = identity(plan, context, &files)?;
    let hostname = etc_sources::hostname(plan, context);
    binds.task_dirs(plan, context)?;
    binds.etc_files(plan, context, &files, &hostname)?;
    binds.task_files(context, &own)?;
    binds.volumes(plan, context, &files)?;
    binds.extras(plan, context, &files)?;
    binds.named_volumes(plan, &files)?;
    binds.renamed_devices(&devices)?;
    binds.check(plan, context, &files)?;
    let targets = binds.targets(plan);
    let mut image_volumes = match &plan.image_volumes {
        Some(volumes) => image_volumes::prepare(volumes, context, &targets, &files, &identity)?,
        None => Vec::new(),
    };
    let mut namespace = None;
    if let Some(request) = &plan.extras.user_namespace {
        let (identity, dir, root) = (&identity, binds.dir.as_path(), root.as_path());
        let binds = binds.binds.iter_mut().chain(&mut image_volumes).collect();
        let staged = userns::Staged { plan, context, identity, dir, root, root_flags, binds };
        namespace = userns::apply(request, staged)?;
    }
    userns::as_file_owner(namespace.as_ref(), || binds.prepare_targets(plan, &root))?;
    mount_mirror::save(binds.mirrored, &targets, &root, state)
        .map_err(failed_to("record the read-only `rslave` mounts"))?;
    let mut config = spec::spec(&Input {
        plan,
        context,
        identity: &identity,
        rootfs: &root,
        binds: &binds.binds,
        image_volumes: &image_volumes,
        devices: &devices,
        cgroup: &cgroup.absolute(),
        version: cgroup.version(),
        device_enforcement,
        hostname: &hostname,
        mapped_ping_groups: user_namespace::is_active().then(user_namespace::ping_group_range),
    })?;
    namespace.iter().try_for_each(|namespace| namespace.shift_spec(&mut config, plan))?;
    runtime::write_config(state, config).map_err(failed_to("write config.json"))?;
    let nested = targets.into_iter().filter(|target| target.starts_with(DEV)).collect();
    let dev_mount = binds.dev.map(|tree| DevMount { tree, nested });
    Ok(Bundle { dir: state.clone(), dev_mount, shared, user_namespace: namespace })
}

/// The source and target of a volume.
type StagedVolume = (PathBuf, PathBuf);

/// Mounts the image below the kept `layer`. Returns the root and the volumes.
pub(super) fn stage_files(
    plan: &ContainerPlan,
    context: &TaskContext,
    layer: &Path,
) -> Result<(PathBuf, Vec<StagedVolume>), String> {
    rootfs::unshare_mounts().map_err(failed_to("create a mount namespace"))?;
    let image = context.image.as_ref().ok_or("no image was prepared")?;
    private_dir(layer, "upper").and_then(|_| private_dir(layer, "work"))?;
    let root = private_dir(layer, "rootfs")?;
    rootfs::overlay(&image.layers, layer, true, &root, MsFlags::MS_NODEV)
        .map_err(failed_to("mount the image"))?;
    let mut binds = Stage::new(layer)?;
    binds.task_dirs(plan, context)?;
    binds.volumes(plan, context, &root)?;
    binds.named_volumes(plan, &root)?;
    let mut mounts = Vec::new();
    if let Some(volumes) = &plan.image_volumes {
        let identity = identity(plan, context, &root)?;
        let volumes =
            image_volumes::prepare(volumes, context, &binds.targets(plan), &root, &identity)?;
        mounts.extend(volumes.into_iter().map(|it| (it.source, it.target)));
    }
    mounts.extend(binds.binds.into_iter().map(|it| (it.source, it.target)));
    Ok((root, mounts))
}

/// Adapts the plan to this process's capabilities and limits, which are reduced when the agent runs
/// in a container.
pub(super) fn fit_to_host(
    plan: &ContainerPlan,
    context: &TaskContext,
) -> Result<ContainerPlan, String> {
    let mut plan =
        if plan.root == Root::Host { resolve_local_program(plan, context) } else { plan.clone() };
    let status =
        fs::read_to_string("/proc/self/status").map_err(failed_to("read /proc/self/status"))?;
    let bounding_set = caps::bounding_set(&status);
    if plan.has(ContainerFlag::Privileged) || caps::is_all(&plan.capabilities) {
        plan.capabilities.retain(|cap| caps::has(bounding_set, cap));
    }
    if plan.extras.compose.is_project {
        // It is a default, not a request.
        plan.capabilities.retain(|cap| cap != "CAP_NET_RAW" || caps::has(bounding_set, cap));
    }
    if let Some(missing) = plan.capabilities.iter().find(|cap| !caps::has(bounding_set, cap)) {
        return Err(format!("cannot grant {missing}: the agent does not have this capability"));
    }
    if user_namespace::is_active() || !caps::has(bounding_set, "CAP_SYS_RESOURCE") {
        plan.limits.ulimits.iter().try_for_each(host_limits::check_ulimit)?;
    }
    if user_namespace::is_active() {
        plan.limits.oom_score_adj = plan.limits.oom_score_adj.max(host_limits::min_oom_score_adj());
    }
    Ok(plan)
}

/// As in Nomad, a program is first looked up among the task's own files.
fn resolve_local_program(plan: &ContainerPlan, context: &TaskContext) -> ContainerPlan {
    let own = context.dirs.task.canonicalize().unwrap_or_else(|_| context.dirs.task.clone());
    let locate = |name: &String| {
        let mut paths = PROGRAM_DIRS.iter().map(|dir| Path::new(dir).join(name));
        let is_own =
            |path: &PathBuf| Entry::root(&own.join(path)).is_ok_and(|it| it.meta.is_file());
        let is_local = |path: &PathBuf| path.starts_with("local") && own.join(path).is_file();
        let found = paths.find(|path| path.is_relative() && (is_local(path) || is_own(path)));
        found.map_or_else(|| name.clone(), |path| format!("/{}", path.display()))
    };
    ContainerPlan { command: plan.command.as_ref().map(locate), ..plan.clone() }
}

fn private_dir(state: &Path, name: &str) -> Result<PathBuf, String> {
    let dir = state.join(name);
    match fs::DirBuilder::new().mode(0o755).create(&dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            Err(failed_to(format!("create {}", dir.display()))(error))
        }
        Ok(()) | Err(_) => Ok(dir),
    }
}

/// Returns the directory with `upper` and `work`: the kept layer, or else `state`.
pub(super) fn writable_layer(state: &Path) -> Result<PathBuf, String> {
    let kept = crate::layer::dir(state);
    drop(kept.is_dir().then(|| super::offline::lock(&kept)).transpose()?);
    let layer = if kept.is_dir() { kept } else { state.to_owned() };
    private_dir(&layer, "upper").and_then(|_| private_dir(&layer, "work"))?;
    Ok(layer)
}

/// Mounts and completes the root of a container with the host's users.
pub(super) fn mount_root(
    plan: &ContainerPlan,
    context: &TaskContext,
    root: &Path,
    flags: MsFlags,
) -> Result<(), String> {
    let image = context.image.as_ref().ok_or("no image was prepared")?;
    let layer = writable_layer(&context.dirs.state)?;
    rootfs::overlay(&image.layers, &layer, layer != context.dirs.state, root, flags)
        .map_err(failed_to("mount the image"))?;
    complete_root(plan, context, root)
}

/// Creates the files that the runtime adds to a mounted root.
pub(super) fn complete_root(
    plan: &ContainerPlan,
    context: &TaskContext,
    root: &Path,
) -> Result<(), String> {
    // The root may be read-only later. The container process tries again after the mounts, and
    // reports a failure.
    drop(create_work_dir(root, Path::new(&spec::work_dir(plan, context.image.as_ref()))));
    rootfs::create_marker_file(root).map_err(failed_to("create /.dockerenv"))?;
    for name in ["hostname", "hosts", "resolv.conf"] {
        // For example, `resolv.conf` in an image built with systemd-resolved.
        rootfs::unlink_dangling(root, name)
            .map_err(failed_to(format!("replace the image's /etc/{name}")))?;
    }
    super::injection::apply(plan, root)
}

/// Resolves the task's user. As in Nomad, `exec` tasks default to `nobody`.
pub(super) fn identity(
    plan: &ContainerPlan,
    context: &TaskContext,
    root: &Path,
) -> Result<UserIds, String> {
    // The users of `exec` tasks are the host's, whichever files the task sees.
    let root = if plan.root == Root::Image { root } else { Path::new("/") };
    super::exec_options::identity(root, plan, requested_user(plan, context))
}

pub(super) fn requested_user<'a>(plan: &'a ContainerPlan, context: &'a TaskContext) -> &'a str {
    let given = context.user.as_deref().filter(|user| !user.is_empty());
    let requested = match plan.root {
        Root::Image => given.or_else(|| context.image.as_ref().map(|image| image.user.as_str())),
        Root::Host => given.or(Some("nobody")),
    };
    requested.unwrap_or_default()
}

/// Creates a missing working directory, as Docker does.
fn create_work_dir(root: &Path, dir: &Path) -> io::Result<()> {
    let fd = open(root, OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty())?;
    make_dirs(fd.as_fd(), dir, Resolve::InRoot)
}

/// Bind mount sources, opened safely and staged in a directory that only root can access.
struct Stage {
    dir: PathBuf,
    binds: Vec<Bind>,
    /// Read-only binds that follow the host's mounts.
    mirrored: Vec<MirroredBind>,
    /// Detached mount for `/dev`, which is not among `binds`.
    dev: Option<OwnedFd>,
}

impl Stage {
    fn new(state: &Path) -> Result<Self, String> {
        let dir = private_dir(state, "binds")?;
        rootfs::mount_staging_tmpfs(&dir)
            .map_err(failed_to("create the mount staging directory"))?;
        Ok(Self { dir, binds: Vec::new(), mirrored: Vec::new(), dev: None })
    }

    fn add(
        &mut self,
        source: &OwnedFd,
        target: &Path,
        access: Access,
        mut propagation: MountPropagation,
    ) -> io::Result<()> {
        if target == Path::new(DEV) {
            self.dev = Some(rootfs::detached_bind(source, access, MountPropagation::Private)?);
            return Ok(());
        }
        if (access, propagation) == (Access::ReadOnly, MountPropagation::Slave) {
            self.mirrored.push(MirroredBind::new(source, target)?);
            propagation = MountPropagation::Private;
        }
        let mountpoint = self.dir.join(self.binds.len().to_string());
        rootfs::stage(source, &mountpoint, access, propagation)?;
        self.binds.push(Bind { source: mountpoint, target: target.to_path_buf(), propagation });
        Ok(())
    }

    /// Mounts the root. Returns the directory with its files, and the argument of [`Self::task_files`].
    fn root(
        &self,
        plan: &ContainerPlan,
        context: &TaskContext,
        root: &Path,
        flags: MsFlags,
    ) -> Result<(PathBuf, Vec<PathBuf>), String> {
        if plan.root == Root::Host {
            let user = identity(plan, context, root)?;
            Ok((root.to_owned(), task_root::mount(plan, context, &user, root, &self.dir)?))
        } else if plan.extras.user_namespace.is_some() {
            Ok((userns::mount_preview(context, &self.dir)?, Vec::new()))
        } else {
            mount_root(plan, context, root, flags).map(|()| (root.to_owned(), Vec::new()))
        }
    }

    fn check(
        &self,
        plan: &ContainerPlan,
        context: &TaskContext,
        root: &Path,
    ) -> Result<(), String> {
        if self.dev.is_some() && !plan.has(ContainerFlag::Privileged) {
            let hint = "hint: use `devices` to add devices";
            return Err(format!("only a privileged container can mount over /dev; {hint}"));
        }
        let work_dir = spec::work_dir(plan, context.image.as_ref());
        let is_mounted = |dir: &Path| {
            let targets = self.binds.iter().map(|bind| bind.target.as_path());
            targets.chain(["/local", "/tmp"].map(Path::new)).any(|target| dir.starts_with(target))
        };
        // In an image root, a missing working directory is created.
        let exists = || root.join(work_dir.trim_start_matches('/')).is_dir();
        if plan.root == Root::Host && !is_mounted(Path::new(&work_dir)) && !exists() {
            return Err(format!("work_dir `{work_dir}` does not exist in the task"));
        }
        Ok(())
    }

    /// Returns the targets of the binds and tmpfs mounts, parents first.
    fn targets(&self, plan: &ContainerPlan) -> Vec<PathBuf> {
        let fresh = plan.mounts.iter().filter(|mount| matches!(mount.source, Source::Tmpfs { .. }));
        let bound = self.binds.iter().map(|bind| bind.target.clone());
        let mut targets: Vec<_> = bound.chain(fresh.map(|mount| mount.target.clone())).collect();
        targets.sort();
        targets
    }

    /// Checks that each mount point has the same type as its source, and creates the targets of
    /// dangling symlinks. libcontainer's errors for both cases do not name the path.
    fn prepare_targets(&self, plan: &ContainerPlan, root: &Path) -> Result<(), String> {
        let word = |is_dir| if is_dir { "directory" } else { "file" };
        let bound = self.binds.iter().map(|bind| (&bind.target, bind.source.is_dir()));
        let fresh = plan.mounts.iter().filter(|mount| matches!(mount.source, Source::Tmpfs { .. }));
        let targets: Vec<_> = bound.chain(fresh.map(|mount| (&mount.target, true))).collect();
        for &(target, is_dir) in &targets {
            // Skip targets nested under another mount, which hides the root's contents there.
            if targets.iter().any(|&(above, _)| above != target && target.starts_with(above)) {
                continue;
            }
            match rootfs::file_type(root, target) {
                Some(existing) if existing.is_dir() != is_dir => {
                    let (source_kind, existing) = (word(is_dir), word(existing.is_dir()));
                    return Err(format!(
                        "cannot mount a {source_kind} at {}: the path is a {existing} in the {}",
                        target.display(),
                        plan.root.noun()
                    ));
                }
                None if plan.root == Root::Image => {
                    let shape =
                        if is_dir { MountpointKind::Directory } else { MountpointKind::File };
                    rootfs::create_symlink_target(root, target, shape)
                        .map_err(failed_to(format!("create mount point {}", target.display())))?;
                }
                Some(_) | None => {}
            }
        }
        Ok(())
    }

    fn task_dirs(&mut self, plan: &ContainerPlan, context: &TaskContext) -> Result<(), String> {
        let dirs = &context.dirs;
        let mut bind_dir = |opened: io::Result<OwnedFd>, target: &str, access| {
            opened
                .and_then(|fd| self.add(&fd, Path::new(target), access, MountPropagation::Private))
                .map_err(failed_to(format!("mount {target}")))
        };
        bind_dir(rootfs::open_trusted(&dirs.shared), "/alloc", Access::ReadWrite)?;
        // Read-only, or a task could plant symlinks for the agent to follow, or delete another
        // task's logs.
        let logs = rootfs::open_source(&dirs.shared, Path::new(LOGS), MissingSourcePolicy::Fail);
        bind_dir(logs, "/alloc/logs", Access::ReadOnly)?;
        // A previous run of the task may have replaced these with symlinks.
        let local = (plan.root == Root::Image).then_some((&dirs.local, "/local"));
        for (source, target) in local.into_iter().chain([(&dirs.secrets, "/secrets")]) {
            let path = source.strip_prefix(&dirs.task).unwrap_or(source);
            let opened = rootfs::open_source(&dirs.task, path, MissingSourcePolicy::Fail);
            bind_dir(opened, target, Access::ReadWrite)?;
        }
        Ok(())
    }

    /// Mounts files of the task directory at the same paths in the task.
    fn task_files(&mut self, context: &TaskContext, paths: &[PathBuf]) -> Result<(), String> {
        for path in paths {
            rootfs::open_source(
                &context.dirs.task,
                task_root::relative(path),
                MissingSourcePolicy::Fail,
            )
            .and_then(|fd| self.add(&fd, path, Access::ReadWrite, MountPropagation::Private))
            .map_err(failed_to(format!("mount {}", path.display())))?;
        }
        Ok(())
    }

    fn etc_files(
        &mut self,
        plan: &ContainerPlan,
        context: &TaskContext,
        root: &Path,
        hostname: &str,
    ) -> Result<(), String> {
        let files = private_dir(&context.dirs.state, "etc")?;
        for (name, text) in etc_sources::files(plan, context, hostname) {
            let path = files.join(name);
            let target = Path::new("/etc").join(name);
            if plan.root == Root::Host && !etc_sources::ensure_mount_point(root, &target) {
                continue;
            }
            etc_sources::write(plan, context, name, &text, path)
                .and_then(|path| rootfs::open_trusted(&path))
                .and_then(|fd| self.add(&fd, &target, Access::ReadWrite, MountPropagation::Private))
                .map_err(failed_to(format!("mount {}", target.display())))?;
        }
        Ok(())
    }

    fn named_volumes(&mut self, plan: &ContainerPlan, root: &Path) -> Result<(), String> {
        for (index, volume) in plan.named_volumes.iter().enumerate() {
            let mount_point = self.dir.join(format!("volume-{index}"));
            let (source, access) = volume_mount::open(volume, &mount_point, root, plan)?;
            self.add(&source, &volume.target, access, MountPropagation::Private)
                .map_err(failed_to(format!("mount {}", volume.target.display())))?;
        }
        Ok(())
    }

    /// In a user namespace, libcontainer cannot create a device node. It mounts the host's device
    /// of the same path instead, which is the wrong one if the task renames the device.
    fn renamed_devices(&mut self, devices: &[DeviceNode]) -> Result<(), String> {
        if !user_namespace::is_active() {
            return Ok(());
        }
        for device in devices.iter().filter(|device| device.host_path != device.path) {
            rootfs::open_trusted(&device.host_path)
                .and_then(|fd| {
                    self.add(&fd, &device.path, Access::ReadWrite, MountPropagation::Private)
                })
                .map_err(failed_to(format!("mount device {}", device.host_path.display())))?;
        }
        Ok(())
    }

    /// Adds the mounts that only Podman and Compose have, and applies the options of all binds so far.
    fn extras(
        &mut self,
        plan: &ContainerPlan,
        context: &TaskContext,
        root: &Path,
    ) -> Result<(), String> {
        let mut sources = extra_mounts::mount_tmpfs(&plan.extras, context, root)?;
        let state = &context.dirs.state;
        sources.extend(super::compose_mounts::open(&plan.extras.compose, state, &self.dir)?);
        for (source, target, access) in sources {
            self.add(&source, target, access, MountPropagation::Private)
                .map_err(failed_to(format!("mount {}", target.display())))?;
        }
        extra_mounts::restrict(&plan.extras, &self.binds)
    }

    fn volumes(
        &mut self,
        plan: &ContainerPlan,
        context: &TaskContext,
        root: &Path,
    ) -> Result<(), String> {
        for mount in &context.mounts {
            let access = if mount.read_only { Access::ReadOnly } else { Access::ReadWrite };
            let propagation = if mount.follows_host {
                MountPropagation::Slave
            } else {
                MountPropagation::Private
            };
            host_source::open(plan, &mount.source, MissingSourcePolicy::Fail)
                .and_then(|fd| self.add(&fd, &mount.target, access, propagation))
                .map_err(failed_to(format!("mount {}", mount.source.display())))?;
        }
        for mount in &plan.mounts {
            if mount.target == Path::new(DEV) && matches!(mount.source, Source::Tmpfs { .. }) {
                return Err("cannot mount a tmpfs over /dev, which already is one".to_owned());
            }
            // A missing source would be created as a directory, which cannot be mounted over a
            // file.
            let is_file = mount.missing == MissingSourcePolicy::Create
                && rootfs::file_type(root, &mount.target).is_some_and(|kind| kind.is_file());
            let missing = if is_file { MissingSourcePolicy::Fail } else { mount.missing };
            let (opened, source) = match &mount.source {
                Source::Tmpfs { .. } => continue,
                Source::Host(path) => (host_source::open(plan, path, missing), path),
                Source::Task(path) => {
                    (rootfs::open_source(&context.dirs.task, path, missing), path)
                }
                Source::Shared(path) => {
                    (rootfs::open_source(&context.dirs.shared, path, missing), path)
                }
            };
            let is_log_dir =
                matches!(&mount.source, Source::Shared(path) if path.starts_with(LOGS));
            let is_read_only = mount.read_only || is_log_dir;
            let access = if is_read_only { Access::ReadOnly } else { Access::ReadWrite };
            opened
                .and_then(|fd| self.add(&fd, &mount.target, access, mount.propagation))
                .map_err(failed_to(format!("mount {}", source.display())))
                .map_err(|reason| {
                    let hint = if matches!(mount.source, Source::Host(_)) {
                        "; hint: create the file on the node, or correct the path"
                    } else {
                        "; hint: create the file with a `template` or an `artifact`"
                    };
                    if is_file { reason + hint } else { reason }
                })?;
            if mount.source == Source::Shared(PathBuf::new()) {
                let logs = rootfs::open_source(
                    &context.dirs.shared,
                    Path::new(LOGS),
                    MissingSourcePolicy::Fail,
                );
                logs.and_then(|fd| {
                    self.add(
                        &fd,
                        &mount.target.join(LOGS),
                        Access::ReadOnly,
                        MountPropagation::Private,
                    )
                })
                .map_err(failed_to("mount the log directory read-only"))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::quota;

    #[test]
    fn hard_cpu_limit_is_a_fraction_of_all_cores() {
        assert_eq!(quota(0.25, 4.0, 100_000), Some((100_000, 100_000)));
        assert_eq!(quota(0.001, 1.0, 100_000), Some((1000, 100_000)));
        assert_eq!(quota(0.0, 4.0, 100_000), None);
        assert_eq!(quota(f64::NAN, 4.0, 100_000), None);
    }
}
