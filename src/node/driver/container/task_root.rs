//! Builds the root of an `exec` or `java` task. Runs in the shim.
//!
//! ```text
//! the task's files below those directories   binds, such as a template at `etc/app.conf`
//! mount points that the host lacks           a read-only overlay on the nearest directory
//! the host's directories, or `chroot_env`    read-only binds
//! the task directory                         writable
//! ```
//!
//! The task directory is not a layer of an overlay. The task would miss the files that the agent
//! replaces, and its directories would override the permissions of the host's.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::fcntl::AtFlags;
use nix::unistd::fchownat;
use stead_sys::mount_table::{fd_path, open_without_symlinks, points_under};
use stead_sys::tree::{Entry, Found, Shape, copy_attributes};

use super::chroot::host_dirs;
use super::plan::{ContainerPlan, MountPropagation};
use super::rootfs::{self, Access};
use crate::context::TaskContext;
use crate::error::failed_to;
use crate::users::UserIds;

/// Files that the driver generates for every task.
const GENERATED_FILES: [&str; 3] = ["/etc/hostname", "/etc/hosts", "/etc/resolv.conf"];
/// Maximum number of a task's files and directories that are mounted into those of the host.
const MAX_OWN_FILES: usize = 4096;

/// Files by their path in the task.
type Files = BTreeMap<PathBuf, Shape>;

/// Mounts the root. Returns the paths at which the caller must mount the files of the task
/// directory. `staging` is a tmpfs that only root can access.
pub(super) fn mount(
    plan: &ContainerPlan,
    context: &TaskContext,
    user: &UserIds,
    root: &Path,
    staging: &Path,
) -> Result<Vec<PathBuf>, String> {
    let root = &root.canonicalize().map_err(failed_to("open the root filesystem"))?;
    let top =
        bind_task_dir(&context.dirs.task, root).map_err(failed_to("mount the task directory"))?;
    // The client creates it, but an earlier run may have removed it.
    drop(top.create("tmp".as_ref(), &Shape::Directory));
    give_to(&top, user);
    let secrets = context.dirs.task.canonicalize().and_then(|it| Entry::root(&it.join("secrets")));
    give_to(&secrets.map_err(failed_to("open /secrets"))?, user);

    let (dirs, mut own) = (host_dirs(plan), Files::new());
    for (target, source) in &dirs {
        bind_host(&top, source, target, plan.chroot_env.is_empty(), &mut own)
            .map_err(failed_to(format!("mount {} of the host", source.display())))?;
    }
    let is_of_host = |path: &Path| dirs.keys().any(|dir| path.starts_with(dir));
    for path in GENERATED_FILES.map(Path::new).into_iter().filter(|path| !is_of_host(path)) {
        mount_point(&top, path, &Shape::File)
            .map_err(failed_to(format!("create {}", path.display())))?;
    }
    let volumes = context.mounts.iter().filter(|it| is_of_host(&it.target));
    let volumes = volumes.map(|it| (it.target.clone(), shape_of(&it.source)));
    add_to_host_dirs(&top, root, own.clone().into_iter().chain(volumes), staging)
        .map_err(failed_to("create mount points in the host's directories"))?;
    super::agent_files::hide(plan, root)?;
    own.retain(|_, shape| matches!(shape, Shape::Directory | Shape::File));
    Ok(own.into_keys().collect())
}

pub(super) fn relative(path: &Path) -> &Path {
    path.strip_prefix("/").unwrap_or(path)
}

fn shape_of(source: &Path) -> Shape {
    if source.is_dir() { Shape::Directory } else { Shape::File }
}

fn bind_task_dir(dir: &Path, root: &Path) -> io::Result<Entry> {
    let tree = rootfs::open_tree(rootfs::open_dir(dir)?.as_fd(), 0)?;
    rootfs::set_attributes(
        &tree,
        libc::MOUNT_ATTR_NOSUID | libc::MOUNT_ATTR_NODEV,
        libc::MS_PRIVATE,
    )?;
    rootfs::attach(&tree, root)?;
    Entry::root(root)
}

/// Gives the files that the agent has created below `dir` to `user`. Nomad grants `CAP_DAC_OVERRIDE`
/// instead, with which the task could also read all of the host's `/etc`.
fn give_to(dir: &Entry, user: &UserIds) {
    let give = &mut |path: &Path, Entry { file, meta }: &Entry| {
        if meta.uid() == 0 && path.file_name().is_some() && (meta.is_dir() || meta.nlink() == 1) {
            let gid = (meta.gid() == 0).then(|| user.gid.into());
            fchownat(file, "", Some(user.uid.into()), gid, AtFlags::AT_EMPTY_PATH)
                .unwrap_or_default();
        }
        Ok(())
    };
    if user.uid != 0 {
        // A tree that an earlier run has nested too deeply must not prevent the start.
        drop(dir.walk(give));
    }
}

