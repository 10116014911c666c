//! Plans the import of a batch of projects, and finds its obstacles. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde_json::Value;
use stead_api_client::v1;
use stead_client::volume::host::imported::Moved;
use stead_compose::convert::socket::control_warning;
use stead_compose::convert::{Access, PublicPort};
use stead_compose::{Loaded, deploy};
use stead_model::Job;
use stead_sys::sort::Order as _;
use stead_sys::{clock, ids};

use super::container::Container;
use super::engine::Docker;
use super::files::{Source, rejected};
use super::inspect::{Info, Network, Volume};
use super::volumes::{self, VolumeCopy};
use super::{Context, Result, baseline, drift, host_ports, layers, networks, traefik};
use crate::exit::Failure;
use crate::format;

/// Disk space that an import leaves free.
const RESERVE_BYTES: u64 = 64 << 20;

/// Docker's objects.
#[derive(Default)]
pub(super) struct Inventory {
    pub containers: Vec<Container>,
    pub volumes: Vec<Volume>,
    networks: Vec<Network>,
    info: Info,
}

impl Inventory {
    pub(super) async fn read(docker: &Docker) -> Result<Self> {
        Ok(Self {
            containers: docker.containers().await?,
            volumes: docker.volumes().await?,
            networks: docker.networks().await?,
            info: docker.get("/info").await?,
        })
    }

    /// Returns a volume, or one without a name.
    pub(super) fn volume(&self, name: &str) -> Volume {
        self.volumes.iter().find(|it| it.name == name).cloned().unwrap_or_default()
    }

    /// Returns a network, or one without a name.
    pub(super) fn network(&self, name: &str) -> Network {
        self.networks.iter().find(|it| it.name == name).cloned().unwrap_or_default()
    }

    pub(super) fn users<'a>(&'a self, volume: &'a str) -> impl Iterator<Item = &'a Container> {
        self.containers.iter().filter(move |it| it.volumes().any(|(name, _)| name == volume))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    Warning,
    /// An error, unless `-force` is given.
    Risk,
    Error,
}

pub(super) struct ImageCopy {
    /// Docker's ID.
    pub id: String,
    pub bytes: u64,
    /// Whether stead already has it under this name.
    pub is_stored: bool,
}

#[derive(Default)]
pub(super) struct Plan {
    pub sources: Vec<Source>,
    pub volumes: Vec<VolumeCopy>,
    /// IDs of stead's volumes that go to the trash, by name.
    pub replaced: BTreeMap<String, String>,
    /// Size of the writable layers to copy.
    pub layer_bytes: u64,
    /// By name in stead.
    pub images: BTreeMap<String, ImageCopy>,
    /// Docker's networks whose subnets stead needs, by name.
    pub networks: BTreeMap<String, Value>,
    /// The networks to define in stead, by name.
    pub external_networks: BTreeMap<String, deploy::networks::Network>,
    /// Docker's directory of volumes, without symlinks.
    pub docker_volumes: PathBuf,
    /// Unlike `volumes`, it includes those that stead keeps.
    pub moved: Moved,
    pub jobs: Vec<Job>,
    /// The Traefik that stops without a successor.
    pub replaced_proxy: Option<Container>,
    /// The path and text of the agent's file that replaces it.
    pub ingress_file: Option<(PathBuf, String)>,
    /// Paragraphs below the plan.
    pub notes: Vec<String>,
    /// The `-public` flags of each project.
    pub public: BTreeMap<String, Vec<String>>,
    /// A directory and the bytes needed, by device.
    pub space: BTreeMap<u64, (PathBuf, u64)>,
    /// Problems with their remedies.
    pub findings: BTreeSet<(Level, String, String)>,
}

impl Plan {
    pub(super) async fn of(
        cx: &Context<'_>,
        docker: &Inventory,
        sources: Vec<Source>,
        proxy: Option<Container>,
    ) -> Result<Self> {
        let docker_volumes = volumes::real(&format!("{}/volumes", docker.info.docker_root_dir));
        let mut plan = Self { replaced_proxy: proxy.clone(), docker_volumes, ..Self::default() };
        let is_mapped =
            |option: &String| matches!(option.as_str(), "name=userns" | "name=rootless");
        if docker.info.security_options.iter().any(is_mapped) {
            let problem = "Docker maps user IDs, so the files would have the wrong owners in stead";
            plan.add(Level::Error, problem, "dump the data in Docker, and restore it in stead");
        }
        let own: Vec<&Container> =
            sources.iter().flat_map(|it| &it.containers).chain(&proxy).collect();
        let is_outside = |other: &&Container| own.iter().all(|it| it.id != other.id);
        let others: Vec<&Container> = docker.containers.iter().filter(is_outside).collect();
        for container in &own {
            plan.check_peers(cx, container, &others);
        }
        networks::select(docker, &sources, &others, &mut plan);
        networks::check(cx, &mut plan).await?;
        for source in &sources {
            for container in &source.containers {
                plan.check_container(source, container);
                plan.check_views(docker, container);
                layers::check(cx, source, container, &mut plan).await?;
            }
            volumes::select(cx, docker, source, &mut plan).await?;
            plan.select_images(cx, source).await?;

            Box::pin(plan.check_job(cx, source)).await;
        }
        volumes::check(cx, &others, &mut plan).await?;
        traefik::check(cx, &own, &mut plan).await;
        plan.check_images(cx).await?;
        plan.check_space(cx, docker);
        Ok(Self { sources, ..plan })
    }

