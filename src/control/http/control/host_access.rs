//! Finds the options with which a task exposes its host. A node that allows them does so for every
//! submitter. A task with a policy counts too, because its identity is not confined.
//!
//! Pure: no I/O, clock or randomness.

use std::sync::Arc;

use serde_json::{Map, Value};
use stead_model::acl::rules::HostVolumeCapability::{MountReadonly, MountReadwrite};
use stead_model::acl::rules::{
    NamespaceRule, NodePoolCapability, OperatorCapability, VariableCapability,
};
use stead_model::acl::{Acl, AclPolicy, Capability, Level, Permission, Rules};
use stead_model::bind_mount::{bind_mounts, device_paths, items};
use stead_model::container::hooks::Hooks;
use stead_model::task_network::TaskNetwork;
use stead_model::{Job, Task, TaskGroup, VariableKey, grant, host_image};
use stead_server::secrets::implicit_acl;
use stead_state::State;

const TIME_ZONE_FILES: [&str; 2] = ["/etc/localtime", "/etc/timezone"];
/// The capabilities that give a task no control of another job.
const VIEWING: [Capability; 9] = [
    Capability::ListJobs,
    Capability::ParseJob,
    Capability::ReadJob,
    Capability::CsiListVolume,
    Capability::CsiReadVolume,
    Capability::HostVolumeRead,
    Capability::ReadJobScaling,
    Capability::ListScalingPolicies,
    Capability::ReadScalingPolicy,
];

/// Describes the access that `job` has beyond that of the Operator `acl`.
pub(super) fn of_job(acl: &Acl, state: &State, job: &Job) -> Option<String> {
    let access = job.task_groups.iter().find_map(|group| of_group(acl, group));
    access.map(|what| format!("access to the host through {what}")).or_else(|| {
        let policy = policies(state, job).find(|it| !adds_nothing(acl, &it.rules))?;
        Some(format!("the permissions of the ACL policy {:?}", policy.name))
    })
}

/// Returns the policies that are attached or granted to any task that the job could have.
pub(super) fn policies<'a>(
    state: &'a State,
    job: &'a Job,
) -> impl Iterator<Item = &'a Arc<AclPolicy>> {
    let id = implicit_acl::owner(job);
    state.acl_policies().filter(move |policy| {
        policy
            .job_acl
            .as_ref()
            .is_some_and(|it| it.has(&job.namespace, [id, it.group.as_str(), it.task.as_str()]))
            || state.has_vault_grant(&policy.name, &job.namespace, id)
    })
}

/// Whether a task with these rules can do only what the Operator can. A pattern is treated as a name.
fn adds_nothing(acl: &Acl, rules: &Rules) -> bool {
    // Mounting a host volume also needs `submit-job`, and stead has no quotas.
    let Rules { namespaces, node_pools, agent, node, operator, plugin, host_volumes: _, quota: _ } =
        rules;
    let holds = |level: Option<Level>, permission: fn(Level) -> Permission<'static>| {
        level.is_none_or(|level| level == Level::Deny || acl.allows(permission(level)))
    };
    holds(agent.as_ref().map(|it| it.policy), Permission::Agent)
        && holds(node.as_ref().map(|it| it.policy), Permission::Node)
        && holds(plugin.as_ref().map(|it| it.policy), Permission::Plugin)
        && holds(operator.as_ref().and_then(|it| Level::named(&it.policy)), Permission::Operator)
        && operator
            .iter()
            .flat_map(|it| &it.capabilities)
            .all(|it| *it == OperatorCapability::Deny || acl.allows(Permission::Servers(*it)))
        && node_pools.iter().all(|pool| {
            pool.capabilities.iter().all(|it| {
                *it == NodePoolCapability::Deny || acl.allows(Permission::NodePool(&pool.name, *it))
            })
        })
        && namespaces.iter().all(|rule| adds_nothing_in_namespace(acl, rule))
}