/// Opens or creates `path` in the task directory. A symlink on the way is replaced, because it could
/// move a directory of the host away from the paths at which the agent's files are hidden.
fn mount_point(top: &Entry, path: &Path, shape: &Shape) -> io::Result<Entry> {
    let Some((parent, name)) = path.parent().zip(path.file_name()) else {
        return top.open(Path::new(""));
    };
    let dir = mount_point(top, parent, &Shape::Directory)?;
    if dir.open(Path::new(name)).is_ok_and(|it| it.meta.is_symlink()) {
        dir.remove(name)?;
    }
    if matches!(dir.find(name)?, Found::Missing) {
        match shape {
            Shape::Directory => fs::create_dir(dir.path().join(name))?,
            _ => dir.create(name, shape)?,
        }
    }
    let found = dir.open(Path::new(name))?;
    if found.shape()? != *shape {
        return Err(io::Error::other(format!(
            "`{}` in the task directory is in the way; hint: give its template or artifact another \
             destination",
            relative(path).display()
        )));
    }
    Ok(found)
}

/// Mounts `source` at `target`, and adds the files that this hides to `own`. As in Nomad, a missing
/// source is skipped. With `copies_links`, a symlink such as `/bin` stays one unless the task has
/// files there.
fn bind_host(
    top: &Entry,
    source: &Path,
    target: &Path,
    copies_links: bool,
    own: &mut Files,
) -> io::Result<()> {
    let opened = match rootfs::open_trusted(source) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        opened => opened?,
    };
    let has_dir = top.open(relative(target)).is_ok_and(|it| it.meta.is_dir());
    if let Some(link) = fs::read_link(source).ok().filter(|_| copies_links && !has_dir) {
        return mount_point(top, target, &Shape::Symlink(link)).map(drop);
    }
    let point = mount_point(top, target, &shape_of(source))?;
    if has_dir {
        find_own(&point, source, target, own)?;
    }
    let tree = rootfs::detached_bind(&opened, Access::ReadOnly, MountPropagation::Private)?;
    rootfs::attach_on(&tree, point.file.as_fd())
}

/// Adds the entries of `dir` to `own`, and descends into the directories that `on_host` has too.
fn find_own(dir: &Entry, on_host: &Path, target: &Path, own: &mut Files) -> io::Result<()> {
    for name in dir.names()? {
        let (entry, on_host) = (dir.open(Path::new(&name))?, on_host.join(&name));
        if entry.meta.is_dir() && on_host.is_dir() {
            find_own(&entry, &on_host, &target.join(name), own)?;
        } else if own.len() < MAX_OWN_FILES {
            own.insert(target.join(name), entry.shape()?);
        } else {
            return Err(io::Error::other(format!(
                "the task adds more than {MAX_OWN_FILES} files to it; hint: put them into `local/`"
            )));
        }
    }
    Ok(())
}

/// Makes those of `files` appear that the host's read-only directories lack.
fn add_to_host_dirs(
    top: &Entry,
    root: &Path,
    files: impl Iterator<Item = (PathBuf, Shape)>,
    staging: &Path,
) -> io::Result<()> {
    let mut by_dir: BTreeMap<PathBuf, Files> = BTreeMap::new();
    for (path, shape) in files.filter(|(path, _)| rootfs::file_type(root, path).is_none()) {
        let path = rootfs::resolve_symlinks(top.file.as_fd(), &path)?;
        let dir = path.ancestors().find(|dir| rootfs::file_type(root, dir).is_some());
        // In the task directory, the runtime can create the mount point.
        if let Some(dir) = dir.filter(|dir| top.open(relative(dir)).is_err()) {
            let rest = path.strip_prefix(dir).map_err(io::Error::other)?;
            by_dir.entry(root.join(relative(dir))).or_default().insert(rest.to_owned(), shape);
        }
    }
    // All overlays are created before the first is attached, because the kernel limits their nesting.
    let mut overlays = Vec::new();
    for (index, (dir, files)) in by_dir.into_iter().enumerate() {
        let [added, merged] = ["added", "merged"].map(|it| staging.join(format!("{it}-{index}")));
        fs::create_dir(&added)?;
        let (layer, lower) = (Entry::root(&added.canonicalize()?)?, open_without_symlinks(&dir)?);
        for (path, shape) in files.iter().filter(|(_, it)| !matches!(it, Shape::Special { .. })) {
            mount_point(&layer, path, shape)?;
        }
        copy_attributes(&fd_path(&lower).join("."), &added)?;
        rootfs::read_only_overlay(&[fd_path(&lower), added], &merged)?;
        overlays.push((dir.clone(), rootfs::clone_tree(rootfs::open_dir(&merged)?.as_fd())?));
        // An overlay lacks the mounts below its layers. One that cannot be opened is hidden anyway.
        for point in points_under(&dir)?.into_iter().rev().filter(|point| *point != dir) {
            if let Ok(mount) = open_without_symlinks(&point) {
                overlays.push((point, rootfs::clone_tree(mount.as_fd())?));
            }
        }
    }
    for (dir, tree) in overlays {
        rootfs::attach_on(&tree, open_without_symlinks(&dir)?.as_fd())?;
    }
    Ok(())
}
