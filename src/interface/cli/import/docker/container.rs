//! Docker's containers, and their grouping into projects.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde_json::Value;

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

pub(super) fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// Whether Docker has generated this name of a volume.
pub(super) fn is_anonymous(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the variables of a container or an image.
pub(super) fn environment(object: &Value) -> BTreeMap<&str, &str> {
    items(&object["Config"]["Env"]).iter().filter_map(|it| text(it).split_once('=')).collect()
}

/// The output of `docker inspect` for a container and for its image.
#[derive(Clone)]
pub(super) struct Container {
    pub json: Value,
    pub image: Value,
}

impl Container {
    pub(super) fn id(&self) -> &str {
        text(&self.json["Id"])
    }

    pub(super) fn name(&self) -> &str {
        text(&self.json["Name"]).trim_start_matches('/')
    }

    pub(super) fn config(&self, key: &str) -> &Value {
        &self.json["Config"][key]
    }

    pub(super) fn host(&self, key: &str) -> &Value {
        &self.json["HostConfig"][key]
    }

    /// Returns one of Compose's labels.
    pub(super) fn label(&self, key: &str) -> &str {
        text(&self.config("Labels")[format!("com.docker.compose.{key}")])
    }

    /// Whether it belongs to a Compose service. An image that Compose has built passes the labels
    /// of the project and the service on to any container.
    pub(super) fn is_service(&self) -> bool {
        let is_inherited = self.image["Config"]["Labels"]["com.docker.compose.project"].is_string()
            && self.label("oneoff").is_empty();
        !self.label("project").is_empty() && !self.label("service").is_empty() && !is_inherited
    }

    pub(super) fn service(&self) -> &str {
        if self.is_service() { self.label("service") } else { self.name() }
    }

    pub(super) fn is_running(&self) -> bool {
        self.json["State"]["Running"] == true
    }

    /// Whether a mode such as `container:vpn` refers to this container.
    pub(super) fn is_target_of(&self, mode: &Value) -> bool {
        let target = text(mode).strip_prefix("container:");
        target.is_some_and(|it| it == self.name() || (it.len() >= 12 && self.id().starts_with(it)))
    }

    pub(super) fn mounts(&self) -> &[Value] {
        items(&self.json["Mounts"])
    }

    /// Returns the name and the target of each volume.
    pub(super) fn volumes(&self) -> impl Iterator<Item = (&str, &str)> {
        let volumes = self.mounts().iter().filter(|mount| mount["Type"] == "volume");
        volumes.map(|mount| (text(&mount["Name"]), text(&mount["Destination"])))
    }

    /// Returns the endpoints on user-defined networks.
    pub(super) fn networks(&self) -> impl Iterator<Item = (&String, &Value)> {
        entries(&self.json["NetworkSettings"]["Networks"])
            .filter(|(name, _)| !matches!(name.as_str(), "bridge" | "host" | "none"))
    }

    /// Returns the name of a network on which both containers are.
    pub(super) fn common_network(&self, other: &Self) -> Option<&str> {
        if self.is_target_of(other.host("NetworkMode")) {
            return Some(self.name());
        }
        if other.is_target_of(self.host("NetworkMode")) {
            return Some(text(self.host("NetworkMode")));
        }
        let mut names = self.networks().map(|(name, _)| name.as_str());
        names.find(|name| other.networks().any(|(it, _)| it == name))
    }

    /// Whether the two can only move together.
    pub(super) fn is_tied_to(&self, other: &Self) -> bool {
        self.common_network(other).is_some()
            || self.volumes().any(|(name, _)| other.volumes().any(|(it, _)| it == name))
    }
}

/// Returns the name of the project for a container from `docker run`.
pub(super) fn project_name(container: &str) -> String {
    container.to_ascii_lowercase().replace('.', "-")
}

/// Groups containers by project, without those of `compose run`. A container from `docker run` is a
/// project together with those that use its network stack.
pub(super) fn projects(all: &[Container]) -> BTreeMap<String, Vec<Container>> {
    let mut projects = BTreeMap::<String, Vec<Container>>::new();
    for container in all.iter().filter(|it| it.label("oneoff") != "True") {
        let mut name = container.label("project").to_owned();
        if !container.is_service() {
            let mode = container.host("NetworkMode");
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

/// Splits projects into the smallest batches that share no volume or network with each other.
pub(super) fn batches(
    projects: BTreeMap<String, Vec<Container>>,
) -> Vec<BTreeMap<String, Vec<Container>>> {
    let mut batches: Vec<BTreeMap<String, Vec<Container>>> = Vec::new();
    for (name, own) in projects {
        let is_tied = |other: &Container| own.iter().any(|it| it.is_tied_to(other));
        let tied = batches.extract_if(.., |batch| batch.values().flatten().any(is_tied));
        let mut merged: BTreeMap<_, _> = tied.flatten().collect();
        merged.insert(name, own);
        batches.push(merged);
    }
    batches
}
