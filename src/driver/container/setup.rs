//! ◇ From a plan to a bundle that libcontainer can start: the root, the binds, the user, config.json.

use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::{fs, io};

use nix::fcntl::{OFlag, open};
use nix::mount::MsFlags;
use nix::sys::resource::{Resource, getrlimit};
use nix::sys::stat::{Mode, major, minor};
use stead_sys::fs::{Resolve, make_dirs};

use super::chroot::HOST_DIRS;
use super::plan::{ContainerPlan, Missing, Network, Reach, Root, Source};
use super::rootfs::{self, Access, Shape};
use super::spec::{self, Bind, DeviceNode, Guard, Input};
use super::{caps, etc, runtime};
use crate::cgroup::Cgroup;
use crate::cgroup::devices::{Kind, Rule, STANDARD};
use crate::cgroup::limits::Limits;
use crate::container::plan::Trait;
use crate::context::{Device, TaskContext};
use crate::error::failed_to;
use crate::users::{self, Identity};

/// Where the output of a group's tasks is, in the directory that they share.
const LOGS: &str = "logs";

/// A container ready to be created.
#[derive(Debug)]
pub(crate) struct Bundle {
    /// The state directory, with config.json below it.
    pub dir: PathBuf,
    pub identity: Identity,
}

/// The cgroup limits of a container.
pub(crate) fn limits(plan: &ContainerPlan, context: &TaskContext) -> Limits {
    let mut limits = Limits::of(&context.resources);
    if let Some(hard) = plan.bounds.memory {
        // Nomad: the block's memory is then what is kept for the task, not where it ends.
        limits.reservation = limits.memory.filter(|memory| *memory < hard);
        limits.memory = Some(hard);
    }
    limits.pids = plan.bounds.pids.or(limits.pids);
    limits.cores = plan.bounds.cores.clone().or(limits.cores);
    if plan.is(Trait::CpuHardLimit) {
        let period = plan.bounds.cpu_period.unwrap_or(100_000);
        let cores = std::thread::available_parallelism()
            .map_or(1.0, |n| u32::try_from(n.get()).map_or(1.0, f64::from));
        limits.cpu_quota = quota(context.resources.cpu_fraction, cores, period);
    }
    limits
}

/// Microseconds of CPU in a period for a part (0 to 1) of all cores.
fn quota(fraction: f64, cores: f64, period: u64) -> Option<(u64, u64)> {
    let period_us = std::time::Duration::from_micros(period);
    let quota = std::time::Duration::try_from_secs_f64(period_us.as_secs_f64() * fraction * cores);
    let quota = quota.ok().and_then(|quota| u64::try_from(quota.as_micros()).ok())?;
    // The kernel takes no less than a millisecond.
    (quota > 0).then(|| (quota.max(1000), period))
}

/// Mounts and writes everything. The cgroup exists already.
pub(crate) fn prepare(
    plan: &ContainerPlan,
    context: &TaskContext,
    cgroup: &Cgroup,
) -> Result<Bundle, String> {
    let (plan, state) = (&fitted(plan, context)?, &context.dirs.state);
    rootfs::leave_the_hosts_mounts().map_err(failed_to("make a mount namespace"))?;
    let devices = planned_devices(plan, context)?;
    let guard = guard(plan, cgroup, &devices);
    let root = mount_root(plan, context, guard)?;
    let identity = identity(plan, context, &root)?;
    let work_dir = spec::work_dir(plan, context.image.as_ref());
    if plan.root == Root::Image {
        make_work_dir(&root, Path::new(&work_dir))
            .map_err(failed_to(format!("make {work_dir}")))?;
    }
    let hostname = etc::hostname(plan, context.hostname.as_deref(), &context.alloc_id);
    let mut binds = Stage::new(state)?;
    binds.task_dirs(plan, context)?;
    binds.etc_files(plan, context, &root, &hostname)?;
    binds.volumes(plan, context, &root)?;
    binds.prepare_targets(plan, &root)?;
    let is_shown = |dir: &Path| binds.binds.iter().any(|bind| dir.starts_with(&bind.target));
    // Of an image it was made, if it was missing.
    let is_there = || root.join(work_dir.trim_start_matches('/')).is_dir();
    if plan.root == Root::Host && !is_shown(Path::new(&work_dir)) && !is_there() {
        return Err(format!("work_dir `{work_dir}`: the task has no such directory"));
    }
    let config = spec::spec(&Input {
        plan,
        context,
        identity: &identity,
        rootfs: &root,
        binds: &binds.binds,
        devices: &devices,
        cgroup: &cgroup.absolute(),
        version: cgroup.version(),
        guard,
        hostname: &hostname,
    })?;
    runtime::write_config(state, &config).map_err(failed_to("write config.json"))?;
    Ok(Bundle { dir: state.clone(), identity })
}