    pub(super) fn add(
        &mut self,
        level: Level,
        problem: impl Into<String>,
        hint: impl Into<String>,
    ) {
        let problem: String = problem.into();
        self.findings.retain(|it| it.1 != problem || it.0 > level);
        if self.findings.iter().all(|it| it.1 != problem) {
            self.findings.insert((level, problem, hint.into()));
        }
    }

    fn check_container(&mut self, source: &Source, container: &Container) {
        let (name, project) = (container.name(), &source.loaded.project);
        if container.host.auto_remove {
            let problem = format!(
                "{name} runs with --rm, so a stop would delete it with its anonymous volumes"
            );
            let hint = format!(
                "`docker create --volumes-from {name}` with its other options keeps them; then stop \
                 {name}, and import the new container"
            );
            self.add(Level::Error, problem, hint);
        }
        if container.config.labels.contains_key("com.docker.swarm.task.id") {
            self.add(Level::Error, format!("{name} is a Swarm task"), "run it with Compose first");
        }
        if container.is_running() && container.state.health.status == "unhealthy" {
            let hint = "fix it first, because the import waits for its health";
            self.add(Level::Warning, format!("{name} is unhealthy in Docker"), hint);
        }
        if !source.generated.is_empty() && !container.host.links.is_empty() {
            let hint = "connect the containers to a network instead";
            self.add(Level::Risk, format!("{name} would lose its --link options"), hint);
        }
        let dropped = super::generate::dropped(container).join(", ");
        if !source.generated.is_empty() && !dropped.is_empty() {
            let problem = format!("these settings of {name} are left out: {dropped}");
            self.add(Level::Warning, problem, "add those that it needs to the written file");
        }
        let hint =
            "restore the files and shell variables of Docker's last `up`, or pass -from-containers";
        let Some(service) = project.service(container.service()) else {
            let level = if container.is_running() { Level::Risk } else { Level::Warning };
            return self.add(
                level,
                format!("{name} is not in the files, and is left out with its data"),
                hint,
            );
        };
        if let Some(found) = control_warning(service) {
            let level = if container.is_running() { Level::Risk } else { Level::Warning };
            self.add(level, found.message, found.hint.unwrap_or_default());
        } else if baseline::keeps_docker(service) {
            let problem =
                format!("{name} keeps Docker's socket, which lacks the imported containers");
            self.add(Level::Warning, problem, "keep Docker installed for it");
        }
        let changed = drift::differences(project, service, container).join(", ");
        if !changed.is_empty() {
            self.add(Level::Risk, format!("the files differ from {name}: {changed}"), hint);
        }
        if service.pull_policy.as_ref().is_some_and(|policy| policy.as_str() == "always") {
            let problem = format!("{name} has `pull_policy: always`, and may get a newer image");
            self.add(Level::Warning, problem, "remove that key to keep the image");
        }
    }

    fn check_peers(&mut self, cx: &Context<'_>, container: &Container, others: &[&Container]) {
        let hint = "name its project too, or pass -all";
        for other in others.iter().filter(|it| it.is_running()) {
            let is_named =
                |name: &String| [other.name(), other.label("project")].contains(&&**name);
            let moves = cx.args.projects.is_empty() || cx.args.projects.iter().any(is_named);
            let (level, effect) = if let Some(network) = container.common_network(other) {
                (Level::Risk, format!("loses its peers on network {network}"))
            } else if container.routes_to(other) || other.routes_to(container) {
                (Level::Risk, format!("the routes between it and {} are lost", container.name()))
            } else if !moves && container.has_socket() {
                (Level::Warning, format!("the socket of {} no longer lists it", container.name()))
            } else if !moves && other.has_socket() {
                (Level::Warning, "its socket shows the imported containers as stopped".to_owned())
            } else {
                continue;
            };
            self.add(level, format!("{} stays in Docker, and {effect}", other.name()), hint);
        }
    }

