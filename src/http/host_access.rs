//! Keeps users with the role Operator from the tasks that expose their host. A node that allows
//! such tasks allows them for every submitter, and a shell or a variable controls one too.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde_json::{Map, Value};
use stead_model::acl::rules::HostVolumeCapability::{MountReadonly, MountReadwrite};
use stead_model::acl::user::OPERATOR_POLICY;
use stead_model::acl::{Acl, Denied, Permission};
use stead_model::bind_mount::{bind_mounts, device_paths, items};
use stead_model::{Job, Task, TaskGroup, VariableKey, host_image, named_volume};
use stead_server::secrets::implicit_acl;
use stead_state::State;

/// The capabilities that every container has.
const DEFAULT_CAPABILITIES: &str = "audit_write chown dac_override fowner fsetid kill mknod \
    net_bind_service setfcap setgid setpcap setuid sys_chroot";
const TIME_ZONE_FILES: [&str; 2] = ["/etc/localtime", "/etc/timezone"];
const HARMLESS_DEVICES: [&str; 3] = ["/dev/dri", "/dev/dri/renderD128", "/dev/net/tun"];

fn is_confined(acl: &Acl) -> bool {
    matches!(acl, Acl::Limited { policies, .. } if policies.iter().any(|it| it.name == OPERATOR_POLICY))
}

/// Authorizes control of a job. That also affects its stored version, and each job that mounts one
/// of its named volumes.
pub(crate) fn check_job(acl: &Acl, state: &State, job: &Job) -> Result<(), Denied> {
    if !is_confined(acl) {
        return Ok(());
    }
    let own = named_volumes(job);
    let is_affected = |other: &&Job| {
        other.namespace == job.namespace
            && (other.id == job.id || !own.is_disjoint(&named_volumes(other)))
    };
    for other in std::iter::once(job).chain(state.jobs().map(|it| &**it).filter(is_affected)) {
        if let Some(what) = other.task_groups.iter().find_map(|group| of_group(acl, group)) {
            let relation =
                if other.id == job.id { "" } else { " shares a volume with this one, and" };
            return Err(Denied(format!(
                "{:?}{relation} has access to the host through {what}, which needs the role Admin",
                other.id
            )));
        }
    }
    Ok(())
}

fn named_volumes(job: &Job) -> BTreeSet<&str> {
    let tasks = job.task_groups.iter().flat_map(|group| &group.tasks);
    tasks.flat_map(named_volume::of_task).map(|mount| mount.name).collect()
}

fn of_group(acl: &Acl, group: &TaskGroup) -> Option<&'static str> {
    let volume = group.volumes.values().find(|volume| {
        let capability = if volume.read_only { MountReadonly } else { MountReadwrite };
        volume.kind != "csi" && !acl.allows(Permission::HostVolume(&volume.source, capability))
    });
    volume.map(|_| "a host volume").or_else(|| group.tasks.iter().find_map(of_task))
}

/// Authorizes a change of a variable that tasks read without a policy.
pub(crate) fn check_variable(acl: &Acl, state: &State, key: &VariableKey) -> Result<(), Denied> {
    if !is_confined(acl) {
        return Ok(());
    }
    let (namespace, path): (&str, &str) = (&key.namespace, &key.path);
    for job in state.jobs().filter(|job| job.namespace == namespace) {
        for group in &job.task_groups {
            let mut paths = group
                .tasks
                .iter()
                .flat_map(|task| implicit_acl::paths(job, &group.name, &task.name));
            if paths.any(|own| own == path) {
                check_job(acl, state, job)?;
            }
        }
    }
    Ok(())
}

fn of_task(task: &Task) -> Option<&'static str> {
    if task.driver == "raw_exec" {
        Some("the `raw_exec` driver")
    } else if host_image::written(task).is_some() {
        Some("an image at a host path")
    } else {
        of_config(task.config.as_ref()?)
    }
}

/// Accepts only literal values that are known to be confined, since the node interpolates them.
fn of_config(config: &Map<String, Value>) -> Option<&'static str> {
    let text = |value: &Value| {
        value.as_str().map_or_else(|| value.to_string(), str::to_owned).to_lowercase()
    };
    let only = |keys: &[&str], is_safe: fn(&str) -> bool| {
        let mut values = keys.iter().flat_map(|key| items(config, key)).map(text);
        values.all(|value| !value.contains("${") && !value.contains("%{") && is_safe(&value))
    };
    let is_private =
        |mode: &str| matches!(mode, "" | "private" | "shareable") || mode.starts_with("service:");
    let is_default = |name: &str| {
        DEFAULT_CAPABILITIES.split(' ').any(|it| it == name.trim_start_matches("cap_"))
    };
    let has_no_path = bind_mounts(config).iter().all(|mount| {
        !mount.source.starts_with('/')
            || (mount.read_only && TIME_ZONE_FILES.contains(&mount.source))
    });
    let has_no_device = device_paths(config).all(|path| HARMLESS_DEVICES.contains(&path));
    let checks = [
        ("`privileged`", only(&["privileged"], |it| it == "false")),
        (
            "a namespace of the host",
            only(&["pid_mode", "ipc_mode", "uts_mode", "cgroupns"], is_private),
        ),
        ("`cap_add`", only(&["cap_add"], is_default)),
        ("`security_opt`", only(&["security_opt"], |it| !it.contains("unconfined"))),
        ("a device", has_no_device && only(&["device_cgroup_rules"], |_| false)),
        ("a host path", has_no_path),
        ("the driver options of a volume", driver_options(config).into_iter().all(is_tmpfs)),
        ("a mount with a variable", only(&["volumes", "mount", "mounts"], |_| true)),
    ];
    checks.into_iter().find_map(|(what, is_safe)| (!is_safe).then_some(what))
}

fn driver_options(config: &Map<String, Value>) -> Vec<&Value> {
    let mut found: Vec<&Value> =
        items(config, "mount").iter().chain(items(config, "mounts")).collect();
    for key in ["volume_options", "driver_config", "options"] {
        found =
            found.into_iter().filter_map(Value::as_object).flat_map(|it| items(it, key)).collect();
    }
    found
}

fn is_tmpfs(options: &Value) -> bool {
    options["type"] == "tmpfs" && !options["o"].to_string().contains("bind")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_confined_options_pass() {
        let confined = json!({
            "privileged": false, "cap_add": ["CAP_CHOWN"], "pid_mode": "service:db",
            "volumes": ["local/a:/a", "/etc/localtime:/etc/localtime:ro"],
            "mount": [{ "type": "volume", "source": "data", "target": "/data" }],
        });
        assert_eq!(of_config(confined.as_object().unwrap()), None);
        for config in [
            json!({ "privileged": "true" }),
            json!({ "pid_mode": "host" }),
            json!({ "cap_add": ["sys_admin"] }),
            json!({ "devices": [{ "host_path": "/dev/sda" }] }),
            json!({ "volumes": ["/etc/localtime:/etc/localtime"] }),
            json!({ "volumes": ["${DIR}:/host"] }),
            json!({ "mount": { "type": "bind", "source": "/", "readonly": true } }),
            json!({ "mount": { "volume_options": { "driver_config": { "options": { "o": "bind" } } } } }),
        ] {
            assert!(of_config(config.as_object().unwrap()).is_some(), "{config}");
        }
    }
}
