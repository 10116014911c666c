//! Idmaps a container's layers and staged binds.
//!
//! Linux can idmap a tmpfs only since 6.3. The task's own ones, `secrets` and those with options,
//! hold nothing that lasts, so on every kernel their files get the host IDs instead.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::fcntl::AtFlags;
use nix::mount::MsFlags;
use nix::sys::statvfs::{FsFlags, fstatvfs};
use nix::unistd::fchownat;
use stead_model::user_namespace::ID_COUNT;
use stead_sys::tree::Entry;

use super::{Namespace, as_file_owner, obstacles};
use crate::TaskContext;
use crate::container::plan::{ContainerPlan, MissingSourcePolicy};
use crate::container::spec::Bind;
use crate::container::{extra_mounts, rootfs, setup};
use crate::error::failed_to;
use crate::user_namespace::{first_id_of, host_id, idmap};
use crate::users::UserIds;

/// A container whose binds are staged, and whose root is not mounted yet.
pub(in crate::container) struct Staged<'a> {
    pub plan: &'a ContainerPlan,
    pub context: &'a TaskContext,
    pub identity: &'a UserIds,
    /// The staging tmpfs.
    pub dir: &'a Path,
    /// Mount point of the root.
    pub root: &'a Path,
    pub root_flags: MsFlags,
    pub binds: Vec<&'a mut Bind>,
}

/// Mounts the container's files read-only in `dir`, with the owners that they have on disk. Volumes
/// are filled from this mount, and only then is it known whether they can all be idmapped.
pub(in crate::container) fn mount_preview(
    context: &TaskContext,
    dir: &Path,
) -> Result<PathBuf, String> {
    let mut layers = context.image.as_ref().ok_or("no image was prepared")?.layers.clone();
    layers.push(setup::writable_layer(&context.dirs.state)?.join("upper"));
    let preview = dir.join("preview");
    rootfs::read_only_overlay(&layers, &preview).map_err(failed_to("mount the image"))?;
    Ok(preview)
}

