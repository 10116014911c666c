//! Assembles a container's root filesystem in the shim's private mount namespace.
//!
//! Paths that a task can write to are opened with openat2 beneath their base directory and mounted
//! from the descriptor. A symlink planted by a task therefore cannot redirect a mount.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, FromRawFd as _, OwnedFd};
use std::path::{Component, Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, open, readlinkat};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::Mode;
use nix::unistd::{UnlinkatFlags, unlinkat};
use stead_sys::fs::{Resolve, make_dirs, open_beneath, open_in_root, reopen_regular_file};
use stead_sys::mount_table::fd_path;

use super::plan::{MissingSourcePolicy, MountPropagation};

/// Enters a new mount namespace. Its mounts are invisible to the host and disappear with its last
/// process. Host mounts still propagate in.
pub(super) fn unshare_mounts() -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    let none = None::<&str>;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_SLAVE, none)?;
    Ok(())
}

/// Mounts `layers` (base layer first) as an overlay at `root`, with writes going to `upper` in
/// `writable`.
pub(super) fn overlay(
    layers: &[PathBuf],
    writable: &Path,
    is_kept: bool,
    root: &Path,
    flags: MsFlags,
) -> io::Result<()> {
    let opened = layers.iter().map(|layer| open_dir(layer)).collect::<io::Result<Vec<_>>>()?;
    if opened.is_empty() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the image has no layers"));
    }
    // Mount options must fit in one page. Descriptor paths are short and need no escaping.
    let name = |fd: &OwnedFd| format!("/proc/self/fd/{}", fd.as_raw_fd());
    let lower: Vec<String> = opened.iter().rev().map(name).collect();
    let (upper, work) = (open_dir(&writable.join("upper"))?, open_dir(&writable.join("work"))?);
    let options =
        format!("lowerdir={},upperdir={},workdir={}", lower.join(":"), name(&upper), name(&work))
            + stead_sys::user_namespace::overlay_options();
    // Only a kept layer must survive a crash, so skip syncing others. `volatile` needs Linux 5.10.
    let volatile = format!("{options},volatile");
    let attempt =
        |options: &str| mount(Some("overlay"), root, Some("overlay"), flags, Some(options));
    match attempt(if is_kept { &options } else { &volatile }) {
        Err(Errno::EINVAL) => attempt(&options)?,
        result => result?,
    }
    Ok(())
}

/// Mounts `layers` (base layer first) at the new directory `mount_point`.
pub(super) fn read_only_overlay(layers: &[PathBuf], mount_point: &Path) -> io::Result<()> {
    // An overlay without a writable layer needs two lower ones.
    let empty = mount_point.with_extension("empty");
    fs::create_dir(mount_point).and_then(|()| fs::create_dir(&empty))?;
    let layers = layers.iter().rev().chain([&empty]).map(|layer| open_dir(layer));
    let layers = layers.collect::<io::Result<Vec<_>>>()?;
    let names: Vec<String> = layers.iter().map(|fd| fd_path(fd).display().to_string()).collect();
    let options =
        format!("lowerdir={}{}", names.join(":"), stead_sys::user_namespace::overlay_options());
    let flags = MsFlags::MS_RDONLY | MsFlags::MS_NODEV;
    Ok(mount(Some("overlay"), mount_point, Some("overlay"), flags, Some(options.as_str()))?)
}

/// Checks that the kernel supports overlayfs, loading the module if necessary.
#[expect(unsafe_code, reason = "fsopen(2) has no safe wrapper")]
pub(super) fn probe_overlay() -> io::Result<()> {
    // SAFETY: reads a C string and returns a descriptor or -1.
    let fd = unsafe { libc::syscall(libc::SYS_fsopen, c"overlay".as_ptr(), libc::FSOPEN_CLOEXEC) };
    let fd = i32::try_from(fd).map_err(io::Error::other)?;
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor was just created and has no other owner.
    drop(unsafe { OwnedFd::from_raw_fd(fd) });
    Ok(())
}

pub(crate) fn open_dir(path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
    open(path, flags, Mode::empty()).map_err(|errno| {
        io::Error::new(io::Error::from(errno).kind(), format!("{}: {errno}", path.display()))
    })
}

/// Access mode of a bind mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    ReadWrite,
    ReadOnly,
}

/// Mounts a tmpfs on `dir` for the mount points of [`stage`], so that they cause no disk I/O and
/// disappear with the shim.
pub(super) fn mount_staging_tmpfs(dir: &Path) -> io::Result<()> {
    Ok(mount(Some("tmpfs"), dir, Some("tmpfs"), MsFlags::empty(), Some("mode=755,size=4k"))?)
}

