//! Mounts and fills a named volume. Runs in the shim.
//!
//! A volume's own file system, such as an NFS export, is mounted in the shim's mount namespace. The
//! host never sees the mount, and it disappears with the task. Calls that a server can block are made
//! by a child process with a timeout.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::{ForkResult, fork};
use stead_sys::mount_table::fd_path;

use super::host_source;
use super::mount_options::MountOptions;
use super::named_volumes::NamedVolume;
use super::peers::share_tmpfs;
use super::plan::{ContainerPlan, MissingSourcePolicy};
use super::rootfs::{self, Access};
use super::volume_fill::fill;

const MOUNT_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout of the copy from the image to a mounted file system.
const FILL_TIMEOUT: Duration = Duration::from_mins(5);

/// Returns the volume's root and the task's access to it. `mount_point` is created if the volume has
/// a file system of its own. `root` is the container's root.
pub(super) fn open(
    volume: &NamedVolume,
    mount_point: &Path,
    root: &Path,
    plan: &ContainerPlan,
) -> Result<(OwnedFd, Access), String> {
    let compose = &plan.extras.compose;
    let subject = match volume.name.as_str() {
        "" => format!("volume at {}", volume.target.display()),
        name => format!("volume `{name}`"),
    };
    let lock = volume.dir.with_extension("lock");
    if !compose.is_project && !volume.subpath.as_os_str().is_empty() {
        return Err(format!("{subject}: only a Compose project can use `subpath`"));
    }
    // Tasks write the volume, so a symlink in the subpath must not lead out of it.
    let subpath = resolved_subpath(volume, root).unwrap_or_else(|| volume.subpath.clone());
    let open_part = |dir: &Path| rootfs::open_source(dir, &subpath, MissingSourcePolicy::Fail);
    let fill_from_image = |dir: &Path| match open_part(dir) {
        Ok(part) if fd_path(&part).is_dir() => fill(&fd_path(&part), root, &volume.target, &lock),
        // The error is reported below.
        Ok(_) | Err(_) => Ok(()),
    };
    let mut is_read_only = volume.read_only;
    let (own, own_path);
    let (dir, filled) = if let Some(options) = &volume.mount {
        let create = || with_timeout(MOUNT_TIMEOUT, || attach(plan, options, mount_point));
        let is_shared = compose.is_project && !volume.name.is_empty() && !options.reaches_host();
        fs::create_dir(mount_point)
            .and_then(
                |()| if is_shared { share_tmpfs(&lock, mount_point, create) } else { create() },
            )
            .map_err(|error| format!("{subject}: failed to mount {options}: {error}"))?;
        let is_writable = !options.arguments().0.contains(MsFlags::MS_RDONLY);
        is_read_only |= !is_writable;
        let fills = is_writable && !volume.no_copy;
        (mount_point, fills.then(|| with_timeout(FILL_TIMEOUT, || fill_from_image(mount_point))))
    } else {
        own = host_source::open(plan, &volume.dir, MissingSourcePolicy::Fail)
            .map_err(|error| format!("{subject}: {}: {error}", volume.dir.display()))?;
        own_path = fd_path(&own);
        (own_path.as_path(), (!volume.no_copy).then(|| fill_from_image(&own_path)))
    };
    filled.transpose().map_err(|error| {
        format!(
            "{subject}: failed to copy {} from the image: {error}; hint: to use the volume as it \
             is, set `no_copy = true` in `volume_options`",
            volume.target.display()
        )
    })?;
    let opened = if volume.subpath.as_os_str().is_empty() {
        rootfs::open_dir(dir).map_err(|error| format!("{subject}: {error}"))?
    } else {
        let (path, hint) = (volume.subpath.display(), "it must exist, and stay within the volume");
        open_part(dir)
            .map_err(|error| format!("{subject}: subpath {path}: {error}; hint: {hint}"))?
    };
    Ok((opened, if is_read_only { Access::ReadOnly } else { Access::ReadWrite }))
}

