//! Faults of a valid job that no node can compensate for. They must not replace a working version.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::task::is_built_in_driver;
use stead_model::{Service, Task, TaskGroup};

use super::unsupported::{has_unknown_port, has_unsupported_getter, unknown_ports};

/// Returns the reasons why `task` starts on no node, apart from its driver options and templates.
pub fn start_errors(group: &TaskGroup, task: &Task) -> Vec<String> {
    let mut errors: Vec<String> = unknown_ports(group, task)
        .map(|label| format!("port {label:?} is not in the group's `network`"))
        .collect();
    errors.extend(stead_model::task_network::start_error(group, task));
    if !is_built_in_driver(&task.driver) {
        errors.push(format!("stead has no driver {:?}", task.driver));
    }
    let mount = format!("`volume_mount` in {}", task.driver);
    let unavailable = [
        (task.is_unconfined() && !task.volume_mounts.is_empty(), mount.as_str()),
        (has_unsupported_getter(task), "an artifact from gcs or hg"),
    ];
    let used = unavailable.into_iter().filter(|(is_used, _)| *is_used);
    errors.extend(used.map(|(_, feature)| format!("{feature} is not supported")));
    errors
}

/// Returns a service of `new` whose checks cannot run, although they do in `old`.
pub fn service_with_lost_checks<'a>(old: &TaskGroup, new: &'a TaskGroup) -> Option<&'a Service> {
    let was_checked = |name: &str| {
        old.all_services().any(|service| {
            service.name == name && !service.checks.is_empty() && !has_unknown_port(old, service)
        })
    };
    new.services.iter().find(|service| {
        !service.checks.is_empty() && has_unknown_port(new, service) && was_checked(&service.name)
    })
}