/// The plan as this process can carry it out: in a container, root may lack capabilities.
fn fitted(plan: &ContainerPlan, context: &TaskContext) -> Result<ContainerPlan, String> {
    let mut plan =
        if plan.root == Root::Host { with_own_program(plan, context) } else { plan.clone() };
    let status =
        fs::read_to_string("/proc/self/status").map_err(failed_to("read /proc/self/status"))?;
    let bounds = caps::bounds(&status);
    if plan.is(Trait::Privileged) || caps::is_all(&plan.capabilities) {
        plan.capabilities.retain(|cap| caps::has(bounds, cap));
    }
    if let Some(missing) = plan.capabilities.iter().find(|cap| !caps::has(bounds, cap)) {
        return Err(format!("{missing}: the agent itself lacks it on this machine"));
    }
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE)
        .map_err(io::Error::from)
        .map_err(failed_to("read the limits"))?;
    let too_many = plan.bounds.ulimits.iter().find(|l| l.name == "RLIMIT_NOFILE" && l.hard > most);
    match too_many.filter(|_| !caps::has(bounds, "CAP_SYS_RESOURCE")) {
        Some(limit) => Err(format!(
            "`ulimit`: nofile = {} is more than the agent itself may have open ({most}), and it lacks CAP_SYS_RESOURCE",
            limit.hard
        )),
        None => Ok(plan),
    }
}

/// Nomad: a program without a path is looked for in the task's `local` directory first.
fn with_own_program(plan: &ContainerPlan, context: &TaskContext) -> ContainerPlan {
    let mut plan = plan.clone();
    let command = plan.command.take();
    let is_own = |name: &String| !name.contains('/') && context.dirs.local.join(name).is_file();
    plan.command = command.map(|name| if is_own(&name) { format!("/local/{name}") } else { name });
    plan
}

fn private_dir(state: &Path, name: &str) -> Result<PathBuf, String> {
    let dir = state.join(name);
    match fs::DirBuilder::new().mode(0o755).create(&dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            Err(failed_to(format!("make {}", dir.display()))(error))
        }
        Ok(()) | Err(_) => Ok(dir),
    }
}

fn mount_root(
    plan: &ContainerPlan,
    context: &TaskContext,
    guard: Guard,
) -> Result<PathBuf, String> {
    let state = &context.dirs.state;
    let root = private_dir(state, "rootfs")?;
    match plan.root {
        Root::Host => rootfs::host_root(&root, &HOST_DIRS).map_err(failed_to("make its root"))?,
        Root::Image => {
            let image = context.image.as_ref().ok_or("no image was prepared")?;
            let (upper, work) = (private_dir(state, "upper")?, private_dir(state, "work")?);
            let flags = match guard {
                Guard::Cgroup => MsFlags::empty(),
                Guard::NoNodes => MsFlags::MS_NODEV,
            };
            rootfs::overlay(&image.layers, &upper, &work, &root, flags)
                .map_err(failed_to("mount its image"))?;
        }
    }
    Ok(root)
}

/// Nomad: `exec` tasks are nobody unless the job says otherwise.
fn identity(plan: &ContainerPlan, context: &TaskContext, root: &Path) -> Result<Identity, String> {
    let read = |path: &str| {
        rootfs::read_in_root(root, path).map_err(failed_to(format!("read the root's /{path}")))
    };
    let given = context.user.as_deref().filter(|user| !user.is_empty());
    let wanted = match plan.root {
        Root::Image => given.or_else(|| context.image.as_ref().map(|image| image.user.as_str())),
        Root::Host => given.or(Some("nobody")),
    };
    let (passwd, group) = (read("etc/passwd")?, read("etc/group")?);
    let mut identity = users::resolve(wanted.unwrap_or_default(), &passwd, &group)?;
    for name in &plan.group_add {
        identity.groups.push(users::group_number(name, &group)?);
    }
    Ok(identity)
}

