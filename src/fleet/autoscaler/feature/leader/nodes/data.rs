//! Remembers where a server may have data, because files outlive the allocations that wrote them.
//!
//! A writable bind mount keeps any server. A server that is away can neither report its volumes nor
//! be drained, so any earlier sign of data keeps it too.

use std::collections::BTreeSet;
use std::path::Path;

use serde::{Deserialize, Serialize};
use stead_feature::Store;
use stead_model::host_data::{is_unconfined, writable_paths};
use stead_model::{Allocation, ClientStatus, Node, NodeStatus};
use stead_sys::text::excerpt;

use super::facts;
use crate::nodes::Candidate;

/// Node metadata with the directories whose files may be lost, separated by commas.
const DISPOSABLE_KEY: &str = "stead_disposable_paths";
/// Sources of bind mounts that have no lasting data.
const WITHOUT_DATA: &str = "/dev,/etc/localtime,/etc/timezone,/proc,/run,/sys,/var/run,\
    ${NOMAD_ALLOC_DIR},${NOMAD_SECRETS_DIR},${NOMAD_TASK_DIR}";
/// Further paths are recorded as `/`.
const MAX_PATHS: usize = 100;

/// The signs of data that a server has shown so far.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Signs {
    /// The sources of writable bind mounts.
    paths: BTreeSet<String>,
    /// The first volume or sticky ephemeral disk.
    volume: Option<String>,
    /// The first allocation that could write any path.
    unconfined: Option<String>,
}

/// Returns whether `path` is in one of the directories in `list`.
fn is_within(path: &str, list: &str) -> bool {
    let mut dirs = list.split(',').map(str::trim).filter(|dir| !dir.is_empty());
    dirs.any(|dir| dir == "/" || (Path::new(path).starts_with(dir) && !path.contains("/..")))
}

impl Signs {
    fn add(&mut self, alloc: &Allocation) {
        let Some(group) = alloc.group() else { return };
        for path in writable_paths(group).filter(|it| !is_within(it, WITHOUT_DATA)).map(excerpt) {
            let fits = self.paths.len() < MAX_PATHS || self.paths.contains(&path);
            self.paths.insert(if fits { path } else { "/".to_owned() });
        }
        let disk = &group.ephemeral_disk;
        if (disk.sticky || disk.migrate) && alloc.client_status != ClientStatus::Pending {
            self.volume
                .get_or_insert_with(|| format!("ephemeral disk of {}", excerpt(&alloc.name)));
        }
        if is_unconfined(group) {
            self.unconfined.get_or_insert_with(|| format!("files of {}", excerpt(&alloc.name)));
        }
    }

    /// Names the data that keeps the server of `node`.
    fn obstacles(self, node: &Node) -> Vec<String> {
        let disposable = node.meta.get(DISPOSABLE_KEY).map_or("", String::as_str);
        let mut names: Vec<String> =
            self.paths.into_iter().filter(|path| !is_within(path, disposable)).collect();
        if node.status != NodeStatus::Ready {
            names.extend(self.volume);
            names.extend(self.unconfined.filter(|_| !is_within("/", disposable)));
        }
        names
    }

    fn read(store: &Store, server: &str) -> Result<Self, String> {
        Ok(store.get::<Self>(&path(server)).map_err(|error| error.text)?.unwrap_or_default())
    }

    /// Adds the allocations that the state still has.
    fn updated(mut self, store: &Store, server: &str) -> Self {
        let state = store.0.state();
        for node in facts::nodes(&state, server) {
            for alloc in state.allocs_by_node(&node.id) {
                self.add(alloc);
            }
        }
        self
    }
}

pub(super) fn path(server: &str) -> String {
    format!("autoscaler/data/{server}")
}

/// Names the data that keeps `server`, whose newest node is `node`, besides its current volumes.
pub(super) fn obstacles(store: &Store, server: &str, node: &Node) -> Vec<String> {
    match Signs::read(store, server) {
        Ok(signs) => signs.updated(store, server).obstacles(node),
        Err(error) => vec![error],
    }
}

/// Stores the new signs of data on a server.
pub(super) async fn record(store: &Store, candidate: &Candidate) -> Result<(), String> {
    let server = &candidate.server.name;
    let stored = Signs::read(store, server)?;
    let mut signs = stored.clone().updated(store, server);
    if let Some(node) = candidate.node.as_ref().filter(|_| signs.volume.is_none()) {
        let is_volume = |name: &&String| {
            !signs.paths.contains(*name) && signs.unconfined.as_ref() != Some(*name)
        };
        let volume = node.volumes.iter().find(is_volume).cloned();
        signs.volume = volume;
    }
    if signs != stored {
        store.put(&path(server), &signs).await.map_err(|error| error.text)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn kept(task: &Value, status: &str, disposable: &str) -> String {
        let job = json!({ "TaskGroups": [{ "Name": "g", "Tasks": [task] }] });
        let alloc = json!({ "Name": "j.g[0]", "TaskGroup": "g", "Job": job });
        let alloc: Allocation = serde_json::from_value(alloc).unwrap();
        let node = json!({ "Status": status, "Meta": { DISPOSABLE_KEY: disposable } });
        let node: Node = serde_json::from_value(node).unwrap();
        let mut signs = Signs::default();
        signs.add(&alloc);
        signs.obstacles(&node).join(" ")
    }

    #[test]
    fn a_writable_bind_mount_keeps_a_running_server() {
        for (volume, disposable, expected) in [
            ("/srv/notes:/a", "", "/srv/notes"),
            ("/srv/notes:/a", "/srv/note,", "/srv/notes"),
            ("/srv/notes:/a", "/var/log, /srv", ""),
            ("/run/../srv:/a", "", "/run/../srv"),
            ("${NOMAD_META_dir}:/a", "", "${NOMAD_META_dir}"),
            ("${NOMAD_ALLOC_DIR}/a:/a", "", ""),
            ("/srv/notes:/a:ro", "", ""),
            ("/var/run/docker.sock:/a", "", ""),
        ] {
            let task = json!({ "Driver": "docker", "Config": { "volumes": [volume] } });
            assert_eq!(kept(&task, "ready", disposable), expected, "{volume}");
        }
    }

    #[test]
    fn a_raw_exec_task_keeps_a_dead_server() {
        let task = json!({ "Driver": "raw_exec" });
        assert_eq!(kept(&task, "down", "/srv"), "files of j.g[0]");
        assert_eq!(kept(&task, "down", "/"), "");
        assert_eq!(kept(&task, "ready", ""), "");
    }
}
