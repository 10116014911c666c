//! Finds the database servers of a job file that only its own tasks use. Such a server needs a port or a
//! service to be found by them, but has no client while they are down.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde_json::json;
use stead_model::bind_mount::items;
use stead_model::image_pin::{self, ImageName};
use stead_model::task_network::TaskNetwork;
use stead_model::{Job, Task, TaskGroup, fixed_address, project};

use crate::ports;

/// The names of images, with their default port.
const SERVERS: [(&str, i64); 4] = [
    ("postgres postgresql postgis pgvector pgvecto-rs timescaledb", 5432),
    ("mariadb mysql", 3306),
    ("mongo mongodb", 27017),
    ("redis valkey", 6379),
];

fn default_port(task: &Task) -> Option<i64> {
    let name = ImageName::parse(image_pin::image_of(task)?)?.repository.rsplit('/').next()?;
    SERVERS.iter().find(|it| it.0.split(' ').any(|it| it == name)).map(|it| it.1)
}

/// Returns the groups and names of those tasks. `is_known` returns whether anything outside the job has a name.
pub fn find(job: &Job, is_known: &dyn Fn(&str) -> bool) -> BTreeSet<(String, String)> {
    let has_client =
        image_pin::tasks(job).any(|(_, it)| it.lifecycle.is_none() && default_port(it).is_none());
    image_pin::tasks(job)
        .filter(|(group, task)| {
            has_client && !project::is_project(job) && is_own(group, task, is_known)
        })
        .map(|(group, task)| (group.name.clone(), task.name.clone()))
        .collect()
}

fn is_own(group: &TaskGroup, task: &Task, is_known: &dyn Fn(&str) -> bool) -> bool {
    let Some(default) = default_port(task) else { return false };
    let (is_alone, settings) =
        (group.tasks.len() == 1, json!([task.config, task.env, task.templates]).to_string());
    let mut own = ports::of(group).filter(|port| {
        let number = ports::target(port);
        let is_listed =
            task.config.iter().flat_map(|it| items(it, "ports")).any(|it| *it == port.label);
        is_alone
            || is_listed
            || number == default
            || settings.contains(&format!("PORT_{}", port.label))
            || settings
                .split(|it: char| !it.is_ascii_digit())
                .any(|it| number > 0 && it.parse() == Ok(number))
    });
    let is_routed =
        |label: &str| group.all_services().any(|it| it.port_label == label && !it.tags.is_empty());
    group.task_network(task) != TaskNetwork::Host
        && task.resources.networks.is_empty()
        && group.networks.iter().all(|it| !it.mode.starts_with("cni/"))
        && fixed_address::aliases(task).next().is_none()
        && !is_routed(&default.to_string())
        && own.all(|it| it.value == 0 && !is_routed(&it.label))
        && group.all_services().all(|it| !it.name.contains("${") && !is_known(&it.name))
}
