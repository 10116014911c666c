//! Mounts of Docker's socket, which a node can answer with a read-only Docker Engine API.
//!
//! Pure: no I/O, clock or randomness.

use std::path::{Component, Path, PathBuf};

use serde_json::{Map, Value};

use crate::bind_mount::{bind_mounts, items, mount_type};
use crate::{Node, Task, grant, job_meta};

/// Node attribute that has the value of `client.docker_api.enabled`, if that is set.
pub const NODE_ATTRIBUTE: &str = "stead.docker_api";

/// Host paths of the sockets of Docker and of Podman.
pub const PATHS: [&str; 4] = [
    "/var/run/docker.sock",
    "/run/docker.sock",
    "/var/run/podman/podman.sock",
    "/run/podman/podman.sock",
];

/// Returns whether a mount's source is one of [`PATHS`].
pub fn is_socket_path(source: impl AsRef<Path>) -> bool {
    PATHS.iter().any(|path| source.as_ref() == Path::new(path))
}

/// Returns whether a mount of one of [`PATHS`] works on the node, even without Docker and without
/// the permission to mount host paths.
pub fn is_served_by(node: &Node) -> bool {
    node.attributes.get(NODE_ATTRIBUTE).is_some_and(|value| value == "true")
}

/// Removes the bind mounts whose source satisfies `is_served` from a container's `config`, and
/// returns their targets. An entry with an invalid target stays, for the driver to report.
pub fn take_mounts(
    config: &mut Map<String, Value>,
    is_served: impl Fn(&str) -> bool,
) -> Vec<PathBuf> {
    let target_of = |entry: &Value| {
        let (source, target) = match entry.as_str() {
            Some(text) => {
                let mut parts = text.split(':');
                (parts.next()?, parts.next()?)
            }
            None if mount_type(entry) == "bind" => {
                (entry["source"].as_str()?, entry["target"].as_str()?)
            }
            None => return None,
        };
        let target = Path::new(target);
        let is_plain = target.components().all(|part| part != Component::ParentDir);
        let is_valid = is_plain && target.is_absolute() && target.parent().is_some();
        (is_valid && is_served(source)).then(|| target.to_owned())
    };
    let mut targets = Vec::new();
    for key in ["volumes", "mount", "mounts"] {
        let (before, mut kept) = (targets.len(), Vec::new());
        for entry in items(config, key) {
            match target_of(entry) {
                Some(target) => targets.push(target),
                None => kept.push(entry.clone()),
            }
        }
        if targets.len() > before {
            config.insert(key.to_owned(), Value::Array(kept));
        }
    }
    targets
}

/// The value of [`job_meta::DOCKER_SOCKET_META`] that selects stead's socket.
#[doc(hidden)]
pub const READ_ONLY: &str = "read-only";

pub(crate) fn parse_read_only(text: &str) -> job_meta::Parsed<bool> {
    match text {
        READ_ONLY => Ok(true),
        "host" => Ok(false),
        _ => Err("`read-only` or `host`"),
    }
}

/// Whether the task must get stead's socket even if the host has Docker's. An invalid value counts.
#[doc(hidden)]
pub fn is_read_only(task: &Task) -> bool {
    let entry = job_meta::docker_socket(task);
    entry.is_set() && entry.value() != Some(false)
}

/// Whether the task has a bind mount of one of [`PATHS`].
#[doc(hidden)]
pub fn is_mounted_by(task: &Task) -> bool {
    task.config.iter().flat_map(bind_mounts).any(|mount| is_socket_path(mount.source))
}

/// Whether the node serves the task. A grant applies unless the node has its own setting.
#[doc(hidden)]
pub fn is_served_to(task: &Task, node: &Node) -> bool {
    let is_granted = grant::has(task, grant::SOCKET) && grant::is_honored_by(node);
    is_served_by(node) || (is_granted && !node.attributes.contains_key(NODE_ATTRIBUTE))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_valid_mounts_of_the_socket_are_taken() {
        let mut config = json!({
            "volumes": ["/run/docker.sock:/a:ro", "/srv:/srv", "/run/docker.sock:relative"],
            "mount": {"type": "bind", "source": "/var/run/docker.sock", "target": "/b"},
        });
        let targets = take_mounts(config.as_object_mut().unwrap(), |path| is_socket_path(path));
        assert_eq!(targets, ["/a", "/b"].map(PathBuf::from));
        let kept = json!({"volumes": ["/srv:/srv", "/run/docker.sock:relative"], "mount": []});
        assert_eq!(config, kept);
    }

    #[test]
    fn only_the_usual_paths_are_sockets() {
        assert!(is_socket_path("/run/docker.sock") && is_socket_path("/var//run/./docker.sock"));
        assert!(!is_socket_path("run/docker.sock") && !is_socket_path("/srv/docker.sock"));
    }
}
