//! Directories for an image's `VOLUME` paths.
//!
//! Each is filled from the image on the task's first start, and reused when the task restarts. The
//! client decides whether they outlive the allocation, and whether they follow a new image.

use std::fs;
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use stead_model::image_volume::dir_name;
use stead_sys::fs::open_in_root;
use stead_sys::remove_tree;
use stead_sys::tree::Entry;

use super::plan::{ImageVolumes, MountPropagation};
use super::rootfs;
use super::spec::Bind;
use crate::context::TaskContext;
use crate::error::failed_to;
use crate::image_origin::{self, Origin};
use crate::users::UserIds;

const MAX_VOLUMES: usize = 256;
/// Name of a directory that is being filled or removed.
const UNFINISHED: &str = "unfinished";
/// Filesystems of the runtime, which an image must not replace.
const RESERVED: [&str; 3] = ["/proc", "/sys", "/dev"];

/// Creates the missing directories and returns their bind mounts, parents first. `targets` are
/// those of the task's other mounts.
pub(super) fn prepare(
    volumes: &ImageVolumes,
    context: &TaskContext,
    targets: &[PathBuf],
    root: &Path,
    user: &UserIds,
) -> Result<Vec<Bind>, String> {
    if volumes.paths.len() > MAX_VOLUMES {
        return Err(format!(
            "the image declares {} volumes, but the limit is {MAX_VOLUMES}",
            volumes.paths.len()
        ));
    }
    let root_fd = rootfs::open_dir(root).map_err(failed_to("open the root filesystem"))?;
    let resolve = |path: &PathBuf| {
        rootfs::resolve_symlinks(root_fd.as_fd(), path)
            .map_err(failed_to(format!("resolve {} in the image", path.display())))
    };
    let declared = volumes.paths.iter().map(resolve).collect::<Result<_, _>>()?;
    let mut taken = targets.iter().map(resolve).collect::<Result<Vec<_>, _>>()?;
    taken.extend_from_slice(targets);
    let mut binds = Vec::new();
    for target in select(declared, &taken) {
        if rootfs::file_type(root, &target).is_some_and(|kind| !kind.is_dir()) {
            continue;
        }
        let source = volumes.dir.join(dir_name(&target));
        if volumes.follows_image {
            let layers = context.image.as_ref().map_or(&[][..], |image| &image.layers);
            follow_image(&volumes.dir, &root_fd, &target, Origin::new(layers, &target, &taken))
                .map_err(failed_to(format!("update the image's volume {}", target.display())))?;
        }
        if !source.is_dir() {
            create(&source, &root_fd, &target, user)
                .map_err(failed_to(format!("create the image's volume {}", target.display())))?;
        }
        binds.push(Bind { source, target, propagation: MountPropagation::Private });
    }
    Ok(binds)
}

/// Returns the paths that need a directory, parents first. Docker also creates one under a mount of
/// the job, which hides the job's data and sends new data to a directory that is later deleted.
fn select(mut declared: Vec<PathBuf>, taken: &[PathBuf]) -> Vec<PathBuf> {
    let taken = || taken.iter().map(PathBuf::as_path).chain(RESERVED.map(Path::new));
    declared.retain(|path| path.parent().is_some() && !taken().any(|top| path.starts_with(top)));
    declared.sort();
    declared.dedup();
    declared
}

/// If the image is a `new` one, records its files at `target`, and removes a directory that has only
/// those of the previous image.
fn follow_image(volume: &Path, root: &OwnedFd, target: &Path, mut new: Origin) -> io::Result<()> {
    let (volume, name) = (volume.canonicalize()?, dir_name(target));
    let (mut origins, dir) = (image_origin::load(&volume), volume.join(&name));
    let old = origins.remove(&name).unwrap_or_default();
    if dir.is_dir() && (&old.image, &old.mount_points) == (&new.image, &new.mount_points) {
        return Ok(());
    }
    match open_in_root(root, target, OFlag::O_PATH | OFlag::O_DIRECTORY, Mode::empty()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        opened => {
            let file = fs::File::from(opened?);
            new.read(&Entry { meta: file.metadata()?, file })?;
        }
    }
    let matches = |origin: &Origin| origin.matches(&dir, &mut |_| ());
    if !old.image.is_empty() && matches(&old) {
        remove_tree::remove(&volume.join(UNFINISHED))?;
        fs::rename(&dir, volume.join(UNFINISHED))?;
    } else {
        new.is_hidden =
            dir.is_dir() && (old.is_hidden || new.may_have_new_files(&old)) && !matches(&new);
    }
    origins.insert(name, new);
    image_origin::save(&volume, &origins)
}

/// Creates `dir` atomically, because later starts trust an existing directory.
fn create(dir: &Path, root: &OwnedFd, target: &Path, user: &UserIds) -> io::Result<()> {
    // The image's setuid files must stay out of reach of the host's users.
    let parent = dir.parent().ok_or(io::ErrorKind::InvalidInput)?;
    fs::DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
    let unfinished = parent.join(UNFINISHED);
    remove_tree::remove(&unfinished)?;
    match open_in_root(root, target, OFlag::O_PATH | OFlag::O_DIRECTORY, Mode::empty()) {
        Ok(content) => {
            let path = PathBuf::from(format!("/proc/self/fd/{}/.", content.as_raw_fd()));
            if stead_sys::tree::copy(&path, &unfinished)? > 0 {
                nix::unistd::syncfs(fs::File::open(&unfinished)?)?;
            }
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            fs::DirBuilder::new().mode(0o755).create(&unfinished)?;
            std::os::unix::fs::chown(&unfinished, Some(user.uid), Some(user.gid))?;
        }
        Err(error) => return Err(error),
    }
    fs::rename(unfinished, dir)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn mounts_of_the_job_and_the_runtime_take_precedence() {
        let declared = ["/", "/a/b", "/a", "/a", "/db/data", "/db", "/dbx", "/proc/self", "/dev"];
        let taken = ["/db", "/a/b/file"].map(PathBuf::from);
        let selected = select(declared.map(PathBuf::from).to_vec(), &taken);
        assert_eq!(selected, ["/a", "/a/b", "/dbx"].map(PathBuf::from));
    }

    proptest! {
        #[test]
        fn different_paths_get_different_names(one in "/[/+%25b]{0,4}", other in "/[/+%25b]{0,4}") {
            let names = [&one, &other].map(|path| dir_name(Path::new(path)));
            prop_assert_eq!(names[0] == names[1], one == other);
            prop_assert!(names[0].starts_with('+') && !names[0].contains('/'));
        }
    }
}