    /// Reports the bind mounts that keep showing Docker's state.
    fn check_views(&mut self, docker: &Inventory, container: &Container) {
        let logs = Path::new(&docker.info.docker_root_dir).join("containers");
        for source in container.binds().map(|it| Path::new(&it.source)) {
            let (level, content, hint) = if source.parent().is_none() && !docker.volumes.is_empty()
            {
                (
                    Level::Warning,
                    "old volumes",
                    "if it saves them, also mount Docker's `volumes` directory",
                )
            } else if source.starts_with(&logs) {
                (Level::Risk, "logs", "let it read the logs through /var/run/docker.sock")
            } else if container.has_socket() {
                continue;
            } else if source.ends_with("docker.sock") {
                (Level::Risk, "own socket", "mount /var/run/docker.sock for stead's containers")
            } else if ["/run", "/var/run"].map(Path::new).contains(&source) {
                (Level::Warning, "own socket", "mount /var/run/docker.sock for stead's containers")
            } else {
                continue;
            };
            let problem = format!(
                "{} gets Docker's {content} through {}",
                container.name(),
                source.display()
            );
            self.add(level, problem, hint);
        }
    }

    /// Selects the images that the containers run, whatever their tags refer to now.
    async fn select_images(&mut self, cx: &Context<'_>, source: &Source) -> Result<()> {
        let (project, mut images) = (&source.loaded.project, Vec::new());
        for service in &project.services {
            let name = match service.image.as_str() {
                "" => format!("{}-{}", project.name, service.name),
                name => name.to_owned(),
            };
            let Ok(reference) = name.parse::<stead_image::Reference>() else { continue };
            let own = || source.containers.iter().filter(|it| it.service() == service.name);
            // After an edit of `image`, the new name must not get the old content.
            let same = own().filter(|it| drift::has_image(service, it));
            images
                .extend(same.map(|it| (it.is_running(), reference.to_string(), it.image.clone())));
            if source.containers.is_empty() || own().any(|it| !drift::has_image(service, it)) {
                let image = Some(cx.docker.image(&name).await?).filter(|it| it.json.is_object());
                images.extend(image.map(|image| (false, reference.to_string(), image)));
            }
        }
        images.order_by_key(|(is_running, ..)| !is_running);
        for (is_running, name, image) in images {
            let (id, bytes) = (image.id.as_str(), cx.docker.unpacked_size(&image).await);
            let copy = ImageCopy { id: id.to_owned(), bytes, is_stored: false };
            if id.is_empty() {
                let problem =
                    format!("Docker no longer has the version of {name} that a container uses");
                self.add(Level::Error, problem, "recreate the container in Docker first");
            } else if self.images.entry(name.clone()).or_insert(copy).id != id {
                let problem =
                    format!("containers use different versions of {name}, and would get the same");
                let level = if is_running { Level::Risk } else { Level::Warning };
                self.add(level, problem, "recreate them in Docker first, or pass -from-containers");
            }
        }
        Ok(())
    }

    async fn check_images(&mut self, cx: &Context<'_>) -> Result<()> {
        for image in cx.stead.call(v1::images(), "Error listing images").await? {
            for name in &image.references {
                let Some(copy) = self.images.get_mut(name) else { continue };
                copy.is_stored = copy.id == image.id
                    || std::fs::read_to_string(cx.image_record(&copy.id))
                        .is_ok_and(|it| it == image.id);
                if !copy.is_stored {
                    let level = if image.in_use { Level::Risk } else { Level::Warning };
                    let problem =
                        format!("Docker's version of {name} replaces stead's, for all jobs");
                    self.add(level, problem, "pull the same version in both, or use another tag");
                }
            }
        }
        Ok(())
    }

