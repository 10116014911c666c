//! Replaces the relative bind mounts and the built images of a project, in an override file. Blocks.
//!
//! A path that no service writes is mounted from a tree that never changes, so the old version of a
//! service keeps its files while the new one starts. Other paths are in the working copy.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use stead_builder::Request;
use stead_compose::Project;
use stead_compose::project::{Mount, MountKind};
use stead_model::project::{GIT_DATA_SUFFIX, GIT_FILES_SUFFIX};
use stead_sys::escape::ComposeText;

use crate::fetch::Checkout;
use crate::files::{COMMITS, Tree, WORKING_COPY, join};

pub(crate) const OVERRIDE_FILE: &str = ".stead-git.yaml";
const OUTSIDE: &str = "the path leads out of the repository";

/// A bind mount of a path of the repository.
pub(crate) struct Bind<'a> {
    service: &'a str,
    mount: &'a Mount,
    /// From the top of the repository, without symlinks.
    pub path: PathBuf,
    is_tracked: bool,
}

/// Returns the relative bind mounts. As Docker does, creates a directory for each missing source.
pub(crate) fn binds<'a>(
    checkout: &Checkout,
    project: &'a Project,
) -> Result<Vec<Bind<'a>>, String> {
    let (mut all, mut created) = (Vec::new(), BTreeSet::new());
    for service in &project.services {
        for mount in &service.volumes {
            let MountKind::Bind { source, is_relative: true, .. } = &mount.kind else { continue };
            // The project's record provides this file, with the values.
            if *source == project.directory.join(".env") {
                continue;
            }
            let path = provide(checkout, source, &mut created);
            let path =
                path.map_err(|cause| format!("{}: invalid mount: {cause}", mount.location))?;
            let is_tracked = !created.contains(&checkout.root.join(&path));
            all.push(Bind { service: &service.name, mount, path, is_tracked });
        }
    }
    let mut devices = project.volumes.values().filter_map(|it| it.driver_opts.get("device"));
    if let Some(device) = devices.find(|it| Path::new(it.as_str()).starts_with(&checkout.root)) {
        let text = "a volume's `device` cannot be in the repository; hint: use a bind mount";
        return Err(format!("{}: {text}", device.location));
    }
    Ok(all)
}

fn provide(
    checkout: &Checkout,
    source: &Path,
    created: &mut BTreeSet<PathBuf>,
) -> Result<PathBuf, String> {
    let mut path = checkout.root.clone();
    for name in source.strip_prefix(&checkout.root).map_err(|_| OUTSIDE)? {
        path.push(name);
        if let Some(real) = checkout.resolve(&path)? {
            path = real;
        } else {
            let made = fs::create_dir(&path);
            made.and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o755)))
                .map_err(|_| "the path leads through a file or a broken symlink")?;
            created.insert(path.clone());
        }
    }
    Ok(path.strip_prefix(&checkout.root).map_err(|_| OUTSIDE)?.to_owned())
}

/// The override file, and the trees that it needs.
#[derive(Default)]
pub(crate) struct Layout {
    document: Value,
    /// The trees for read-only mounts, by the mounted path.
    pub fixed: BTreeMap<PathBuf, Tree>,
    /// The tree from which the working copy is updated.
    pub working: Option<Tree>,
}

