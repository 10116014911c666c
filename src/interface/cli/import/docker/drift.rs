//! Compares a container with the service that would replace it.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::path::Path;

use stead_client::volume::local_data::TRANSIENT_DIRS;
use stead_compose::project::{Mount, MountKind, Service};
use stead_compose::{Project, Text};
use stead_image::Reference;

use super::container::{Container, environment, is_anonymous};
use super::inspect::{self, Change};

pub(super) fn is_same_image(one: &str, other: &str) -> bool {
    one.parse::<Reference>().is_ok_and(|one| other.parse().is_ok_and(|it: Reference| it == one))
}

/// Whether the service names the image from which the container was created.
pub(super) fn has_image(service: &Service, container: &Container) -> bool {
    let (image, id) = (service.image.as_str(), &container.image_id);
    service.key("build").is_set()
        || image.strip_prefix("localhost/imported:").is_some_and(|short| id.contains(short))
        || is_same_image(image, &container.config.image)
}

/// Returns the settings that differ, without their values, which may be secret.
pub(super) fn differences(
    project: &Project,
    service: &Service,
    container: &Container,
) -> Vec<String> {
    let mut found = Vec::new();
    if !has_image(service, container) {
        found.push("image".to_owned());
    }
    let (config, image) = (&container.config, &container.image.config);
    let (actual, mut wanted) = (environment(config), environment(image));
    wanted.extend(service.environment.iter().map(|(name, it)| (name.as_str(), it.as_str())));
    let names: BTreeSet<&str> = actual.keys().chain(wanted.keys()).copied().collect();
    let changed = names.into_iter().filter(|name| actual.get(name) != wanted.get(name));
    found.extend(changed.map(|name| format!("variable {name}")));
    for (key, words, actual, inherited) in [
        ("command", &service.command, &config.cmd, &image.cmd),
        ("entrypoint", &service.entrypoint, &config.entrypoint, &image.entrypoint),
    ] {
        let is_same = match words.as_ref().filter(|words| !words.is_empty()) {
            Some(words) => words.iter().map(Text::as_str).eq(actual),
            None => actual.is_empty() || actual == inherited,
        };
        found.extend((!is_same).then(|| key.to_owned()));
    }
    let user = service.user.as_ref().map(Text::as_str).filter(|user| !user.is_empty());
    if user.unwrap_or(&image.user) != config.user {
        found.push("user".to_owned());
    }
    for port in container.bindings().filter_map(|(_, it)| it.host_port.parse::<u16>().ok()) {
        let is_published = port > 0 && container.host.network_mode != "host";
        if is_published && !has_port(service, port) {
            found.push(format!("port {port}"));
        }
    }
    for mount in container.mounts.iter().filter(|it| !has_mount(project, service, it)) {
        found.push(format!("mount at {}", mount.destination));
    }
    for (name, _) in container.networks().filter(|it| !has_network(project, service, it.0)) {
        found.push(format!("network {name}"));
    }
    found
}

pub(super) fn has_port(service: &Service, port: u16) -> bool {
    service
        .ports
        .iter()
        .filter_map(|it| it.published)
        .any(|it| (it.first..=it.last).contains(&port))
}

/// The files lack a network that `docker network connect` has added.
pub(super) fn has_network(project: &Project, service: &Service, name: &str) -> bool {
    service.networks.keys().filter_map(|key| project.networks.get(key)).any(|it| it.name == name)
        || service.network_mode.as_ref().is_some_and(|mode| mode.as_str() == name)
}

pub(super) fn has_mount(project: &Project, service: &Service, actual: &inspect::Mount) -> bool {
    let (target, name) = (Path::new(&actual.destination), actual.name.as_str());
    let mounts = stead_compose::convert::mounts_of(project, service, 0);
    match mounts.into_iter().find(|(mount, _)| Path::new(&mount.target) == target) {
        Some((Mount { kind: MountKind::Bind { source, .. }, .. }, _)) => {
            source == Path::new(&actual.source)
        }
        Some((Mount { kind: MountKind::Volume { source: None, .. }, .. }, _)) => is_anonymous(name),
        Some((_, Some(volume))) => volume == name,
        Some((_, None)) => actual.kind != "bind",
        None => {
            let mut files = service.secrets.iter().chain(&service.configs);
            is_anonymous(name) || files.any(|file| Path::new(&file.target) == target)
        }
    }
}

/// Whether a path is on a mount of the container, so that its layer has only the mount point.
pub(super) fn is_mounted(container: &Container, path: &str) -> bool {
    let mounts = container.mounts.iter().map(|mount| mount.destination.as_str());
    let tmpfs = container.host.tmpfs.keys().map(String::as_str);
    path.ends_with("/docker-init")
        || mounts.chain(tmpfs).chain(["/dev"]).any(|dir| Path::new(path).starts_with(dir))
}

/// Returns the paths in the output of `docker diff` that may hold data.
pub(super) fn written_files<'a>(container: &Container, changes: &'a [Change]) -> Vec<&'a str> {
    let paths = || changes.iter().map(|change| change.path.as_str());
    let parents: BTreeSet<&Path> = paths().filter_map(|path| Path::new(path).parent()).collect();
    let is_data = |path: &&str| {
        !parents.contains(Path::new(path))
            && !path.contains("/__pycache__")
            && !is_mounted(container, path)
            && !TRANSIENT_DIRS.iter().any(|dir| Path::new(path).starts_with(dir))
    };
    paths().filter(is_data).collect()
}
