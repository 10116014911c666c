//! Mounts of Docker's socket, which a node can answer with a read-only Docker Engine API.
//!
//! Pure: no I/O, clock or randomness.

use std::path::Path;

use crate::Node;

/// Node attribute that is `true` if `client.docker_api` is enabled.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_usual_paths_are_sockets() {
        assert!(is_socket_path("/run/docker.sock") && is_socket_path("/var//run/./docker.sock"));
        assert!(!is_socket_path("run/docker.sock") && !is_socket_path("/srv/docker.sock"));
    }
}
