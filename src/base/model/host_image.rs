//! Images that a task reads from a path on its node, such as `oci:/srv/app`.
//!
//! The agent reads such a path as root, so it needs the operator's permission. The servers
//! authorize a path that is written in the job. Any other path, such as the result of
//! interpolation, is read only on nodes that allow bind mounts of host paths.
//!
//! Pure: no I/O, clock or randomness.

use crate::{Constraint, Node, Task};

/// Node attribute that is `true` if containers may use any path of the host.
pub const HOST_PATHS_ATTRIBUTE: &str = "driver.docker.volumes.enabled";

const TRANSPORTS: [&str; 3] = ["oci:", "oci-archive:", "docker-archive:"];

/// Returns the task's `image` as written in the job, if it names a path on the node.
pub fn written(task: &Task) -> Option<&str> {
    let image = task.config.as_ref()?.get("image")?.as_str()?;
    // A relative path is in the task directory, unless interpolation makes it absolute.
    let path = TRANSPORTS.iter().find_map(|transport| image.strip_prefix(transport))?;
    path.starts_with(['/', '$']).then_some(image)
}

/// Whether the task's image is an archive in its own directory: Docker's `load`, or Podman's
/// archive with a relative path.
pub fn is_in_task_dir(task: &Task) -> bool {
    let option = |key: &str| task.config.as_ref()?.get(key)?.as_str();
    let is_archive = |image: &str| TRANSPORTS[1..].iter().any(|prefix| image.starts_with(prefix));
    option("load").is_some_and(|path| !path.is_empty())
        || (task.driver == "podman"
            && option("image").is_some_and(is_archive)
            && written(task).is_none())
}

/// Whether `reference` could name a path on a node, with or without a prefix such as `docker://`.
pub fn may_be_path(reference: &str) -> bool {
    TRANSPORTS.iter().any(|transport| reference.contains(&format!("{transport}/")))
}

/// Whether the node lets every job use its paths.
pub fn is_open(node: &Node) -> bool {
    node.attributes.get(HOST_PATHS_ATTRIBUTE).is_some_and(|value| value == "true")
}

/// Returns the constraint that selects the nodes for which [`is_open`] holds.
pub fn constraint() -> Constraint {
    Constraint {
        left: format!("${{attr.{HOST_PATHS_ATTRIBUTE}}}"),
        right: "true".to_owned(),
        operator: "=".to_owned(),
    }
}
