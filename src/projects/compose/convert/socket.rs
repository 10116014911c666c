//! Selects the socket that a service gets for Docker's, and recognizes apps that need to write to it.

use stead_model::docker_socket::{READ_ONLY, is_mounted_by, is_socket_path};
use stead_model::{Job, job_meta};

use super::Context;
use super::hcl::Value;
use super::mounts::{collect, has_docker_socket};
use crate::project::{MountKind, Service};
use crate::{Diagnostic, Project};

/// Key of a service.
pub(crate) const KEY: &str = "x-stead-docker-socket";

/// Marks a service that was deployed before [`KEY`] existed. No file can have this key.
const INHERITED: &str = "inherited socket";

/// Parts of the image names of apps that control containers, and their replacement.
const CONTROLLERS: [(&str, &str); 6] = [
    ("watchtower ouroboros", "`x-stead-auto-update` updates images"),
    (
        "portainer dockge yacht komodo arcane dockhand coolify dokploy nextcloud/all-in-one",
        "stead's web UI manages apps",
    ),
    ("sablier lazytainer", "`x-stead-sleep-after` stops idle apps"),
    ("docker-volume-backup nautical-backup", "stead's backups include volumes"),
    ("autoheal deunhealth ofelia docker-gen acme-companion", "check whether you still need it"),
    ("runner woodpecker jenkins pterodactyl/wings", "give it a Docker-in-Docker service"),
];

fn is_selected(service: &Service) -> bool {
    [KEY, INHERITED].iter().any(|key| service.extensions.contains_key(*key))
}

/// Whether the service requests the socket of the host's Docker.
pub(super) fn is_of_host(service: &Service) -> bool {
    service.extensions.get(KEY).is_some_and(|key| key.value == "host")
}

/// Returns a warning if the service is known to start, stop or enter containers, and its file does
/// not select a socket.
pub fn control_warning(service: &Service) -> Option<Diagnostic> {
    if !has_docker_socket(service) || is_selected(service) {
        return None;
    }
    let image = service.image.as_str();
    let known = CONTROLLERS.iter().find(|(names, _)| names.split(' ').any(|it| image.contains(it)));
    // The switches of the common proxies for the socket.
    let switches = ["POST", "ALLOW_START", "ALLOW_STOP", "ALLOW_RESTARTS"];
    let forwards = switches
        .iter()
        .filter_map(|name| service.environment.get(*name))
        .any(|it| it.as_str() == "1");
    let advice =
        known.map(|it| it.1).or_else(|| forwards.then_some("check the apps that use it"))?;
    let message = format!(
        "`{}` needs to control containers, but stead's Docker socket is read-only",
        service.name
    );
    let hint = format!(
        "{advice}. To accept this, set `{KEY}: {READ_ONLY}` in the service; with `host`, it \
         controls the containers of an installed Docker"
    );
    Some(Diagnostic::warning(service.location_of("volumes"), message).with_hint(hint))
}

/// Returns the `meta` entry of a service that mounts the socket and lacks [`KEY`].
pub(super) fn default_meta(cx: &mut Context<'_>, service: &Service) -> Option<(String, Value)> {
    cx.out.diagnostics.extend(control_warning(service));
    let is_mounted = collect(cx.project, service).iter().any(
        |(_, it)| matches!(&it.kind, MountKind::Bind { source, .. } if is_socket_path(source)),
    );
    (is_mounted && !is_selected(service))
        .then(|| (job_meta::DOCKER_SOCKET_META.to_owned(), READ_ONLY.into()))
}

/// Lets the services that an earlier release has deployed keep the host's socket.
pub(crate) fn inherit(project: &mut Project, stored: Option<&Job>) {
    let tasks = stored.iter().flat_map(|job| &job.task_groups).flat_map(|group| &group.tasks);
    for task in tasks.filter(|it| is_mounted_by(it) && !job_meta::docker_socket(it).is_set()) {
        if let Some(service) = project.services.iter_mut().find(|it| it.name == task.name) {
            service.extensions.entry(INHERITED.to_owned()).or_default();
        }
    }
}
