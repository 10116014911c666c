//! The parts of device injection that concern the driver: the options that ask for it, and the
//! symlinks and loader cache in the container's root. The client selects devices and libraries.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use nix::unistd::{UnlinkatFlags, symlinkat, unlinkat};
use serde::{Deserialize, Serialize};
use stead_sys::fs::{Resolve, make_dirs, open_in_root, reopen_regular_file};

use super::chroot::HOST_DIRS;
use super::plan::{ContainerPlan, Root};
use super::rootfs;
use crate::config::Keys;
use crate::context::{Device, Mount, TaskContext};
use crate::error::failed_to;
use crate::ld_cache::{self, Entry};
use crate::plan::{Plan, PlanKind};
use crate::{DriverError, Settings};

/// The values of `runtime`. Both are the built-in runtime.
pub(crate) const RUNTIMES: [&str; 2] = ["runc", "nvidia"];

const MAX_CACHE_BYTES: u64 = 4 << 20;

/// What a container needs in order to use its devices.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeviceEdits {
    /// Nodes of the devices that the scheduler assigned.
    pub assigned_nodes: Vec<Device>,
    /// Other nodes. They are restricted like those in the `devices` option.
    pub requested_nodes: Vec<Device>,
    /// Driver libraries, programs and their configuration.
    pub mounts: Vec<Mount>,
    /// Supplementary group IDs.
    pub groups: Vec<u32>,
    /// Symlinks, as the path of the link and its content.
    pub links: Vec<(PathBuf, PathBuf)>,
    /// Names by which programs load libraries, each with the target of its mount.
    pub libraries: Vec<(String, PathBuf)>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Injection {
    has_nvidia_runtime: bool,
    pub(super) cdi_names: Vec<String>,
    links: Vec<(PathBuf, PathBuf)>,
    libraries: Vec<(String, PathBuf)>,
}

impl Injection {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Reads `runtime`, and the CDI names among the `devices` blocks.
    pub(super) fn parse(
        keys: &Keys<'_>,
        devices: &[Keys<'_>],
        settings: &Settings,
    ) -> Result<Self, DriverError> {
        let runtime = keys.text("runtime")?.filter(|name| !name.is_empty());
        if let Some(name) = &runtime {
            if !RUNTIMES.contains(&name.as_str()) {
                let why = format!("runtime `{name}` is not available: expected `runc` or `nvidia`");
                return Err(keys.invalid("runtime", why));
            }
            // `runc` is the default, which cannot be forbidden.
            if name != "runc" && !settings.allow_runtimes.contains(name) {
                let (what, setting) = (format!("runtime = \"{name}\""), "allow_runtimes");
                return Err(DriverError::NotAllowed { driver: "docker", what, setting });
            }
        }
        let paths = devices.iter().map(|block| block.required("host_path"));
        let mut cdi_names = paths.collect::<Result<Vec<_>, _>>()?;
        cdi_names.retain(|path| is_cdi_name(path));
        let has_nvidia_runtime = runtime.as_deref() == Some("nvidia");
        Ok(Self { has_nvidia_runtime, cdi_names, ..Self::default() })
    }
}

/// Whether `text` has the form `vendor/class=name`.
pub fn is_cdi_name(text: &str) -> bool {
    let Some((kind, name)) = text.split_once('=') else { return false };
    let parts: Vec<&str> = kind.split('/').chain([name]).collect();
    parts.len() == 3 && !parts.contains(&"")
}

impl Plan {
    fn injection(&self) -> Option<&Injection> {
        let PlanKind::Container(plan) = &self.work else { return None };
        Some(&plan.injection)
    }

    /// Whether the config has `runtime = "nvidia"`.
    pub fn has_nvidia_runtime(&self) -> bool {
        self.injection().is_some_and(|injection| injection.has_nvidia_runtime)
    }

    /// Returns the CDI names in the `devices` option.
    pub fn cdi_names(&self) -> &[String] {
        self.injection().map(|injection| injection.cdi_names.as_slice()).unwrap_or_default()
    }