/// Mounts the opened `source` at a staging path in the state directory, for libcontainer to bind
/// from.
pub(super) fn stage(
    source: &OwnedFd,
    mountpoint: &Path,
    access: Access,
    mount_propagation: MountPropagation,
) -> io::Result<()> {
    let is_dir = nix::sys::stat::fstat(source).map(|stat| {
        nix::sys::stat::SFlag::from_bits_truncate(stat.st_mode) & nix::sys::stat::SFlag::S_IFMT
            == nix::sys::stat::SFlag::S_IFDIR
    })?;
    if is_dir {
        fs::create_dir_all(mountpoint)?;
    } else {
        File::create(mountpoint)?;
    }
    attach(&detached_bind(source, access, mount_propagation)?, mountpoint)
}

/// Returns a recursive bind mount of `source` that is not attached anywhere yet.
pub(super) fn detached_bind(
    source: &OwnedFd,
    access: Access,
    mount_propagation: MountPropagation,
) -> io::Result<OwnedFd> {
    let tree = clone_tree(source.as_fd())?;
    let read_only = if access == Access::ReadOnly { libc::MOUNT_ATTR_RDONLY } else { 0 };
    // The clone inherits slave propagation from this namespace unless it is made private.
    let propagation =
        if mount_propagation == MountPropagation::Private { libc::MS_PRIVATE } else { 0 };
    set_attributes(&tree, read_only, propagation)?;
    Ok(tree)
}

/// Returns a detached, private and read-only copy of one mount, without the mounts under it.
pub(super) fn read_only_copy(mount: &OwnedFd) -> io::Result<OwnedFd> {
    let copy = open_tree(mount.as_fd(), 0)?;
    set_attributes(&copy, libc::MOUNT_ATTR_RDONLY, libc::MS_PRIVATE)?;
    Ok(copy)
}

/// Opens a mount source beneath `base`, a directory that tasks can write to.
pub(super) fn open_source(
    base: &Path,
    path: &Path,
    missing: MissingSourcePolicy,
) -> io::Result<OwnedFd> {
    let base = open_dir(base)?;
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    let flags = OFlag::O_PATH;
    match open_beneath(&base, path, flags, Mode::empty()) {
        Err(error)
            if missing == MissingSourcePolicy::Create
                && error.kind() == io::ErrorKind::NotFound =>
        {
            make_dirs(base.as_fd(), path, Resolve::Beneath)?;
            open_beneath(&base, path, flags, Mode::empty())
        }
        opened => opened,
    }
}

/// Opens a mount source that no task can replace.
pub(super) fn open_trusted(path: &Path) -> io::Result<OwnedFd> {
    Ok(open(path, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty())?)
}

