//! Decides whether a changed group can be updated in place or needs a destructive update.
//!
//! ```text
//! destructive                                       in place
//! tasks added, removed, renamed                     services without connect, their checks
//! driver, user, config, env, artifacts, templates   kill_timeout, kill_signal, leader, lifecycle
//! vault, secrets, identities, csi_plugin            shutdown_delay, actions, dispatch payload
//! volume_mounts, merged meta, logs.disabled         restart (except render_templates), reschedule,
//! cpu, cores, memory, memory_max, devices, numa     migrate, update, disconnect, count, scaling
//! ephemeral_disk, networks, volumes, consul         constraints, affinities, spreads (re-checked)
//! ```
//!
//! Nomad replaces allocations on any template change. Here a change to the template text is applied
//! in place if the task keeps running when the file changes. A task that would restart is replaced
//! instead, so that its instances do not all go down at once.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde_json::Value;
use stead_model::bind_mount::items;
use stead_model::network::NetworkResource;
use stead_model::task::Template;
use stead_model::{Job, Resources, Service, Task, TaskGroup, project, startup};

/// Whether the change to group `name` between two job versions is destructive.
pub fn must_replace(old: &Job, new: &Job, name: &str) -> bool {
    let (Some(a), Some(b)) = (old.group(name), new.group(name)) else { return true };
    if std::ptr::eq(a, b) {
        return false;
    }
    a.tasks.len() != b.tasks.len()
        || disk_differs(a, b, project::is_project(new))
        || a.volumes != b.volumes
        || a.consul != b.consul
        || networks_differ(&a.networks, &b.networks)
        || connect_differs(&a.services, &b.services)
        || b.tasks.iter().any(|task| match a.task(&task.name) {
            None => true,
            Some(before) => {
                let keeps_only_first = project::is_project(new) && a.count.min(b.count) == 1;
                let has_same_config = before.config == task.config
                    || (keeps_only_first && first_config(before) == first_config(task));
                !has_same_config
                    || task_differs(before, task)
                    || stead_model::grant::replaces(before, task)
                    || meta(old, a, before) != meta(new, b, task)
            }
        })
}

/// Returns the `config` of the first replica. An anonymous volume is an entry of `volumes`, but a
/// `mount` with a reference to the index while its service has several replicas.
fn first_config(task: &Task) -> Value {
    let mut config = task.config.clone().unwrap_or_default();
    let short = |mount: &Value| {
        let stem = mount["source"].as_str()?.strip_suffix("${NOMAD_ALLOC_INDEX}")?;
        let (target, mode) =
            (mount["target"].as_str()?, if mount["readonly"] == true { ":ro" } else { "" });
        (mount["type"] == "volume" && mount["volume_options"].is_null())
            .then(|| Value::from(format!("{stem}0:{target}{mode}")))
    };
    let (mut volumes, mut mounts) =
        (items(&config, "volumes").to_vec(), items(&config, "mount").to_vec());
    let count = volumes.len();
    volumes.extend(mounts.iter().filter_map(short));
    mounts.retain(|mount| short(mount).is_none());
    if volumes.len() > count {
        config.insert("volume_driver".to_owned(), "local".into());
    }
    volumes.sort_by_key(Value::to_string);
    config.insert("volumes".to_owned(), volumes.into());
    config.insert("mount".to_owned(), mounts.into());
    config.into()
}

/// Compares all but the `config` and the `meta`.
fn task_differs(a: &Task, b: &Task) -> bool {
    a.driver != b.driver
        || a.is_built_in() != b.is_built_in()
        || a.user != b.user
        || a.env != b.env
        || a.artifacts != b.artifacts
        || templates_differ(a, b)
        || a.vault != b.vault
        || a.consul != b.consul
        || a.secrets != b.secrets
        || a.csi_plugin_config != b.csi_plugin_config
        || a.volume_mounts != b.volume_mounts
        || a.identity != b.identity
        || a.identities != b.identities
        || a.log_config.disabled != b.log_config.disabled
        || a.restart_policy.render_templates != b.restart_policy.render_templates
        || resources_differ(&a.resources, &b.resources)
        || connect_differs(&a.services, &b.services)
}

/// Whether the templates of any task in the group have changed.
pub fn templates_changed(old: &Job, new: &Job, group: &str) -> bool {
    let groups = old.group(group).zip(new.group(group));
    groups.is_some_and(|(old, new)| !old.has_templates_of(new))
}