/// A `VOLUME` below a symlink such as `/var/run` is stored under its resolved path.
fn resolved_subpath(volume: &NamedVolume, root: &Path) -> Option<PathBuf> {
    if !volume.is_path_of_image() || volume.dir.join(&volume.subpath).exists() {
        return None;
    }
    let target = rootfs::resolve_symlinks(rootfs::open_dir(root).ok()?.as_fd(), &volume.target);
    Some(stead_model::image_volume::dir_name(&target.ok()?).into())
}

fn attach(plan: &ContainerPlan, options: &MountOptions, mount_point: &Path) -> io::Result<()> {
    let ((flags, data), none) = (options.arguments(), None::<&str>);
    let (device, kind) = (Path::new(&options.device), options.kind.as_str());
    let bound =
        options.is_bind().then(|| host_source::open(plan, device, MissingSourcePolicy::Fail));
    let bound = bound.transpose().map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => io::Error::other(format!("{error}; hint: check `device`")),
        _ => error,
    })?;
    let device = bound.as_ref().map_or_else(|| device.to_owned(), fd_path);
    let data = Some(data.as_str()).filter(|data| !data.is_empty());
    mount(Some(&device), mount_point, Some(kind), flags, data).map_err(|errno| {
        let hint = match errno {
            Errno::ENODEV => "; hint: the kernel lacks this file system type or its module",
            Errno::EINVAL | Errno::EPROTONOSUPPORT | Errno::EOPNOTSUPP => {
                "; hint: check the options in `o`; `dmesg` may name the cause"
            }
            Errno::EACCES | Errno::EPERM => "; hint: check the credentials or the server's exports",
            Errno::ENOENT => "; hint: check `device`",
            _ => "",
        };
        io::Error::other(format!("{}{hint}", io::Error::from(errno)))
    })?;
    // A new bind mount ignores the other flags.
    if options.is_bind() && !(flags - MsFlags::MS_BIND - MsFlags::MS_REC).is_empty() {
        mount(none, mount_point, none, flags | MsFlags::MS_REMOUNT, none)?;
    }
    Ok(())
}

/// Runs `work` in a child process, which shares the mount namespace and is killed after `timeout`
/// or when the agent exits. The caller must be single-threaded.
#[expect(unsafe_code, reason = "fork(2) and _exit(2) have no safe wrappers")]
fn with_timeout(timeout: Duration, work: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let (mut reader, mut writer) = io::pipe()?;
    // SAFETY: the shim has one thread, so the child can call any function.
    let ForkResult::Parent { child } = (unsafe { fork() })? else {
        let status = work().map_or_else(
            |error| {
                drop(writer.write_all(error.to_string().as_bytes()));
                1
            },
            |()| 0,
        );
        // SAFETY: ends the child without running the destructors of the parent's values.
        unsafe { libc::_exit(status) }
    };
    drop(writer);
    let limit = PollTimeout::try_from(timeout).unwrap_or(PollTimeout::MAX);
    // The standard output is a pipe to the agent. The next agent must not have to wait for this start.
    let agent = io::stdout();
    let mut fds = [
        PollFd::new(reader.as_fd(), PollFlags::POLLIN),
        PollFd::new(agent.as_fd(), PollFlags::empty()),
    ];
    let is_late = poll(&mut fds, limit)? == 0;
    if fds[0].any() != Some(true) {
        // The shim reaps its children after a failed start.
        kill(child, Signal::SIGKILL)?;
        let timed_out = format!("timed out after {} s", timeout.as_secs());
        return Err(io::Error::other(if is_late { &timed_out } else { "the agent has stopped" }));
    }
    let mut reason = String::new();
    reader.read_to_string(&mut reason)?;
    match waitpid(child, None)? {
        WaitStatus::Exited(_, 0) => Ok(()),
        WaitStatus::Exited(..) => Err(io::Error::other(reason)),
        _ => Err(io::Error::other("the process was killed")),
    }
}
