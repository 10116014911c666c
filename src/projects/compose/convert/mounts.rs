//! Converts volumes, bind mounts and tmpfs mounts.

use std::path::{Component, Path};

use stead_model::docker_socket::is_socket_path;
use stead_model::image_volume;
use stead_model::named_volume::check_name;

use super::Context;
use super::hcl::{Block, Template, Value};
use super::values::{Field, Values, config_text, digest};
use crate::project::{Mount, MountKind, Project, Service, Text, Volume};

/// The mounts of one container.
#[derive(Debug, Default)]
pub(super) struct Mounts {
    /// Entries of `volumes`.
    short: Vec<Value>,
    blocks: Vec<Block>,
    has_names: bool,
    /// Whether a mount needs the permission for host paths.
    pub(super) reaches_host: bool,
}

/// Whether a service writes a volume or a path of the host.
pub(super) fn writes_data(service: &Service) -> bool {
    let writes = |mount: &Mount| !mount.read_only && !matches!(mount.kind, MountKind::Tmpfs { .. });
    service.volumes.iter().filter(|mount| of_image(mount).is_none()).any(writes)
        || service.volumes_from.iter().any(|(_, is_ro)| !is_ro)
}

/// Whether a service mounts Docker's socket.
pub(super) fn has_docker_socket(service: &Service) -> bool {
    let mut kinds = service.volumes.iter().map(|mount| &mount.kind);
    kinds.any(|kind| matches!(kind, MountKind::Bind { source, .. } if is_socket_path(source)))
}

/// Returns the source of a mount that `deploy` has added to share a `VOLUME` of an image. The node
/// provides that path to its own service, so only `volumes_from` uses the mount.
pub(crate) fn of_image(mount: &Mount) -> Option<&str> {
    let MountKind::Volume { source, subpath: Some(_), .. } = &mount.kind else { return None };
    source.as_deref().filter(|name| image_volume::is_name(name))
}

fn subpath(mount: &Mount) -> Option<&str> {
    if let MountKind::Volume { subpath, .. } = &mount.kind { subpath.as_deref() } else { None }
}

/// Backups take a mount for its whole volume, so a path in a subpath would select the wrong data.
fn check_subpath(cx: &mut Context<'_>, service: &Service, mount: &Mount) {
    let target = Path::new(&mount.target);
    for key in ["x-stead-backup-exclude", "x-stead-backup-dump-covers", "x-stead-snapshot-exclude"]
    {
        let Some(list) = service.extensions.get(key) else { continue };
        let entries = list.value.as_array().into_iter().flatten().filter_map(|it| it.as_str());
        let mut paths = entries.flat_map(|it| it.split(',')).map(|it| Path::new(it.trim()));
        if paths.any(|path| path.starts_with(target) || target.starts_with(path)) {
            let message = format!("`{key}` cannot name a path of a mount that has a `subpath`");
            cx.error(&list.location, message, "use a volume of its own for that directory");
        }
    }
}

/// Returns the mounts of the type `image`.
fn image_blocks(service: &Service) -> impl Iterator<Item = Block> {
    let all = service.key("volumes").items();
    all.filter(|item| item.get("type").string().as_deref() == Some("image")).map(|item| {
        let text = |path: &str| item.get(path).string().map(|text| config_text(&text));
        let mut block = Block::new("mount");
        block.set("type", "image").set_some("source", text("source"));
        block.set_some("target", text("target")).nest("image_options", |options| {
            options.set_some("subpath", text("image.subpath"));
        });
        block
    })
}

/// Returns the mounts of a service and those of its `volumes_from`, each with its service.
pub(crate) fn collect<'a>(project: &'a Project, service: &'a Service) -> Vec<(&'a Service, Mount)> {
    let (mut found, mut seen) = (Vec::<(&Service, Mount)>::new(), vec![&service.name]);
    let mut open = vec![(service, false)];
    while let Some((owner, is_read_only)) = open.pop() {
        for mount in &owner.volumes {
            let is_private =
                owner.name != service.name && matches!(mount.kind, MountKind::Tmpfs { .. });
            let is_provided = of_image(mount).is_some_and(|name| {
                name == image_volume::name_in_project(&project.name, &service.name, 0)
            });
            if !is_private
                && !is_provided
                && found.iter().all(|(_, other)| other.target != mount.target)
            {
                found.push((
                    owner,
                    Mount { read_only: mount.read_only || is_read_only, ..mount.clone() },
                ));
            }
        }
        for (name, is_ro) in &owner.volumes_from {
            if !seen.contains(&name) {
                seen.push(name);
                open.extend(project.service(name).map(|other| (other, is_read_only || *is_ro)));
            }
        }
    }
    found
}