fn adds_nothing_in_namespace(acl: &Acl, rule: &NamespaceRule) -> bool {
    let holds = |it: &Capability| {
        *it == Capability::Deny
            || (VIEWING.contains(it) && acl.allows(Permission::In(&rule.name, &[*it])))
    };
    rule.capabilities.iter().all(holds)
        && rule.variables.iter().flat_map(|it| &it.paths).all(|path| {
            let key = VariableKey::new(rule.name.as_str(), path.path_spec.as_str());
            let covers_all_jobs = path
                .path_spec
                .split_once('*')
                .is_some_and(|(start, _)| "nomad/jobs/".starts_with(start));
            path.capabilities.iter().all(|it| match it {
                VariableCapability::Deny => true,
                VariableCapability::Read if covers_all_jobs => false,
                VariableCapability::List | VariableCapability::Read => {
                    acl.allows(Permission::Variable(&key, *it))
                }
                VariableCapability::Write | VariableCapability::Destroy => false,
            })
        })
}

fn of_group(acl: &Acl, group: &TaskGroup) -> Option<&'static str> {
    let volume = group.volumes.values().find(|volume| {
        let capability = if volume.read_only { MountReadonly } else { MountReadwrite };
        volume.kind != "csi" && !acl.allows(Permission::HostVolume(&volume.source, capability))
    });
    let has_network = group.networks.iter().any(|it| !matches!(it.mode.as_str(), "" | "host"));
    let mut configs = group.tasks.iter().filter_map(|task| task.config.as_ref());
    if volume.is_some() {
        Some("a host volume")
    } else if configs.any(|config| has_host_sysctl(config, has_network)) {
        Some("`sysctl` without a network of its own")
    } else {
        let reads_traffic = |task: &Task| {
            grant::has(task, grant::RAW_SOCKETS) && group.task_network(task) == TaskNetwork::Host
        };
        group.tasks.iter().find_map(of_task).or_else(|| {
            group.tasks.iter().any(reads_traffic).then_some("raw sockets in the host's network")
        })
    }
}

fn has_host_sysctl(config: &Map<String, Value>, has_network: bool) -> bool {
    let may_contain = |key: &str, text: &str| {
        let mut values = items(config, key).iter().map(Value::to_string);
        values.any(|value| value.contains(text) || value.contains("${") || value.contains("%{"))
    };
    let is_off = |flag: &Value| flag.as_bool() == Some(false) || flag.as_str() == Some("false");
    let may_use_host = may_contain("network_mode", "\"host\"")
        || !items(config, "host_network").iter().all(is_off);
    may_contain("sysctl", "net") && (!has_network || may_use_host)
}

fn of_task(task: &Task) -> Option<&'static str> {
    if task.is_unconfined() {
        Some(if task.driver == "qemu" { "the `qemu` driver" } else { "the `raw_exec` driver" })
    } else if host_image::written(task).is_some() {
        Some("an image at a host path")
    } else if Hooks::of(task).is_none_or(|it| {
        it.pre_start.iter().chain(&it.post_start).chain(&it.pre_stop).any(|hook| hook.privileged)
    }) {
        Some("a privileged hook")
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
    let is_default = |name: &str| grant::extra_capability(name).is_none();
    let has_no_path = bind_mounts(config).iter().all(|mount| {
        !mount.source.starts_with('/')
            || (mount.read_only && TIME_ZONE_FILES.contains(&mount.source))
    });
    let has_no_device = device_paths(config).all(|path| grant::HARMLESS_DEVICES.contains(&path));
    let checks = [
        ("`privileged`", only(&["privileged"], |it| it == "false")),
        (
            "a namespace of the host",
            only(&["pid_mode", "ipc_mode", "uts_mode", "cgroupns"], is_private),
        ),
        ("`cap_add`", only(&["cap_add"], is_default)),
        (
            "an unconfined profile",
            only(&["security_opt", "apparmor_profile"], |it| !it.contains("unconfined")),
        ),
        ("`seccomp_profile`", only(&["seccomp_profile"], str::is_empty)),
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
    fn host_network_takes_sysctls_out_of_the_groups_network() {
        for (flag, is_host) in [(json!(true), true), (json!("${A}"), true), (json!(false), false)] {
            let config = json!({ "host_network": flag, "sysctl": { "net.ipv4.ip_forward": "0" } });
            assert_eq!(has_host_sysctl(config.as_object().unwrap(), true), is_host, "{config}");
        }
    }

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
            json!({ "seccomp": true, "seccomp_profile": "/opt/all.json" }),
            json!({ "mounts": [{ "source": "/", "target": "/host", "options": ["rbind"] }] }),
            json!({ "apparmor_profile": "unconfined" }),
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
