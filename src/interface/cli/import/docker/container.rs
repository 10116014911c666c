//! Docker's containers, and their grouping into projects.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::path::Path;

use stead_client::volume::host::imported::reaches;
use stead_model::docker_socket::is_socket_path;
use stead_sys::sort::CollectMap as _;

use super::Projects;
pub(super) use super::inspect::Container;
use super::inspect::{Binding, Config, Endpoint, Mount};

/// Whether Docker has generated this name of a volume.
pub(super) fn is_anonymous(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the variables of a container or an image.
pub(super) fn environment(config: &Config) -> BTreeMap<&str, &str> {
    config.env.iter().filter_map(|it| it.split_once('=')).collect_map()
}

impl Container {
    pub(super) fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    /// Returns one of Compose's labels.
    pub(super) fn label(&self, key: &str) -> &str {
        self.config.labels.get(&format!("com.docker.compose.{key}")).map_or("", String::as_str)
    }

    /// Whether it belongs to a Compose service. An image that Compose has built passes the labels
    /// of the project and the service on to any container.
    pub(super) fn is_service(&self) -> bool {
        let is_inherited = self.image.config.labels.contains_key("com.docker.compose.project")
            && self.label("oneoff").is_empty();
        !self.label("project").is_empty() && !self.label("service").is_empty() && !is_inherited
    }

    pub(super) fn service(&self) -> &str {
        if self.is_service() { self.label("service") } else { self.name() }
    }

    pub(super) fn is_running(&self) -> bool {
        self.state.running
    }

    /// Returns the published ports, each with the container's port.
    pub(super) fn bindings(&self) -> impl Iterator<Item = (&String, &Binding)> {
        let ports = self.host.port_bindings.iter();
        ports.flat_map(|(port, all)| all.iter().flatten().map(move |it| (port, it)))
    }

    /// Whether a mode such as `container:vpn` refers to this container.
    pub(super) fn is_target_of(&self, mode: &str) -> bool {
        let target = mode.strip_prefix("container:");
        target.is_some_and(|it| it == self.name() || (it.len() >= 12 && self.id.starts_with(it)))
    }

    /// Returns the name and the target of each volume.
    pub(super) fn volumes(&self) -> impl Iterator<Item = (&str, &str)> {
        let volumes = self.mounts.iter().filter(|mount| mount.kind == "volume");
        volumes.map(|mount| (&*mount.name, &*mount.destination))
    }

    /// Returns the endpoints on user-defined networks.
    pub(super) fn networks(&self) -> impl Iterator<Item = (&String, &Endpoint)> {
        let all = self.network_settings.networks.iter();
        all.filter(|(name, _)| !matches!(name.as_str(), "bridge" | "host" | "none"))
    }

    /// Returns the name of a network on which both containers are.
    pub(super) fn common_network(&self, other: &Self) -> Option<&str> {
        if self.is_target_of(&other.host.network_mode) {
            return Some(self.name());
        }
        if other.is_target_of(&self.host.network_mode) {
            return Some(&self.host.network_mode);
        }
        let mut names = self.networks().map(|(name, _)| name.as_str());
        names.find(|name| other.networks().any(|(it, _)| it == name))
    }

    pub(super) fn binds(&self) -> impl Iterator<Item = &Mount> {
        self.mounts.iter().filter(|mount| mount.kind == "bind")
    }

    pub(super) fn has_socket(&self) -> bool {
        self.binds().any(|mount| is_socket_path(&mount.source))
    }

    pub(super) fn is_traefik(&self) -> bool {
        let program = self.config.entrypoint.iter().chain(&self.config.cmd).take(1);
        let title = self.config.labels.get("org.opencontainers.image.title");
        let mut names = program
            .chain([&self.config.image])
            .chain(title)
            .filter_map(|it| it.rsplit('/').next()?.split([':', '@']).next());
        self.is_running() && names.any(|name| name.eq_ignore_ascii_case("traefik"))
    }

    /// Whether it is a Traefik, and `other` has labels for it.
    pub(super) fn routes_to(&self, other: &Self) -> bool {
        let mut labels = other.config.labels.iter();
        self.is_traefik()
            && labels.any(|(key, value)| key.starts_with("traefik.") && value != "false")
    }

    /// Whether its variables or arguments have a name by which it reaches `other`.
    pub(super) fn mentions(&self, other: &Self) -> bool {
        let shared = other.networks().filter(|(name, _)| self.networks().any(|it| it.0 == *name));
        let names: Vec<&str> = shared
            .flat_map(|(_, it)| it.aliases.iter().map(String::as_str).chain([other.name()]))
            .collect();
        let texts = self.config.env.iter().chain(&self.config.cmd).chain(&self.config.entrypoint);
        let mut words =
            texts.flat_map(|it| it.split(|c: char| !c.is_alphanumeric() && !"-_.".contains(c)));
        words.any(|word| names.contains(&word))
    }

    /// Whether it mounts a volume of `other`, by name or by path.
    fn uses_volume_of(&self, other: &Self) -> bool {
        other.mounts.iter().filter(|it| it.kind == "volume").any(|volume| {
            let dir = Path::new(&volume.source);
            self.volumes().any(|(name, _)| name == volume.name)
                || (dir.is_absolute() && self.binds().any(|it| reaches(Path::new(&it.source), dir)))
        })
    }

    /// Whether the two can only move together.
    pub(super) fn is_tied_to(&self, other: &Self) -> bool {
        let needs = |one: &Self, two: &Self| one.uses_volume_of(two) || one.routes_to(two);
        self.common_network(other).is_some() || needs(self, other) || needs(other, self)
    }
}

/// Returns the name of the project for a container from `docker run`.
pub(super) fn project_name(container: &str) -> String {
    container.to_ascii_lowercase().replace('.', "-")
}

/// Groups containers by project, without those of `compose run`. A container from `docker run` is a
/// project together with those that use its network stack.
pub(super) fn projects(all: &[Container]) -> Projects {
    let mut projects = BTreeMap::<String, Vec<Container>>::new();
    for container in all.iter().filter(|it| it.label("oneoff") != "True") {
        let mut name = container.label("project").to_owned();
        if !container.is_service() {
            let mode = &container.host.network_mode;
            let owner = all.iter().find(|it| !it.is_service() && it.is_target_of(mode));
            name = project_name(owner.unwrap_or(container).name());
            if all.iter().any(|it| it.is_service() && it.label("project") == name) {
                name.push_str("-container");
            }
        }
        projects.entry(name).or_default().push(container.clone());
    }
    projects
}

/// Splits projects into the smallest batches that are not tied to each other.
pub(super) fn batches(projects: Projects) -> Vec<Projects> {
    let mut batches: Vec<Projects> = Vec::new();
    for (name, own) in projects {
        let is_tied = |other: &Container| own.iter().any(|it| it.is_tied_to(other));
        let tied = batches.extract_if(.., |batch| batch.values().flatten().any(is_tied));
        let mut merged: BTreeMap<_, _> = tied.flatten().collect_map();
        merged.insert(name, own);
        batches.push(merged);
    }
    batches
}