/// Returns the mounts of the replica with this index, each with the name of its volume.
pub fn mounts_of(project: &Project, service: &Service, index: u64) -> Vec<(Mount, Option<String>)> {
    let named = |(owner, mut mount): (&Service, Mount)| {
        if !mount.target.starts_with('/') {
            mount.target.insert(0, '/');
        }
        let name = match &mount.kind {
            MountKind::Volume { source: Some(key), .. } => {
                project.volumes.get(key).map(|it| it.name.clone())
            }
            MountKind::Volume { source: None, .. } => {
                let is_single =
                    owner.name != service.name && owner.deploy.replicas.unwrap_or(1) <= 1;
                let stem = anonymous_stem(&project.name, owner, &mount);
                Some(format!("{stem}_{}", if is_single { 0 } else { index }))
            }
            MountKind::Bind { .. } | MountKind::Tmpfs { .. } => None,
        };
        (mount, name)
    };
    collect(project, service).into_iter().map(named).collect()
}

/// Returns a volume name for `path`, which is the same at every conversion.
pub(crate) fn derived_name(prefix: &str, path: &str) -> String {
    let readable = path.trim_matches(['/', '.']).replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    format!("{prefix:.80}_{readable:.32}_{:.6}", digest([prefix, path]))
}

fn anonymous_stem(project: &str, owner: &Service, mount: &Mount) -> String {
    derived_name(&format!("{project}_{}", owner.name), &mount.target)
}

/// Returns the names of the volumes that belong to one replica of a service, which counts from 0.
/// The one for the `VOLUME` paths of its image may not exist.
pub fn anonymous_volumes(project: &str, service: &Service, index: u64) -> Vec<String> {
    let mounts = service
        .volumes
        .iter()
        .filter(|it| matches!(it.kind, MountKind::Volume { source: None, .. }));
    let names = mounts.map(|mount| format!("{}_{index}", anonymous_stem(project, service, mount)));
    names.chain([image_volume::name_in_project(project, &service.name, index)]).collect()
}

fn mount_block(kind: &str, source: Option<Value>, mount: &Mount) -> Block {
    let mut block = Block::new("mount");
    block.set("type", kind).set_some("source", source).set("target", config_text(&mount.target));
    block.set_some("readonly", mount.read_only.then_some(true));
    block
}

/// Returns a tmpfs mount. Its block has only a size and a mode, so one with other options is an
/// anonymous volume in memory.
fn tmpfs_block(
    cx: &mut Context<'_>,
    mount: &Mount,
    size: Option<u64>,
    mode: Option<u32>,
    options: &[String],
) -> Block {
    let mut extra = Vec::new();
    for option in options {
        match option.split_once('=').unwrap_or((option, "")) {
            ("rw" | "noexec" | "nosuid" | "nodev" | "relatime", "") => {}
            ("exec" | "suid" | "dev" | "noatime", "") | ("size" | "nr_inodes", _) => {
                extra.push(option.clone());
            }
            ("uid" | "gid", id) if id.parse::<u32>().is_ok() => extra.push(option.clone()),
            _ => {
                let hint = "use `size`, `mode`, `uid`, `gid`, `exec`, `suid`, `dev` or `noatime`";
                cx.warn(&mount.location, format!("tmpfs option `{option}` is ignored"), hint);
            }
        }
    }
    if extra.is_empty() {
        let mut block = mount_block("tmpfs", None, mount);
        block.nest("tmpfs_options", |tmpfs| {
            tmpfs.set_some("size", size).set_some("mode", mode.map(u64::from));
        });
        return block;
    }
    let mut words = vec![format!("nosuid,nodev,noexec,mode={:o}", mode.unwrap_or(0o1777))];
    words.extend(size.map(|size| format!("size={size}")).into_iter().chain(extra));
    let mut block = mount_block("volume", None, mount);
    block.nest("volume_options", |volume| {
        volume.set("no_copy", true).nest("driver_config", |driver| {
            driver.nest("options", |it| {
                it.set("type", "tmpfs").set("device", "tmpfs").set("o", words.join(","));
            });
        });
    });
    block
}

