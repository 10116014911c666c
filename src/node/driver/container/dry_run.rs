//! Looks up a container's devices, mount sources, user and program without mounting its root.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use stead_sys::user_namespace::overlay_opaque_xattr;

use super::plan::{ContainerPlan, MissingSourcePolicy, Root, Source};
use super::task_root::relative;
use super::{chroot, devices, exec_options, rootfs, setup, spec};
use crate::TaskContext;
use crate::dry_run::AbsentFile;
use crate::shim::spawn::{DEFAULT_PATH, is_executable};

/// Maximum number of path components in a lookup, including those of symlinks.
const MAX_COMPONENTS: usize = 256;

pub(crate) fn examine(
    plan: &ContainerPlan,
    context: &TaskContext,
) -> Result<Vec<AbsentFile>, String> {
    setup::fit_to_host(plan, context)?;
    devices::planned(plan, context)?;
    let required = plan.mounts.iter().filter(|it| it.missing == MissingSourcePolicy::Fail);
    let required = required.filter_map(|it| Some((on_host(&it.source, context)?, &it.target)));
    let volumes = context.mounts.iter().map(|it| (it.source.clone(), &it.target));
    let mut absent = Vec::new();
    for (source, target) in required.chain(volumes).filter(|(source, _)| !source.exists()) {
        let error = format!("the source of the mount at `{}` does not exist", target.display());
        absent.push(AbsentFile { candidates: vec![source], is_program: false, error });
    }
    let layers = match (plan.root, &context.image) {
        (Root::Host, _) => vec![PathBuf::from("/")],
        (Root::Image, Some(image)) => image.layers.iter().rev().cloned().collect(),
        (Root::Image, None) => return Ok(absent),
    };
    let read = |path: &str| {
        let file = find(&layers, Path::new(path))?;
        rootfs::read_in_root(file.parent()?, file.file_name()?.to_str()?).ok()
    };
    let [passwd, group] = ["/etc/passwd", "/etc/group"].map(|path| read(path).unwrap_or_default());
    exec_options::identity_in(&passwd, &group, plan, setup::requested_user(plan, context))?;
    absent.extend(program(plan, context, &layers)?);
    Ok(absent)
}

/// Describes the writable volumes of an `exec` or `java` task that its user cannot write.
pub(crate) fn unwritable_volumes(plan: &ContainerPlan, context: &TaskContext) -> Vec<String> {
    let user = (plan.root == Root::Host).then(|| setup::identity(plan, context, Path::new("/")));
    let Some(user) = user.and_then(Result::ok).filter(|user| user.uid != 0) else {
        return Vec::new();
    };
    let is_denied = |meta: fs::Metadata| {
        let is_member = meta.gid() == user.gid || user.groups.contains(&meta.gid());
        meta.uid() != user.uid && meta.mode() & (if is_member { 0o020 } else { 0o002 }) == 0
    };
    let writable = context.mounts.iter().filter(|it| !it.read_only);
    let denied = writable.filter(|it| it.source.metadata().is_ok_and(is_denied));
    let describe = |mount: &crate::Mount| {
        format!(
            "unlike in Nomad, file permissions apply to the task's user, who cannot write `{}`; hint: \
         give `{}` to user {}, or set `read_only = true`",
            mount.target.display(),
            mount.source.display(),
            user.uid
        )
    };
    denied.map(describe).collect()
}

fn on_host(source: &Source, context: &TaskContext) -> Option<PathBuf> {
    match source {
        Source::Host(path) => Some(path.clone()),
        Source::Task(path) => Some(context.dirs.task.join(path)),
        Source::Shared(path) => Some(context.dirs.shared.join(path)),
        Source::Tmpfs { .. } => None,
    }
}

/// Returns the task's program if it does not exist.
fn program(
    plan: &ContainerPlan,
    context: &TaskContext,
    layers: &[PathBuf],
) -> Result<Option<AbsentFile>, String> {
    let image = context.image.as_ref();
    let name = spec::command_line(plan, image)?.into_iter().next().unwrap_or_default();
    let of_image = || image?.env.iter().find_map(|entry| entry.strip_prefix("PATH="));
    let search = context.env.get("PATH").map(String::as_str).or_else(of_image);
    let search = if name.contains('/') { "" } else { search.unwrap_or(DEFAULT_PATH) };
    let (work_dir, mut candidates) = (spec::work_dir(plan, image), Vec::new());
    for path in search.split(':').map(|dir| Path::new(&work_dir).join(dir).join(&name)) {
        let is_visible = plan.root == Root::Image
            || (plan.chroot_env.is_empty()
                && chroot::HOST_DIRS.iter().any(|dir| path.starts_with(dir)));
        let in_root = || find(layers, &path).filter(|_| is_visible);
        candidates.extend(mounted(plan, context, &path).or_else(in_root));
        candidates
            .extend((plan.root == Root::Host).then(|| context.dirs.task.join(relative(&path))));
    }
    if plan.root == Root::Host {
        candidates.extend(
            chroot::PROGRAM_DIRS
                .map(|dir| context.dirs.task.join(dir).join(relative(Path::new(&name)))),
        );
    }
    let error = format!("the {} has no executable `{name}`", plan.root.noun());
    let exists = candidates.iter().any(|path| is_executable(path));
    Ok((!exists).then_some(AbsentFile { candidates, is_program: true, error }))
}