/// Docker makes a missing working directory.
fn make_work_dir(root: &Path, dir: &Path) -> io::Result<()> {
    let fd = open(root, OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty())?;
    make_dirs(fd.as_fd(), dir, Resolve::InRoot)
}

fn planned_devices(plan: &ContainerPlan, context: &TaskContext) -> Result<Vec<DeviceNode>, String> {
    let mut devices = Vec::new();
    for device in &plan.devices {
        if device.host_path.is_dir() {
            // Docker: every device in it, as of a graphics card.
            let before = devices.len();
            all_devices(device, &mut devices);
            if devices.len() == before {
                return Err(format!("device {}: no device is in it", device.host_path.display()));
            }
        } else {
            devices.push(look_up(device)?);
        }
    }
    if let Some(raw) = devices.iter().find(|device| opens_the_host(device))
        && !plan.is(Trait::RawDevices)
    {
        return Err(format!(
            "device {} gives a task the whole host; the node's owner must allow it: set `allow_privileged = true` in the \
             plugin's config",
            raw.path.display()
        ));
    }
    for device in &context.devices {
        devices.push(look_up(device)?);
    }
    if plan.is(Trait::Privileged) {
        let (dev, permissions) = (PathBuf::from("/dev"), "rwm".to_owned());
        let all = Device { host_path: dev.clone(), container_path: dev, permissions };
        all_devices(&all, &mut devices);
    }
    Ok(devices)
}

fn guard(plan: &ContainerPlan, cgroup: &Cgroup, nodes: &[DeviceNode]) -> Guard {
    if plan.is(Trait::Privileged) {
        return Guard::Cgroup;
    }
    let mut rules = STANDARD.to_vec();
    rules.extend(
        nodes.iter().map(|node| Rule::new(node.kind, node.major, node.minor, &node.permissions)),
    );
    match cgroup.guard_devices(&rules) {
        Ok(()) => Guard::Cgroup,
        Err(_) => Guard::NoNodes,
    }
}

/// Disks, also by the devices that send them commands; the memory and ports of the machine (the kernel's list of devices,
/// major 1: mem, kmem, port); what resets it; and what is typed on it.
fn opens_the_host(device: &DeviceNode) -> bool {
    const KINDS: [&str; 8] =
        ["scsi_generic", "bsg", "nvme", "nvme-generic", "watchdog", "input", "ipmi", "mtd"];
    const NAMES: [&str; 3] = ["watchdog", "uinput", "uhid"];
    let DeviceNode { kind, major, minor, .. } = device;
    if *kind == Kind::Block || (*major == 1 && [1, 2, 4].contains(minor)) {
        return true;
    }
    let known = format!("/sys/dev/char/{major}:{minor}");
    let is_one = |path: String, list: &[&str]| {
        let path = fs::read_link(path).ok();
        let name = path.as_deref().and_then(Path::file_name).and_then(|name| name.to_str());
        name.is_some_and(|name| list.contains(&name))
    };
    is_one(format!("{known}/subsystem"), &KINDS) || is_one(known, &NAMES)
}

fn look_up(device: &Device) -> Result<DeviceNode, String> {
    let path = &device.host_path;
    let meta = fs::metadata(path).map_err(failed_to(format!("device {}", path.display())))?;
    let kind = match meta.mode() & libc::S_IFMT {
        libc::S_IFCHR => Kind::Char,
        libc::S_IFBLK => Kind::Block,
        _ => return Err(format!("device {}: not a device", path.display())),
    };
    Ok(DeviceNode {
        path: device.container_path.clone(),
        kind,
        major: u32::try_from(major(meta.rdev())).unwrap_or(u32::MAX),
        minor: u32::try_from(minor(meta.rdev())).unwrap_or(u32::MAX),
        mode: meta.mode() & 0o777,
        uid: meta.uid(),
        gid: meta.gid(),
        permissions: device.permissions.clone(),
    })
}