/// Whether a template change is destructive. New text is applied in place only if the task is
/// long-running and is notified by `signal` or `script`. With `noop` it would miss the change.
fn templates_differ(a: &Task, b: &Task) -> bool {
    let is_long_running = b.lifecycle.as_ref().is_none_or(|lifecycle| lifecycle.sidecar);
    let (a, b) = (&a.templates, &b.templates);
    let same = |(a, b): (&Template, &Template)| {
        let is_notified = matches!(b.change_mode.as_str(), "signal" | "script");
        let keeps_running = is_long_running && is_notified && !b.envvars;
        let rewritten = || Template { embedded_tmpl: b.embedded_tmpl.clone(), ..a.clone() };
        a == b || (keeps_running && !a.embedded_tmpl.is_empty() && rewritten() == *b)
    };
    a.len() != b.len() || !a.iter().zip(b).all(same)
}

/// A project can lower its reservation in place. Version 0.2.0 reserved the whole log limit.
fn disk_differs(a: &TaskGroup, b: &TaskGroup, is_project: bool) -> bool {
    let (a, b) = (&a.ephemeral_disk, &b.ephemeral_disk);
    let only_shrinks = a.size_mb > b.size_mb && (a.sticky, a.migrate) == (b.sticky, b.migrate);
    a != b && !(is_project && only_shrinks)
}

fn resources_differ(a: &Resources, b: &Resources) -> bool {
    a.cpu != b.cpu
        || a.cores != b.cores
        || a.memory_mb != b.memory_mb
        || a.memory_max_mb != b.memory_max_mb
        || a.secrets_mb != b.secrets_mb
        || a.devices != b.devices
        || a.numa != b.numa
        || networks_differ(&a.networks, &b.networks)
}

/// Ports are compared regardless of order.
fn networks_differ(a: &[NetworkResource], b: &[NetworkResource]) -> bool {
    let same = |(a, b): (&NetworkResource, &NetworkResource)| {
        a.mode == b.mode
            && a.mbits == b.mbits
            && a.hostname == b.hostname
            && a.dns == b.dns
            && a.cni == b.cni
            && ports(a) == ports(b)
    };
    a.len() != b.len() || !a.iter().zip(b).all(same)
}

fn ports(network: &NetworkResource) -> BTreeMap<&str, (i64, i64, &str, bool)> {
    let default = |name: &'static str, given: &'_ str| given.is_empty().then_some(name);
    network
        .ports()
        .map(|port| {
            let host = default("default", &port.host_network).unwrap_or(&port.host_network);
            (port.label.as_str(), (port.value, port.to, host, port.ignore_collision))
        })
        .collect()
}

fn connect_differs(a: &[Service], b: &[Service]) -> bool {
    let connects = |services: &[Service]| -> Vec<Value> {
        services.iter().filter_map(|s| s.connect.clone()).collect()
    };
    connects(a) != connects(b)
}

/// Returns a task's effective meta. Task values override group values, which override job values.
fn meta<'a>(job: &'a Job, group: &'a TaskGroup, task: &'a Task) -> BTreeMap<&'a str, &'a str> {
    [&job.meta, &group.meta, &task.meta]
        .into_iter()
        .flatten()
        .filter(|(key, _)| !(startup::is_live_meta(key) && project::is_project(job)))
        .filter(|(key, value)| !stead_model::standby::is_live_meta(key, value))
        .map(|(key, value)| (key.as_str(), value.as_str()))
        .collect()
}

#[cfg(test)]
mod tests {
    use stead_model::task::Lifecycle;

    use super::*;

    #[test]
    fn a_task_that_becomes_built_in_is_replaced() {
        let built_in = Task { kind: "connect-proxy:web".to_owned(), ..Task::default() };
        assert!(task_differs(&Task::default(), &built_in));
        assert!(task_differs(&built_in, &Task::default()));
        assert!(!task_differs(&built_in, &built_in));
    }

    #[test]
    fn template_text_changes_in_place_only_if_the_task_keeps_running() {
        let template = |mode: &str, text: &str| Template {
            dest_path: "local/app.conf".to_owned(),
            embedded_tmpl: text.to_owned(),
            change_mode: mode.to_owned(),
            ..Template::default()
        };
        let task = |template| Task { templates: vec![template], ..Task::default() };
        let differ = |a, b| templates_differ(&task(a), &task(b));
        assert!(!differ(template("signal", "a"), template("signal", "b")));
        assert!(
            differ(template("noop", "a"), template("noop", "b")),
            "the task would not be notified"
        );
        assert!(!differ(template("restart", "a"), template("restart", "a")));
        assert!(differ(template("restart", "a"), template("restart", "b")));
        assert!(differ(template("signal", "a"), template("noop", "b")));
        let environment = |text: &str| Template { envvars: true, ..template("signal", text) };
        assert!(differ(environment("a"), environment("b")));
        assert!(templates_differ(&task(template("signal", "a")), &Task::default()));
        let lifecycle = Some(Lifecycle { hook: "prestart".to_owned(), sidecar: false });
        let once = |text| Task { lifecycle: lifecycle.clone(), ..task(template("signal", text)) };
        assert!(templates_differ(&once("a"), &once("b")), "the task has already exited");
    }
}