    /// Plans the `up`, as if the volumes were there.
    async fn check_job(&mut self, cx: &Context<'_>, source: &Source) {
        let (name, mut loaded) = (source.name(), source.loaded.clone());
        if source.started().is_empty() {
            let problem = format!("the files describe no container of \"{name}\"");
            return self.add(Level::Error, problem, "pass -from-containers");
        }
        for volume in loaded.project.volumes.values_mut() {
            volume.external &= self.volumes.iter().all(|copy| copy.to != volume.name);
        }
        let mut request = deploy::Request {
            namespace: cx.namespace.clone(),
            directory: Some(loaded.project.directory.clone()),
            node: Some(cx.places.node.clone()),
            services: source.started().into_iter().collect(),
            takes_ingress_ports: cx.args.take_ingress_ports,
            salt: ids::uuid() + &ids::uuid(),
            now: clock::unix_nanos(),
            ..deploy::Request::default()
        };
        let Some(plan) = self.try_plan(cx, &loaded, &request).await else { return };
        for found in loaded.project.services.iter().filter_map(control_warning) {
            // It is among the findings.
            crate::output::omit_note(found.to_string());
        }
        for found in &plan.conversion.diagnostics {
            crate::output::note(found.to_string());
        }
        plan.notes().iter().for_each(|it| crate::output::note(format!("  {it}")));
        self.jobs.extend(plan.job());
        let listening = host_ports::find(cx, source, self).await;
        let (mut private, mut decided) = (BTreeSet::new(), BTreeSet::new());
        let ports =
            plan.conversion.ports.iter().filter(|it| request.services.contains(&it.service));
        for port in ports.filter(|it| !it.is_for_route) {
            let key = (port.service.clone(), port.host.unwrap_or(port.target));
            if port.access != Access::Private {
                decided.insert(key);
                continue;
            }
            let containers = source.containers.iter().filter(|it| it.service() == port.service);
            let host = port.host.map(|host| host.to_string()).unwrap_or_default();
            let was_public = containers.flat_map(Container::bindings).any(|(_, it)| {
                it.host_port == host && matches!(&*it.host_ip, "" | "0.0.0.0" | "::")
            });
            let is_kept = cx.args.keep_public_ports && (was_public || listening.contains(&key));
            decided.insert(key.clone());
            private.insert((key, is_kept));
        }
        for key in listening.difference(&decided) {
            private.insert((key.clone(), cx.args.keep_public_ports || matches!(key.1, 80 | 443)));
        }
        for ((service, port), is_kept) in private {
            let named = format!("{service}:{port}");
            if is_kept {
                request.exposure.public.extend(named.parse::<PublicPort>().ok());
                self.public.entry(name.to_owned()).or_default().push(format!("--public={named}"));
            } else {
                let problem = format!("port {named} becomes private: the internet cannot reach it");
                let hint = format!(
                    "pass -keep-public-ports, or later run `stead compose up -public {named}`"
                );
                self.add(Level::Warning, problem, hint);
            }
        }
        if !request.exposure.public.is_empty()
            && self.try_plan(cx, &loaded, &request).await.is_none()
        {
            let hint = "a host without a public address does not need -keep-public-ports";
            self.add(Level::Error, format!("the ports of \"{name}\" cannot be public"), hint);
        }
    }

    async fn try_plan(
        &mut self,
        cx: &Context<'_>,
        loaded: &Loaded,
        request: &deploy::Request,
    ) -> Option<deploy::Plan> {
        let mut choices = deploy::Choices::default();
        choices.assumes_networks = true;
        let planned = async {
            let plan = deploy::plan_with(&cx.stead, loaded, request, &choices).await?;
            // The node would report Docker's bridge, or a network that is not defined yet.
            if loaded
                .project
                .networks
                .values()
                .all(|it| !it.external && !self.networks.contains_key(&it.name))
            {
                plan.check_subnets(&cx.stead).await?;
            }
            Ok::<_, deploy::Error>(plan)
        };
        let planned = Box::pin(planned).await;
        let (problem, hint) = match planned {
            Ok(plan) => {
                let unplaced = &plan.dry_run.failed_tg_allocs;
                if unplaced.values().all(crate::monitor::is_waiting_for_port) {
                    return Some(plan);
                }
                let Failure { text, hint, .. } = crate::compose::unplaced(unplaced);
                (text, hint)
            }
            Err(deploy::Error::Invalid(found)) => (
                format!("stead cannot run \"{}\"\n{}", loaded.project.name, rejected(&found)),
                None,
            ),
            Err(deploy::Error::Failed(error)) => (error.message, error.hint),
        };
        self.add(Level::Error, problem, hint.unwrap_or_default());
        None
    }

    /// Docker and stead each hold a temporary archive of one image.
    fn check_space(&mut self, cx: &Context<'_>, docker: &Inventory) {
        let images = || self.images.values().filter(|it| !it.is_stored).map(|it| it.bytes);
        let archive = images().max().unwrap_or(0);
        let needs = [
            (cx.places.volumes_dir.as_path(), self.volumes.iter().map(|it| it.bytes).sum()),
            (cx.places.tasks_dir.as_path(), self.layer_bytes),
            (cx.places.journal_dir.as_path(), images().sum::<u64>() + archive),
            (Path::new(&docker.info.docker_root_dir), archive),
        ];
        for (dir, bytes) in needs {
            if let Some((dir, meta)) =
                dir.ancestors().find_map(|it| Some((it, it.metadata().ok()?)))
            {
                self.space.entry(meta.dev()).or_insert_with(|| (dir.to_owned(), 0)).1 += bytes;
            }
        }
        for (dir, bytes) in self.space.clone().into_values().filter(|(_, bytes)| *bytes > 0) {
            let free = stead_sys::fs::free_bytes(&dir).unwrap_or(u64::MAX);
            if let Some(missing) = (bytes + RESERVE_BYTES).checked_sub(free) {
                let problem = format!("too little disk space in {}", dir.display());
                self.add(
                    Level::Error,
                    problem,
                    format!(
                        "free {} there; `stead trash list` shows earlier copies",
                        format::bytes(missing)
                    ),
                );
            }
        }
    }
}