impl Layout {
    /// `written` are the paths at which the working copy has data of a service.
    pub(crate) fn new(
        checkout: &Checkout,
        project: &str,
        binds: &[Bind<'_>],
        mut written: BTreeSet<PathBuf>,
    ) -> Result<Self, String> {
        let read = |paths: &BTreeSet<PathBuf>| {
            Tree::read(&checkout.root, paths)
                .map_err(|it| format!("failed to read the files: {it}"))
        };
        let writable = binds.iter().filter(|it| !it.mount.read_only || !it.is_tracked);
        written.extend(writable.map(|it| it.path.clone()));
        let mut layout = Self { document: json!({ "services": {} }), ..Self::default() };
        let mut shared = BTreeSet::new();
        for Bind { service, mount, path, .. } in binds {
            let is_shared = written.iter().any(|it| it.starts_with(path) || path.starts_with(it));
            let (suffix, top) = if is_shared {
                shared.insert(path.clone());
                (GIT_DATA_SUFFIX, WORKING_COPY.to_owned())
            } else {
                let tree =
                    layout.fixed.remove(path).map_or_else(|| read(&[path.clone()].into()), Ok)?;
                let top = format!("{COMMITS}/{}", tree.digest);
                layout.fixed.insert(path.clone(), tree);
                (GIT_FILES_SUFFIX, top)
            };
            let (key, subpath) = (format!("stead{suffix}"), join(top, path));
            layout.document["volumes"][&key] = json!({ "name": format!("{project}{suffix}") });
            let list = &mut layout.document["services"][*service]["volumes"];
            let mut mounts = list.as_array().cloned().unwrap_or_default();
            mounts.push(json!({
                "type": "volume", "source": key, "target": mount.target, "read_only": mount.read_only,
                "volume": { "nocopy": true, "subpath": subpath.to_string_lossy() },
            }));
            *list = mounts.into();
        }
        layout.working = (!shared.is_empty()).then(|| read(&shared)).transpose()?;
        Ok(layout)
    }

    /// Returns the builds of the project. Each image is named `PREFIX` and `SERVICE:TAG`, whatever the
    /// file says, so a build never replaces the image of another project or commit.
    pub(crate) fn builds(
        &mut self,
        checkout: &Checkout,
        project: &Project,
        prefix: &str,
        tag: &str,
    ) -> Result<Request, String> {
        let wanted = project.services.iter().map(|it| it.name.clone()).collect();
        let mut request = Request::default();
        request.targets =
            stead_builder::compose::targets(project, &wanted).map_err(|it| it.to_string())?;
        let mut renamed = BTreeMap::<String, String>::new();
        for (index, target) in request.targets.iter_mut().enumerate() {
            let service = target.name.clone();
            let is_outside = |path: &Path| !path.starts_with(&checkout.root);
            if target.directories().chain(target.local_dockerfile()).any(is_outside) {
                return Err(format!("invalid build of `{service}`: {OUTSIDE}"));
            }
            let mut caches = target.cache_from.iter().chain(&target.cache_to);
            if !target.ssh.is_empty() || caches.any(|it| it.contains("type=local")) {
                return Err(format!(
                    "invalid build of `{service}`: expected no `ssh` or local cache"
                ));
            }
            for (old, new) in &renamed {
                let [before, after] = [old, new].map(|name| format!("docker-image://{name}"));
                for source in target.contexts.values_mut().filter(|it| **it == before) {
                    source.clone_from(&after);
                }
                target.contexts.entry(old.clone()).or_insert(after);
            }
            let name = format!("{prefix}{}{index}:{tag}", alphanumeric(&service));
            let old = std::mem::replace(&mut target.tags, vec![name.clone()]);
            renamed.extend(old.into_iter().map(|old| (old, name.clone())));
        }
        for service in &project.services {
            let own = request.targets.iter().find(|it| it.name == service.name);
            let own = own.and_then(|target| target.tags.first());
            if let Some(name) = own.or_else(|| renamed.get(service.image.as_str())) {
                self.document["services"][&service.name]["image"] = json!(name);
                self.document["services"][&service.name]["pull_policy"] = json!("never");
            }
        }
        Ok(request)
    }

    pub(crate) fn is_built(&self, service: &str) -> bool {
        self.document["services"][service]["image"].is_string()
    }

    /// Returns the override file, in which every value is literal.
    pub(crate) fn text(&self) -> String {
        ComposeText(&format!("{:#}\n", self.document)).to_string()
    }
}

/// Returns the part of a name that an image's name can contain anywhere.
pub(crate) fn alphanumeric(name: &str) -> String {
    name.to_ascii_lowercase().chars().filter(char::is_ascii_alphanumeric).take(40).collect()
}

/// Returns a mount of a host path that the `previous` override file took from the repository.
///
/// The override hides such a change of a value from the checks of the user who makes it.
pub(crate) fn moved_to_host<'a>(project: &'a Project, previous: &str) -> Option<&'a Mount> {
    let previous: Value = serde_json::from_str(&previous.replace("$$", "$")).ok()?;
    project.services.iter().find_map(|service| {
        let before = previous["services"][&service.name]["volumes"].as_array()?;
        service.volumes.iter().find(|mount| {
            matches!(mount.kind, MountKind::Bind { is_relative: false, .. })
                && before.iter().any(|it| it["target"] == mount.target)
        })
    })
}