impl Mounts {
    /// Converts the mounts of a service.
    pub(super) fn of(cx: &mut Context<'_>, service: &Service, values: &mut Values) -> Self {
        let (project, mut mounts) = (cx.project, Self::default());
        for (owner, mut mount) in collect(project, service) {
            if !mount.target.starts_with('/') {
                mount.target.insert(0, '/');
            }
            let target = Path::new(&mount.target);
            if target.parent().is_none() || target.components().any(|it| it == Component::ParentDir)
            {
                let hint = "use an absolute path other than `/`, without `..`";
                cx.error(&mount.location, "invalid target of a mount", hint);
            }
            if subpath(&mount).is_some() && of_image(&mount).is_none() {
                check_subpath(cx, service, &mount);
            }
            match &mount.kind {
                MountKind::Volume { subpath: Some(_), source: None, .. } => {
                    let message = "an anonymous volume cannot have a `subpath`";
                    cx.error(&mount.location, message, "name a volume in `source`");
                }
                MountKind::Volume { source: Some(key), .. } => {
                    if let Some(volume) = project.volumes.get(key) {
                        mounts.add_named(cx, service, &mount, volume, values);
                    }
                }
                MountKind::Volume { source: None, .. } => mounts.add_anonymous(cx, owner, &mount),
                MountKind::Bind { .. } => mounts.add_bind(cx, service, &mount),
                MountKind::Tmpfs { size, mode, options } => {
                    mounts.blocks.push(tmpfs_block(cx, &mount, *size, *mode, options));
                }
            }
        }
        mounts.blocks.extend(image_blocks(service));
        mounts
    }

    /// Records that the service mounts something of the host.
    pub(super) fn need_host(&mut self, cx: &mut Context<'_>, service: &Service) {
        self.reaches_host = true;
        cx.need_of_driver(service, "volumes { enabled = true }");
    }

    /// Mounts a path read-only. A relative `source` is in the task's directory.
    pub(super) fn add_file(&mut self, source: &str, target: &str) {
        let mut block = Block::new("mount");
        block.set("type", "bind").set("source", config_text(source));
        block.set("target", config_text(target)).set("readonly", true);
        self.blocks.push(block);
    }

    /// Adds a volume without options.
    fn add_plain(&mut self, name: &str, mount: &Mount) {
        let is_empty = matches!(mount.kind, MountKind::Volume { nocopy: true, .. });
        if is_empty || mount.target.contains(':') {
            let mut block = mount_block("volume", Some(name.into()), mount);
            block.nest("volume_options", |options| {
                options.set_some("no_copy", is_empty.then_some(true));
            });
            self.blocks.push(block);
        } else {
            let mode = if mount.read_only { ":ro" } else { "" };
            self.short.push(config_text(&format!("{name}:{}{mode}", mount.target)));
            self.has_names = true;
        }
    }

    /// An anonymous volume gets a name, so that it outlives the allocation.
    fn add_anonymous(&mut self, cx: &mut Context<'_>, owner: &Service, mount: &Mount) {
        if crate::deploy::one_off::is_derived(cx.project) {
            return self.blocks.push(mount_block("volume", None, mount));
        }
        let name = anonymous_stem(&cx.project.name, owner, mount);
        let count = owner.deploy.replicas.unwrap_or(1);
        if count <= 1 {
            self.add_plain(&format!("{name}_0"), mount);
        } else {
            let source = Template::default().text(&name).text("_").reference("NOMAD_ALLOC_INDEX");
            self.blocks.push(mount_block("volume", Some(source.into()), mount));
        }
        let indexes = 0..count.clamp(1, super::group::MAX_REPLICAS);
        cx.out.volumes.extend(indexes.map(|index| (format!("{name}_{index}"), false)));
    }