/// Every device below a directory. Docker: a privileged container has all of the host.
fn all_devices(dir: &Device, found: &mut Vec<DeviceNode>) {
    // Mounted or made by the runtime in each container.
    const OWN: [&str; 11] = [
        "/dev/console",
        "/dev/fd",
        "/dev/full",
        "/dev/mqueue",
        "/dev/null",
        "/dev/ptmx",
        "/dev/pts",
        "/dev/random",
        "/dev/shm",
        "/dev/tty",
        "/dev/urandom",
    ];
    for entry in fs::read_dir(&dir.host_path).into_iter().flatten().flatten() {
        let path = entry.path();
        let inside = Device {
            host_path: path.clone(),
            container_path: dir.container_path.join(entry.file_name()),
            permissions: dir.permissions.clone(),
        };
        let Ok(kind) = entry.file_type() else { continue };
        if kind.is_symlink()
            || path == Path::new("/dev/zero")
            || OWN.iter().any(|own| path == Path::new(own))
        {
            continue;
        }
        if kind.is_dir() {
            all_devices(&inside, found);
            continue;
        }
        let known = found.iter().any(|device| device.path == inside.container_path);
        found.extend(look_up(&inside).ok().filter(|_| !known));
    }
}

/// Sources, opened safely and mounted where only root can reach them.
struct Stage {
    dir: PathBuf,
    binds: Vec<Bind>,
}

impl Stage {
    fn new(state: &Path) -> Result<Self, String> {
        let dir = private_dir(state, "binds")?;
        rootfs::make_stage(&dir).map_err(failed_to("make room for its mounts"))?;
        Ok(Self { dir, binds: Vec::new() })
    }

    fn add(
        &mut self,
        source: &OwnedFd,
        target: &Path,
        access: Access,
        reach: Reach,
    ) -> io::Result<()> {
        let place = self.dir.join(self.binds.len().to_string());
        rootfs::stage(source, &place, access, reach)?;
        self.binds.push(Bind { source: place, target: target.to_path_buf(), reach });
        Ok(())
    }

    /// A directory covers only a directory, and a file only a file. libcontainer would not say where they differ, nor that
    /// a link leads nowhere.
    fn prepare_targets(&self, plan: &ContainerPlan, root: &Path) -> Result<(), String> {
        let word = |is_dir| if is_dir { "directory" } else { "file" };
        let bound = self.binds.iter().map(|bind| (&bind.target, bind.source.is_dir()));
        let fresh = plan.mounts.iter().filter(|mount| matches!(mount.source, Source::Tmpfs { .. }));
        let targets: Vec<_> = bound.chain(fresh.map(|mount| (&mount.target, true))).collect();
        for &(target, is_dir) in &targets {
            // What the root has below another mount does not count.
            if targets.iter().any(|&(above, _)| above != target && target.starts_with(above)) {
                continue;
            }
            match rootfs::kind(root, target) {
                Some(there) if there.is_dir() != is_dir => {
                    let (shown, there) = (word(is_dir), word(there.is_dir()));
                    return Err(format!(
                        "mount a {shown} at {}: the container has a {there} there",
                        target.display()
                    ));
                }
                None if plan.root == Root::Image => {
                    let shape = if is_dir { Shape::Directory } else { Shape::File };
                    rootfs::make_linked(root, target, shape).map_err(failed_to(format!(
                        "make a place to mount {}",
                        target.display()
                    )))?;
                }
                Some(_) | None => {}
            }
        }
        Ok(())
    }