/// Returns the host path behind `path`, if that is in a mount.
pub(super) fn mounted(plan: &ContainerPlan, context: &TaskContext, path: &Path) -> Option<PathBuf> {
    let dirs = &context.dirs;
    let own = [("/alloc", &dirs.shared), ("/local", &dirs.local), ("/secrets", &dirs.secrets)];
    let mut all: Vec<(&Path, PathBuf)> =
        own.map(|(target, source)| (Path::new(target), source.clone())).into();
    all.extend(plan.chroot_env.iter().map(|(target, source)| (target.as_path(), source.clone())));
    all.extend(context.mounts.iter().map(|it| (it.target.as_path(), it.source.clone())));
    all.extend(
        plan.mounts
            .iter()
            .filter_map(|it| Some((it.target.as_path(), on_host(&it.source, context)?))),
    );
    all.retain(|(target, _)| path.starts_with(target));
    let (target, mut source) =
        all.into_iter().max_by_key(|(target, _)| target.as_os_str().len())?;
    source.extend(path.strip_prefix(target).ok()?);
    Some(source)
}

/// Returns the regular file that an overlay of `layers`, the top one first, has at `path`.
fn find(layers: &[PathBuf], path: &Path) -> Option<PathBuf> {
    // For each directory on the way, the directories of the layers that it merges.
    let (mut parents, mut rest) = (vec![layers.to_vec()], path.to_owned());
    for _ in 0..MAX_COMPONENTS {
        let mut parts = rest.components();
        let (part, mut next) = (parts.next()?, parts.as_path().to_owned());
        match part {
            Component::RootDir => parents.truncate(1),
            Component::ParentDir => parents.truncate((parents.len() - 1).max(1)),
            Component::CurDir | Component::Prefix(_) => {}
            Component::Normal(name) => {
                let paths = parents.last()?.iter().map(|dir| dir.join(name));
                let entries: Vec<_> =
                    paths.filter_map(|it| Some((it.symlink_metadata().ok()?, it))).collect();
                let (kind, top) = entries.first()?;
                if kind.is_symlink() {
                    next = fs::read_link(top).ok()?.join(next);
                } else if kind.is_dir() {
                    parents.push(merged(entries));
                } else {
                    return (kind.is_file() && next.as_os_str().is_empty()).then(|| top.clone());
                }
            }
        }
        rest = next;
    }
    None
}

/// Returns the directories down to the first opaque one, or the first entry of another type.
fn merged(entries: Vec<(fs::Metadata, PathBuf)>) -> Vec<PathBuf> {
    let mut dirs = Vec::new();
    for (_, dir) in entries.into_iter().take_while(|(kind, _)| kind.is_dir()) {
        let is_opaque = xattr::get(&dir, overlay_opaque_xattr()).is_ok_and(|it| it.is_some());
        dirs.push(dir);
        if is_opaque {
            break;
        }
    }
    dirs
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn symlinks_cross_layers_and_stay_in_the_image() {
        let dir = tempfile::tempdir().unwrap();
        let layers = ["top", "base"].map(|name| dir.path().join(name));
        for layer in &layers {
            fs::create_dir_all(layer.join("usr/bin")).unwrap();
        }
        fs::write(layers[0].join("usr/bin/app"), "").unwrap();
        for (name, target) in [("bin", "/usr/bin"), ("up", "../../../.."), ("loop", "loop")] {
            symlink(target, layers[1].join(name)).unwrap();
        }
        assert_eq!(find(&layers, Path::new("/up/bin/app")), Some(layers[0].join("usr/bin/app")));
        for path in ["/bin/sh", "/up/etc/passwd", "/loop", "/bin", "/bin/app/x"] {
            assert_eq!(find(&layers, Path::new(path)), None, "{path}");
        }
    }
}
