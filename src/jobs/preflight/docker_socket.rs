//! Mounts of Docker's socket, and container labels on nodes that do not serve Docker's API.
//! Pure: no I/O, clock or randomness.

use stead_driver::Settings;
use stead_http::preflight::{HostResource, Preflight};
use stead_model::bind_mount::{bind_mounts, items};
use stead_model::docker_socket::{is_mounted_by, is_read_only, is_served_to, is_socket_path};
use stead_model::{Node, grant, project};

use super::Subject;
use super::requirements::{AgentSetting, Requirement};

pub(super) fn check(subject: Subject<'_>, found: &mut Preflight) {
    let task = subject.task;
    let Some(config) = task.config.as_ref().filter(|_| task.is_container()) else { return };
    let sources = bind_mounts(config).into_iter().map(|mount| mount.source);
    let sockets = sources.filter(|path| is_socket_path(path));
    let is_served = !subject.on_all_nodes(|node| !is_served_to(task, node));
    if is_read_only(task) && is_mounted_by(task) {
        if subject.on_all_nodes(|node| !grant::is_honored_by(node)) {
            return found.warnings.push(format!(
                "task {:?} will not start: its node would mount the socket of an installed Docker; \
                 hint: upgrade the node, or set `x-stead-docker-socket: host`",
                task.name
            ));
        }
        found.warnings.extend((!is_served).then(|| {
            format!(
                "task {:?} will not start: it mounts Docker's socket, which needs root or an Admin \
                 as the submitter and a node that does not disable it, or `{}` in the agent's \
                 configuration",
                task.name,
                AgentSetting::DockerApi.hcl()
            )
        }));
        return;
    }
    if is_served {
        for path in sockets.filter(|_| project::is_project(subject.job)) {
            let warning = format!(
                "task {:?}: Docker's socket is read-only at {path:?}: the service can list \
                 containers and read their logs, but not start or stop them; hint: start \
                 Docker, or set `x-stead-docker-socket: read-only` to accept that",
                task.name
            );
            found
                .host_checks
                .push(subject.host_check(HostResource::File(path.to_owned()), warning));
        }
        return;
    }
    // Another project may read the labels of a project without any setting.
    if !items(config, "labels").is_empty() && !project::is_project(subject.job) {
        found.warnings.push(format!(
            "task {:?}: `labels` has no effect: no node that it may use serves Docker's API; hint: \
             use a service's `tags`, or set `{}` in the agent's configuration",
            task.name,
            AgentSetting::DockerApi.hcl()
        ));
    }
    let forbids_mounts = |node: &Node| {
        !project::may_mount_host_paths(task)
            && Settings::from_attributes(&node.attributes).is_some_and(|settings| !settings.volumes)
    };
    for path in sockets {
        let cause = format!("it mounts {path:?}");
        let warning = Requirement { setting: AgentSetting::DockerApi, cause }.warning(task);
        // A node that allows host paths may have the socket of a real Docker.
        let mut check = subject.host_check(HostResource::File(path.to_owned()), warning);
        check.nodes.retain(|node| !forbids_mounts(node));
        if check.nodes.is_empty() {
            found.warnings.push(check.warning);
        } else {
            found.host_checks.push(check);
        }
    }
}