    fn add_named(
        &mut self,
        cx: &mut Context<'_>,
        service: &Service,
        mount: &Mount,
        volume: &Volume,
        values: &mut Values,
    ) {
        if let Err(reason) = check_name(&volume.name) {
            cx.error(&volume.location, reason, "set another `name`");
        }
        if volume.driver.as_ref().is_some_and(|driver| !matches!(driver.as_str(), "" | "local")) {
            let hint =
                "use the `local` driver, which also mounts NFS and CIFS, or a CSI volume in a job";
            cx.error(&volume.location, "Docker's volume plugins are not supported", hint);
        }
        cx.out.volumes.insert(volume.name.clone(), volume.external);
        if volume.driver_opts.is_empty() && volume.labels.is_empty() && subpath(mount).is_none() {
            return self.add_plain(&volume.name, mount);
        }
        let mut driver = Vec::new();
        for (key, text) in &volume.driver_opts {
            match key.as_str() {
                "o" => {
                    driver.push((key.clone(), values.text("mount_options", text, Field::Config)));
                }
                "type" | "device" | "size" => {
                    driver.push((key.clone(), config_text(text.as_str())));
                }
                _ => {
                    let hint = "use `type`, `device`, `o` or `size`";
                    cx.error(&text.location, format!("unknown volume option `{key}`"), hint);
                }
            }
        }
        if volume.driver_opts.get("type").map(Text::as_str).is_some_and(|kind| kind != "tmpfs") {
            self.need_host(cx, service);
        }
        let labels = super::container::labels(cx, volume.labels.iter());
        let mut block = mount_block("volume", Some(volume.name.as_str().into()), mount);
        block.nest("volume_options", |options| {
            let is_empty = matches!(mount.kind, MountKind::Volume { nocopy: true, .. });
            options.set_some("subpath", subpath(mount).map(config_text));
            options.set_some("no_copy", is_empty.then_some(true)).push(labels);
            options.nest("driver_config", |config| {
                config.push(Block::map("options", driver));
            });
        });
        self.blocks.push(block);
    }

    fn add_bind(&mut self, cx: &mut Context<'_>, service: &Service, mount: &Mount) {
        let MountKind::Bind { source, is_relative, create_host_path, propagation, .. } =
            &mount.kind
        else {
            return;
        };
        let inside = source.strip_prefix(&cx.project.directory).ok();
        let source = match (&cx.options.directory, inside) {
            (None, _) if *is_relative => {
                return self.add_instead_of_bind(cx, inside.unwrap_or(source), mount);
            }
            (Some(directory), Some(inside)) if *is_relative => {
                directory.components().chain(inside.components()).collect()
            }
            _ => source.clone(),
        };
        if is_socket_path(&source) && !super::socket::is_of_host(service) {
            cx.need(service, "client { docker_api { enabled = true } }");
        } else {
            self.need_host(cx, service);
        }
        let text = source.to_string_lossy().into_owned();
        if *create_host_path && *is_relative {
            cx.out.directories.insert(source);
        }
        if *create_host_path && !text.contains(':') && !mount.target.contains(':') {
            let options = mount.read_only.then_some("ro").into_iter().chain(propagation.as_deref());
            let options: Vec<&str> = options.collect();
            let entry = format!("{text}:{}:{}", mount.target, options.join(","));
            self.short.push(config_text(entry.trim_end_matches(':')));
        } else {
            let mut block = mount_block("bind", Some(config_text(&text)), mount);
            block.nest("bind_options", |options| {
                options.set_some("propagation", propagation.as_deref());
            });
            self.blocks.push(block);
        }
    }

    /// Replaces a relative bind mount of a project that has no directory.
    fn add_instead_of_bind(&mut self, cx: &mut Context<'_>, path: &Path, mount: &Mount) {
        let is_file = path.extension().is_some_and(|extension| extension != "d");
        if is_file || mount.read_only {
            let message = "this mount needs files from the project's directory, and there is none";
            let hint = "use `configs` with `content`, or run `stead compose up` in that directory";
            return cx.error(&mount.location, message, hint);
        }
        let name = derived_name(&cx.project.name, &path.to_string_lossy());

        self.add_plain(&name, mount);
        cx.out.volumes.insert(name, false);
    }

    /// Adds the mounts to a container's `config`.
    pub(super) fn write(self, config: &mut Block) {
        if self.has_names {
            config.comment("Named volumes outlive the job. See `stead volume status`.");
            config.set("volume_driver", "local");
        }
        config.list("volumes", self.short);
        for block in self.blocks {
            config.push(block);
        }
    }
}