    /// Adds `edits` to a task that has its own root. An `exec` task already has the host's
    /// libraries and programs.
    pub fn add_device_edits(&mut self, context: &mut TaskContext, mut edits: DeviceEdits) {
        let PlanKind::Container(plan) = &mut self.work else { return };
        if plan.root == Root::Host {
            let is_visible = |path: &Path| {
                plan.chroot_env.keys().any(|dir| path.starts_with(dir))
                    || (plan.chroot_env.is_empty()
                        && HOST_DIRS.iter().any(|dir| path.starts_with(dir)))
            };
            edits.mounts.retain(|mount| !is_visible(&mount.target));
        } else {
            plan.injection.links = edits.links;
            plan.injection.libraries = edits.libraries;
        }
        plan.devices.extend(edits.requested_nodes);
        plan.group_add.extend(edits.groups.iter().map(u32::to_string));
        context.devices.extend(edits.assigned_nodes);
        // The job's own mounts come later, and so take precedence.
        edits.mounts.append(&mut context.mounts);
        context.mounts = edits.mounts;
    }
}

/// Creates the symlinks and updates the loader cache in the mounted image. Runs in the shim.
pub(super) fn apply(plan: &ContainerPlan, root: &Path) -> Result<(), String> {
    let Injection { links, libraries, .. } = &plan.injection;
    if links.is_empty() && libraries.is_empty() {
        return Ok(());
    }
    let root = rootfs::open_dir(root).map_err(failed_to("open the root filesystem"))?;
    for (link, content) in links {
        replace_link(&root, link, content)
            .map_err(failed_to(format!("create the symlink {}", link.display())))?;
    }
    let dirs = loader_dirs(&root);
    for (name, path) in libraries {
        link_library(&root, name, path, &dirs)
            .map_err(failed_to(format!("link the driver library {name}")))?;
    }
    update_cache(&root, libraries).map_err(failed_to(format!("update {}", ld_cache::PATH)))
}

/// Returns the directories that the image's loader searches even without a cache: `/usr/lib` for
/// musl and Arch, and the 64-bit directory of Debian or Fedora.
fn loader_dirs(root: &OwnedFd) -> Vec<PathBuf> {
    let multiarch = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let exists = |dir: &&str| {
        open_in_root(root, Path::new(dir), OFlag::O_PATH | OFlag::O_DIRECTORY, Mode::empty())
            .is_ok()
    };
    let native = [multiarch.as_str(), "/usr/lib64"].into_iter().filter(exists);
    native.chain(["/usr/lib"]).map(PathBuf::from).collect()
}

/// Links `name` to the library at `path`, in its own directory and in `dirs`.
fn link_library(root: &OwnedFd, name: &str, path: &Path, dirs: &[PathBuf]) -> io::Result<()> {
    let (Some(own), Some(file)) = (path.parent(), path.file_name()) else { return Ok(()) };
    let mount_point = rootfs::resolve_symlinks(root.as_fd(), own)?.join(file);
    for dir in dirs.iter().map(PathBuf::as_path).chain([own]) {
        let link = rootfs::resolve_symlinks(root.as_fd(), dir)?.join(name);
        if link != mount_point {
            replace_link(root, &link, &mount_point)?;
        }
    }
    Ok(())
}

/// Removes the file at `path`, and returns its directory, which is created if it is missing.
fn vacate<'a>(root: &OwnedFd, path: &'a Path) -> io::Result<(OwnedFd, &'a Path)> {
    let (dir, name) = path.parent().zip(path.file_name()).ok_or(Errno::EINVAL)?;
    let dir = rootfs::resolve_symlinks(root.as_fd(), dir)?;
    make_dirs(root.as_fd(), &dir, Resolve::InRoot)?;
    let dir = open_in_root(root, &dir, OFlag::O_PATH | OFlag::O_DIRECTORY, Mode::empty())?;
    match unlinkat(&dir, name, UnlinkatFlags::NoRemoveDir) {
        Ok(()) | Err(Errno::ENOENT) => Ok((dir, Path::new(name))),
        Err(errno) => Err(errno.into()),
    }
}

fn replace_link(root: &OwnedFd, link: &Path, content: &Path) -> io::Result<()> {
    let (dir, name) = vacate(root, link)?;
    Ok(symlinkat(content, &dir, name)?)
}

/// Adds the libraries to the image's cache. An image without a readable cache relies on the links.
fn update_cache(root: &OwnedFd, libraries: &[(String, PathBuf)]) -> io::Result<()> {
    let path = Path::new(ld_cache::PATH);
    let mut bytes = Vec::new();
    let read = open_in_root(root, path, OFlag::O_PATH, Mode::empty())
        .and_then(|found| reopen_regular_file(found, OFlag::O_RDONLY))
        .and_then(|file| File::from(file).take(MAX_CACHE_BYTES).read_to_end(&mut bytes));
    let Some(entries) = read.ok().and_then(|_| ld_cache::parse(&bytes)) else { return Ok(()) };
    let entry = |(name, path): &(String, PathBuf)| {
        Entry::native(name.clone(), path.with_file_name(name).display().to_string())
    };
    let added: Vec<Entry> = libraries.iter().map(entry).collect();
    let (dir, name) = vacate(root, path)?;
    let flags = OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_WRONLY;
    let mut file = File::from(open_in_root(&dir, name, flags, Mode::S_IRUSR)?);
    file.write_all(&ld_cache::encode(entries, &added))?;
    file.set_permissions(std::fs::Permissions::from_mode(0o644))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::json;

    use super::*;

    fn plan(config: &serde_json::Value, settings: &Settings) -> Result<Plan, DriverError> {
        super::super::config::plan(config.as_object().unwrap(), settings)
    }

    #[test]
    fn the_nvidia_runtime_must_be_allowed() {
        let devices = json!([{"host_path": "nvidia.com/gpu=all"}, {"host_path": "/dev/a=b"}]);
        let config = json!({"image": "x", "runtime": "nvidia", "devices": devices});
        let planned = plan(&config, &Settings::default()).unwrap();
        assert!(planned.has_nvidia_runtime());
        assert_eq!(planned.cdi_names(), ["nvidia.com/gpu=all"]);
        let strict = Settings { allow_runtimes: vec!["runc".to_owned()], ..Settings::default() };
        assert!(plan(&config, &strict).unwrap_err().to_string().contains("`allow_runtimes`"));
    }

    #[test]
    fn links_stay_in_the_image_and_never_replace_the_library() {
        let (image, host) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::create_dir_all(image.path().join("usr/lib")).unwrap();
        std::os::unix::fs::symlink("lib", image.path().join("usr/lib64")).unwrap();
        std::os::unix::fs::symlink(host.path(), image.path().join("opt")).unwrap();
        let mut plan = ContainerPlan::with_root(Root::Image);
        let library = |name: &str| (name.to_owned(), PathBuf::from("/usr/lib64/libx.so.1.2"));
        plan.injection.libraries = vec![library("libx.so.1"), library("libx.so.1.2")];
        plan.injection.links = vec![("/opt/link".into(), "content".into())];
        apply(&plan, image.path()).unwrap();
        let link = |name: &str| fs::read_link(image.path().join("usr/lib").join(name)).ok();
        assert_eq!(link("libx.so.1"), Some("/usr/lib/libx.so.1.2".into()));
        assert_eq!(link("libx.so.1.2"), None);
        assert_eq!(fs::read_dir(host.path()).unwrap().count(), 0);
    }
}