    fn task_dirs(&mut self, plan: &ContainerPlan, context: &TaskContext) -> Result<(), String> {
        let dirs = &context.dirs;
        let mut show = |opened: io::Result<OwnedFd>, target: &str, access| {
            opened
                .and_then(|fd| self.add(&fd, Path::new(target), access, Reach::Alone))
                .map_err(failed_to(format!("show {target}")))
        };
        show(
            rootfs::open_host_source(&dirs.shared, Missing::Refused),
            "/alloc",
            Access::ReadWrite,
        )?;
        // Who may write there could have the agent read other files for it, or lose what another task said.
        let logs = rootfs::open_source(&dirs.shared, Path::new(LOGS), Missing::Refused);
        show(logs, "/alloc/logs", Access::ReadOnly)?;
        // The task may have put links in their place when it ran before.
        let mut own = vec![(&dirs.local, "/local"), (&dirs.secrets, "/secrets")];
        let tmp = dirs.task.join("tmp");
        if plan.root == Root::Host && tmp.is_dir() {
            own.push((&tmp, "/tmp"));
        }
        for (source, target) in own {
            let path = source.strip_prefix(&dirs.task).unwrap_or(source);
            let opened = rootfs::open_source(&dirs.task, path, Missing::Refused);
            show(opened, target, Access::ReadWrite)?;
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
        let shares_host = match plan.network {
            Network::Group => context.netns.is_none(),
            Network::Host => true,
            Network::Nothing => false,
        };
        let host = |path: &str| Some(PathBuf::from(path)).filter(|_| shares_host);
        let read = |path: Option<PathBuf>| path.and_then(|path| fs::read_to_string(path).ok());
        let hosts = read(context.etc.hosts.clone().or_else(|| host("/etc/hosts")));
        let resolv = context.etc.resolv_conf.clone().unwrap_or_else(|| "/etc/resolv.conf".into());
        let resolv = read(Some(resolv)).unwrap_or_default();
        for (name, text) in [
            ("hosts", etc::hosts(hosts.as_deref(), plan, hostname, context.etc.gateway)),
            ("resolv.conf", etc::resolv_conf(&resolv, &plan.dns)),
            ("hostname", format!("{hostname}\n")),
        ] {
            let path = files.join(name);
            let target = Path::new("/etc").join(name);
            if plan.root == Root::Host && !target.exists() {
                // The host's /etc is read-only: a file that is not there cannot be covered.
                continue;
            }
            if plan.root == Root::Image {
                // As the resolv.conf of an image that was made with systemd-resolved.
                rootfs::unlink_dangling(root, name)
                    .map_err(failed_to(format!("replace the image's /etc/{name}")))?;
            }
            fs::write(&path, text)
                .and_then(|()| rootfs::open_host_source(&path, Missing::Refused))
                .and_then(|fd| self.add(&fd, &target, Access::ReadWrite, Reach::Alone))
                .map_err(failed_to(format!("show {}", target.display())))?;
        }
        Ok(())
    }

    fn volumes(
        &mut self,
        plan: &ContainerPlan,
        context: &TaskContext,
        root: &Path,
    ) -> Result<(), String> {
        for mount in &context.mounts {
            let access = if mount.read_only { Access::ReadOnly } else { Access::ReadWrite };
            let reach = if mount.follows_host { Reach::Follows } else { Reach::Alone };
            rootfs::open_host_source(&mount.source, Missing::Refused)
                .and_then(|fd| self.add(&fd, &mount.target, access, reach))
                .map_err(failed_to(format!("mount {}", mount.source.display())))?;
        }
        for mount in &plan.mounts {
            if mount.target == Path::new("/dev") {
                // A privileged container has every device. Over the host's own directory the runtime would write there.
                if plan.is(Trait::Privileged) {
                    continue;
                }
                return Err(
                    "/dev is the container's own; give it devices with `devices`".to_owned()
                );
            }
            // A directory that is made cannot take the place of a file.
            let is_file = mount.missing == Missing::Made
                && rootfs::kind(root, &mount.target).is_some_and(|kind| kind.is_file());
            let missing = if is_file { Missing::Refused } else { mount.missing };
            let (opened, source) = match &mount.source {
                Source::Tmpfs { .. } => continue,
                Source::Host(path) => (rootfs::open_host_source(path, missing), path),
                Source::Task(path) => {
                    (rootfs::open_source(&context.dirs.task, path, missing), path)
                }
                Source::Shared(path) => {
                    (rootfs::open_source(&context.dirs.shared, path, missing), path)
                }
            };
            let is_of_logs =
                matches!(&mount.source, Source::Shared(path) if path.starts_with(LOGS));
            let is_read = mount.read_only || is_of_logs;
            let access = if is_read { Access::ReadOnly } else { Access::ReadWrite };
            opened
                .and_then(|fd| self.add(&fd, &mount.target, access, mount.reach))
                .map_err(failed_to(format!("mount {}", source.display())))
                .map_err(|why| {
                    let hint = "; write it with a `template`, or fetch it as an `artifact`";
                    if is_file { why + hint } else { why }
                })?;
            if mount.source == Source::Shared(PathBuf::new()) {
                let logs =
                    rootfs::open_source(&context.dirs.shared, Path::new(LOGS), Missing::Refused);
                logs.and_then(|fd| {
                    self.add(&fd, &mount.target.join(LOGS), Access::ReadOnly, Reach::Alone)
                })
                .map_err(failed_to("protect the logs"))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::quota;

    #[test]
    fn a_hard_limit_is_a_part_of_all_cores() {
        assert_eq!(quota(0.25, 4.0, 100_000), Some((100_000, 100_000)));
        assert_eq!(quota(0.001, 1.0, 100_000), Some((1000, 100_000)));
        assert_eq!(quota(0.0, 4.0, 100_000), None);
        assert_eq!(quota(f64::NAN, 4.0, 100_000), None);
    }
}
