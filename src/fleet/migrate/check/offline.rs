//! The conditions of a job's start that only an agent can test.
//! Pure: no I/O, clock or randomness.

use stead_model::bind_mount::{bind_mounts, device_paths};
use stead_model::{Job, Task};

use super::{UNVERIFIED, is_generated};

/// Returns a step for each task that depends on more than its image or program, and for each group
/// that does not fit on one node.
pub(super) fn unverified(job: &Job) -> Vec<String> {
    let tasks = job.task_groups.iter().flat_map(|group| &group.tasks);
    let step = |task: &Task| {
        let config = || task.config.iter();
        let is_dynamic = |it: &stead_model::task::Template| {
            let start = if it.left_delim.is_empty() { "{{" } else { &it.left_delim };
            it.envvars || !it.source_path.is_empty() || it.embedded_tmpl.contains(start)
        };
        let parts = [
            ("templates", task.templates.iter().any(is_dynamic)),
            (
                "kernel settings",
                config().any(|it| it.contains_key("sysctl") || it.contains_key("ulimit")),
            ),
            ("secrets", !task.secrets.is_empty()),
            ("artifacts", !task.artifacts.is_empty()),
            ("user", task.user.contains(char::is_alphabetic)),
            ("devices", config().flat_map(device_paths).next().is_some()),
            ("mounts", config().flat_map(bind_mounts).any(|it| it.source.starts_with(['/', '$']))),
        ];
        let parts: Vec<_> =
            parts.into_iter().filter_map(|(name, has)| has.then_some(name)).collect();
        (!parts.is_empty()).then(|| {
            format!(
                "{UNVERIFIED}task {:?}: only an agent can check its {}",
                task.name,
                parts.join(", ")
            )
        })
    };
    let is_spread = |group: &&stead_model::TaskGroup| {
        let mut constraints = stead_model::connect::constraints(job, group);
        group.count > 1
            && (constraints.any(|it| it.operator.starts_with("distinct_"))
                || group.networks.iter().any(|it| !it.reserved_ports.is_empty()))
    };
    let spread = job.task_groups.iter().filter(is_spread);
    let spread =
        spread.map(|group| format!("{UNVERIFIED}group {:?} needs several nodes", group.name));
    tasks.filter(|task| !is_generated(task)).filter_map(step).chain(spread).collect()
}