impl Staged<'_> {
    /// Returns the mount points of the task's own tmpfs mounts.
    fn memory(&self) -> Vec<PathBuf> {
        let (dirs, count) = (&self.context.dirs, self.plan.extras.tmpfs.len());
        let extra = (0..count).map(|number| extra_mounts::tmpfs_dir(&dirs.state, number));
        let is_mounted = device(&dirs.secrets) != device(&dirs.task);
        extra.chain(is_mounted.then(|| dirs.secrets.clone())).collect()
    }

    /// Returns a detached, idmapped copy of each bind that needs one.
    pub(super) fn map_binds(&self, namespace: &Namespace) -> Result<Vec<Option<OwnedFd>>, String> {
        let memory: Vec<u64> = self.memory().iter().filter_map(|dir| device(dir)).collect();
        let task =
            fs::metadata(&self.context.dirs.task).map_err(failed_to("open the task directory"))?;
        let has_peer = self.plan.extras.compose.ipc_peer.is_some();
        let map = |bind: &Bind| -> io::Result<Option<OwnedFd>> {
            let source = File::from(rootfs::open_trusted(&bind.source)?);
            let meta = source.metadata()?;
            if memory.contains(&meta.dev()) || (has_peer && bind.target == Path::new("/dev/shm")) {
                return Ok(None);
            }
            let owner = meta.uid().max(meta.gid());
            if owner >= ID_COUNT {
                return Err(io::Error::other(format!(
                    "its owner's {}",
                    obstacles::too_high(owner)
                )));
            }
            // The only mount in the task directory is `secrets`, which `replace_binds` adds again.
            let depth = if is_same(&meta, &task) { 0 } else { libc::AT_RECURSIVE };
            let tree = rootfs::open_tree(source.as_fd(), depth)?;
            match idmap(&tree, &namespace.file) {
                Err(_) if is_public(&source, &meta) => Ok(None),
                mapped => mapped.map(|()| Some(tree)),
            }
        };
        let mut trees = Vec::new();
        for bind in &self.binds {
            let target = bind.target.display();
            trees.push(map(bind).map_err(|error| format!("the mount at {target}: {error}"))?);
        }
        Ok(trees)
    }

    /// Makes the results of [`Self::map_binds`] the sources of the binds.
    pub(super) fn replace_binds(&mut self, trees: Vec<Option<OwnedFd>>) -> io::Result<()> {
        let task = fs::metadata(&self.context.dirs.task)?;
        let has_secrets = self.memory().contains(&self.context.dirs.secrets);
        for (index, (bind, tree)) in self.binds.iter_mut().zip(trees).enumerate() {
            let Some(tree) = tree else { continue };
            let (meta, point) =
                (fs::metadata(&bind.source)?, self.dir.join(format!("mapped-{index}")));
            if meta.is_dir() {
                fs::create_dir(&point)?;
            } else {
                File::create(&point)?;
            }
            rootfs::attach(&tree, &point)?;
            if has_secrets && is_same(&meta, &task) {
                let name = Path::new("secrets");
                let secrets = rootfs::open_source(&bind.source, name, MissingSourcePolicy::Fail)?;
                rootfs::attach(&rootfs::clone_tree(secrets.as_fd())?, &point.join(name))?;
            }
            bind.source = point;
        }
        Ok(())
    }

    /// Mounts an overlay of idmapped layers. Before Linux 6.15, a layer must be an attached mount.
    pub(super) fn mount_root(&self, namespace: &Namespace) -> Result<(), String> {
        let map = |(index, dir): (usize, &PathBuf)| -> io::Result<PathBuf> {
            let tree = rootfs::open_tree(rootfs::open_dir(dir)?.as_fd(), 0)?;
            idmap(&tree, &namespace.file)?;
            let point = self.dir.join(format!("layer-{index}"));
            fs::create_dir(&point)?;
            rootfs::attach(&tree, &point).map(|()| point)
        };
        let image = self.context.image.as_ref().ok_or("no image was prepared")?;
        let layer = setup::writable_layer(&self.context.dirs.state)?;
        let mapped = std::iter::once(&layer).chain(&image.layers).enumerate().map(map);
        let mut lower = mapped
            .collect::<io::Result<Vec<_>>>()
            .map_err(|error| format!("the image: {error}"))?;
        let (writable, is_kept) = (lower.remove(0), layer != self.context.dirs.state);
        as_file_owner(Some(namespace), || {
            rootfs::overlay(&lower, &writable, is_kept, self.root, self.root_flags)
                .map_err(failed_to("mount the idmapped image"))
        })
    }

    /// Moves the owners in the task's tmpfs mounts to the range from `first_id`, from whichever
    /// range an earlier start gave them.
    pub(super) fn shift_memory(&self, first_id: u32) -> io::Result<()> {
        let shift = |id: u32| host_id(first_id, id - first_id_of(id).unwrap_or(0));
        for dir in self.memory() {
            // The data directory can be behind a symlink.
            let (parent, name) =
                dir.parent().zip(dir.file_name()).ok_or(io::ErrorKind::NotFound)?;
            Entry::root(&parent.canonicalize()?.join(name))?.walk(&mut |_, entry| {
                let (uid, gid) = (shift(entry.meta.uid()).into(), shift(entry.meta.gid()).into());
                fchownat(&entry.file, "", Some(uid), Some(gid), AtFlags::AT_EMPTY_PATH)?;
                // A change of owner clears the set-ID bits.
                if entry.meta.is_file() && entry.meta.mode() & 0o6000 != 0 {
                    fs::set_permissions(entry.path(), entry.meta.permissions())?;
                }
                Ok(())
            })?;
        }
        Ok(())
    }
}

fn device(path: &Path) -> Option<u64> {
    Some(fs::symlink_metadata(path).ok()?.dev())
}

fn is_same(one: &Metadata, other: &Metadata) -> bool {
    (one.dev(), one.ino()) == (other.dev(), other.ino())
}

/// Whether a mounted file, device or socket gives every user the access that its owner has.
fn is_public(source: &File, meta: &Metadata) -> bool {
    let is_read_only =
        meta.is_file() && fstatvfs(source).is_ok_and(|it| it.flags().contains(FsFlags::ST_RDONLY));
    let needed = (if is_read_only { 0o4 } else { 0o6 }) | ((meta.mode() >> 6) & 0o1);
    !meta.is_dir() && meta.mode() & needed == needed
}