/// Reads up to 4 MiB of a file such as `/etc/passwd` from an untrusted root. Returns an empty
/// string if it is missing.
pub(crate) fn read_in_root(root: &Path, path: &str) -> io::Result<String> {
    const LIMIT: u64 = 4 << 20;
    let found = match open_in_root(open_dir(root)?, Path::new(path), OFlag::O_PATH, Mode::empty()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(String::new()),
        found => found?,
    };
    let file = File::from(reopen_regular_file(found, OFlag::O_RDONLY)?);
    let mut bytes = Vec::new();
    file.take(LIMIT).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the file type of `path` inside `root`, if it exists.
pub(super) fn file_type(root: &Path, path: &Path) -> Option<fs::FileType> {
    let opened = open_in_root(open_dir(root).ok()?, path, OFlag::O_PATH, Mode::empty()).ok()?;
    Some(File::from(opened).metadata().ok()?.file_type())
}

/// Removes `/etc/<name>` from the root if it is a dangling symlink, which cannot be a mount point.
pub(super) fn unlink_dangling(root: &Path, name: &str) -> io::Result<()> {
    let etc = Path::new("etc");
    if file_type(root, &etc.join(name)).is_some() {
        return Ok(());
    }
    let opened = open_in_root(open_dir(root)?, etc, OFlag::O_PATH, Mode::empty());
    match opened.and_then(|etc| Ok(unlinkat(&etc, name, UnlinkatFlags::NoRemoveDir)?)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Type of a mount point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MountpointKind {
    Directory,
    File,
}

/// Creates the missing destination of a symlink on the path to `target`. Does nothing if the path
/// has no symlink. As in Docker, this lets `/etc/localtime` be mounted into an image without time
/// zone data.
pub(super) fn create_symlink_target(
    root: &Path,
    target: &Path,
    target_kind: MountpointKind,
) -> io::Result<()> {
    let root = open_dir(root)?;
    let end = resolve_symlinks(root.as_fd(), target)?;
    if end == target {
        return Ok(());
    }
    match target_kind {
        MountpointKind::Directory => make_dirs(root.as_fd(), &end, Resolve::InRoot)?,
        MountpointKind::File => {
            make_dirs(root.as_fd(), end.parent().unwrap_or(&end), Resolve::InRoot)?;
            let flags = OFlag::O_CREAT | OFlag::O_EXCL;
            open_in_root(&root, &end, flags, Mode::from_bits_truncate(0o644))?;
        }
    }
    // Verify the result: the kernel cannot resolve `..` through a missing directory.
    open_in_root(&root, target, OFlag::O_PATH, Mode::empty()).map(drop)
}

/// Resolves the symlinks in `path` as if `root` were `/`. The result need not exist.
pub(crate) fn resolve_symlinks(root: BorrowedFd<'_>, path: &Path) -> io::Result<PathBuf> {
    /// The kernel's `MAXSYMLINKS`.
    const MAX_SYMLINKS: usize = 40;
    /// The kernel's `PATH_MAX`.
    const MAX_PATH_BYTES: usize = 4096;
    let (mut resolved, mut remaining, mut links) = (PathBuf::from("/"), path.to_owned(), 0);
    loop {
        let mut parts = remaining.components();
        let Some(part) = parts.next() else { return Ok(resolved) };
        let mut rest = parts.as_path().to_owned();
        if part == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(part);
            let found =
                open_in_root(root, &resolved, OFlag::O_PATH | OFlag::O_NOFOLLOW, Mode::empty());
            if let Some(link) = found.ok().and_then(|found| readlinkat(found, "").ok()) {
                resolved.pop();
                rest = Path::new(&link).join(rest);
                links += 1;
            }
        }
        if links > MAX_SYMLINKS {
            return Err(Errno::ELOOP.into());
        }
        if resolved.as_os_str().len() + rest.as_os_str().len() > MAX_PATH_BYTES {
            return Err(Errno::ENAMETOOLONG.into());
        }
        remaining = rest;
    }
}

/// Creates `/.dockerenv`, by which programs detect that they run in a container.
pub(super) fn create_marker_file(root: &Path) -> io::Result<()> {
    let (flags, mode) = (OFlag::O_CREAT | OFlag::O_EXCL, Mode::from_bits_truncate(0o755));
    match open_in_root(open_dir(root)?, Path::new(".dockerenv"), flags, mode) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

pub(super) fn clone_tree(source: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    open_tree(source, libc::AT_RECURSIVE)
}

#[expect(unsafe_code, reason = "open_tree(2) has no safe wrapper")]
pub(crate) fn open_tree(source: BorrowedFd<'_>, at_flags: libc::c_int) -> io::Result<OwnedFd> {
    let at = (libc::AT_EMPTY_PATH | at_flags).cast_unsigned();
    let flags = libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC | at;
    // SAFETY: reads a C string and returns a descriptor or -1.
    let fd = unsafe { libc::syscall(libc::SYS_open_tree, source.as_raw_fd(), c"".as_ptr(), flags) };
    let fd = i32::try_from(fd).map_err(io::Error::other)?;
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor was just created and has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Sets mount attributes recursively.
pub(super) fn set_attributes(tree: &OwnedFd, attr_set: u64, propagation: u64) -> io::Result<()> {
    mount_setattr(tree, libc::mount_attr { attr_set, attr_clr: 0, propagation, userns_fd: 0 })
}

#[expect(unsafe_code, reason = "mount_setattr(2) has no safe wrapper")]
pub(crate) fn mount_setattr(tree: &OwnedFd, attributes: libc::mount_attr) -> io::Result<()> {
    // SAFETY: reads a C string and a struct of the given size.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            tree.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_EMPTY_PATH | libc::AT_RECURSIVE,
            &raw const attributes,
            size_of::<libc::mount_attr>(),
        )
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

pub(super) fn attach(tree: &OwnedFd, mountpoint: &Path) -> io::Result<()> {
    let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    attach_on(tree, open(mountpoint, flags, Mode::empty())?.as_fd())
}

#[expect(unsafe_code, reason = "move_mount(2) has no safe wrapper")]
pub(super) fn attach_on(tree: &OwnedFd, mountpoint: BorrowedFd<'_>) -> io::Result<()> {
    // SAFETY: reads two C strings.
    let result = unsafe {
        libc::syscall(
            libc::SYS_move_mount,
            tree.as_raw_fd(),
            c"".as_ptr(),
            mountpoint.as_raw_fd(),
            c"".as_ptr(),
            libc::MOVE_MOUNT_F_EMPTY_PATH | libc::MOVE_MOUNT_T_EMPTY_PATH,
        )
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
