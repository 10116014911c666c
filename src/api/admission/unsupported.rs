//! ◆ Our own warnings: what was dropped, and what this version reads and shows but does not act on.
//!
//! A line leaves this file when its feature works. Nomad's clients show the text as it is.

use jiff::tz::TimeZone;
use serde_json::Value;
use stead_model::cron::Cron;
use stead_model::group::ScalingPolicy;
use stead_model::network::NetworkResource;
use stead_model::policy::PeriodicConfig;
use stead_model::task::secret_references;
use stead_model::volume::VolumeMount;
use stead_model::{Job, Service, Task, TaskGroup, Timestamp};

use super::errors::Errors;
use crate::job;

/// What is lost on the way from what was sent.
pub(super) fn lost(job: &job::Job) -> Vec<String> {
    let mut lost = Vec::new();
    for group in job.task_groups.iter().flatten() {
        let name = group.name.as_deref().unwrap_or_default();
        let mut of_group = |field: &str, instead: &str| {
            lost.push(format!("group \"{name}\": {field} is ignored; use {instead}"));
        };
        if group.max_client_disconnect.is_some() {
            of_group("max_client_disconnect", "disconnect.lost_after");
        }
        if group.stop_after_client_disconnect.is_some() {
            of_group("stop_after_client_disconnect", "disconnect.stop_on_client_after");
        }
        if group.prevent_reschedule_on_lost.is_some() {
            of_group("prevent_reschedule_on_lost", "disconnect.replace");
        }
        for (volume, request) in group.volumes.iter().flatten() {
            if request.kind != "host" && request.kind != "csi" {
                lost.push(format!(
                    "group \"{name}\": volume \"{volume}\" is ignored: its type \"{}\" is neither \
                     \"host\" nor \"csi\"",
                    request.kind
                ));
            }
        }
        for task in group.tasks.iter().flatten() {
            let disk = task.resources.as_ref().and_then(|resources| resources.disk_mb);
            if task.volume_mounts.iter().flatten().any(|mount| mount.volume.is_none()) {
                lost.push(format!(
                    "task \"{}\": a volume_mount without a volume is ignored",
                    task.name
                ));
            }
            if disk.unwrap_or_default() > 0 {
                lost.push(format!(
                    "task \"{}\": resources.disk is ignored; use the group's ephemeral_disk",
                    task.name
                ));
            }
        }
    }
    lost
}

/// What was dropped or lost, and what has no effect yet.
pub(super) fn warnings(job: &Job, dropped: &[String], lost: Vec<String>) -> Errors {
    let mut warnings = Errors::default();
    for key in dropped {
        warnings.push(format!("{key} is not a field of a job and was ignored"));
    }
    for text in lost {
        warnings.push(text);
    }
    for spec in job.periodic.iter().flat_map(PeriodicConfig::crons) {
        // What is wrong with it otherwise is an error of its own.
        if Cron::parse(spec).is_ok_and(|cron| cron.next(Timestamp(0), &TimeZone::UTC).is_none()) {
            warnings.push(format!("the job never runs by \"{spec}\": no date is like that"));
        }
    }
    if job.task_groups.iter().flat_map(TaskGroup::all_services).any(is_of_consul) {
        warnings.push(
            "services that name no provider mean Consul: here the catalogue that is built in has them, as with provider = \"nomad\"",
        );
    }
    for group in &job.task_groups {
        let used = in_group(group);
        if !used.is_empty() {
            warnings.push(format!(
                "group \"{}\": no effect in this version: {}",
                group.name,
                used.join(", ")
            ));
        }
        for (service, label) in unknown_ports_of_services(group) {
            warnings.push(format!(
                "group \"{}\": service \"{service}\" will not be registered: its port \"{label}\" is not in the group's `network`",
                group.name
            ));
        }
        for task in &group.tasks {
            for label in unknown_ports(group, task) {
                // As Docker and Compose write it.
                let hint = if label.contains(':') || label.parse::<u16>().is_ok() {
                    ": ports have names here, as in `port \"http\" { static = 8080 }` in the group's `network` (with `to` for another port inside) and \
                     `ports = [\"http\"]`"
                } else {
                    ""
                };
                warnings.push(format!(
                    "task \"{}\" will not start: port \"{label}\" not found, check network block{hint}",
                    task.name
                ));
            }
            for volume in named_volumes(task) {
                warnings.push(format!(
                    "task \"{}\": volume \"{volume}\" is a directory of the allocation, and what is in it is lost with the next one: what \
                     must stay belongs in a host volume (`volume` in the group, `volume_mount` in the task)",
                    task.name
                ));
            }
            for (name, value) in unfilled(task) {
                warnings.push(format!(
                    "task \"{}\": env \"{name}\" stays \"{value}\": nothing fills that in when the task runs. What is given with the job is \
                     ${{var.name}}; what is secret comes from a variable, by a `template` with `env = true`",
                    task.name
                ));
            }
            let used = in_task(task);
            if !used.is_empty() {
                warnings.push(format!(
                    "task \"{}\": no effect in this version: {}",
                    task.name,
                    used.join(", ")
                ));
            }
        }
    }
    warnings
}

fn is_of_consul(service: &Service) -> bool {
    service.provider == "consul" && service.connect.is_none()
}

fn in_group(group: &TaskGroup) -> Vec<&'static str> {
    let mut used = of_services(&group.services);
    let mut note = |is_used: bool, name| {
        if is_used {
            used.push(name);
        }
    };
    let mode = group.network_mode();
    let is_bridged = |task: &Task| task.is_bridged(mode);
    // Of an allocation every task has the same network.
    let is_mixed = group.tasks.iter().any(is_bridged) && !group.tasks.iter().all(is_bridged);
    note(
        is_mixed,
        "a network of the containers' own (other tasks of the group are on the host's, and so are all)",
    );
    let shares = group.tasks.len() > 1 && group.tasks.iter().all(is_bridged);
    note(
        shares && same_port(group),
        "two ports with the same `to` (the containers of a group share one network, where one program can have it)",
    );
    let volumes = || group.volumes.values();
    note(volumes().any(|volume| volume.kind == "csi"), "CSI volume (no node will fit)");
    note(
        volumes().any(|volume| volume.kind != "csi" && (volume.sticky || volume.per_alloc)),
        "sticky or per_alloc of a host volume (no node will fit)",
    );
    let has_policy =
        |scaling: &ScalingPolicy| scaling.policy.as_ref().is_some_and(|policy| !policy.is_empty());
    note(
        group.scaling.as_ref().is_some_and(has_policy),
        "the policy of scaling (nothing scales by itself; `min` and `max` hold)",
    );
    note(group.consul.is_some(), "consul");
    note(
        group.ephemeral_disk.sticky || group.ephemeral_disk.migrate,
        "ephemeral_disk sticky and migrate",
    );
    used
}

/// Ports that a container is to publish and its group does not have. What is filled in later is not known yet.
fn unknown_ports<'a>(group: &'a TaskGroup, task: &'a Task) -> impl Iterator<Item = &'a str> {
    let asked = task.config.as_ref().and_then(|config| config.get("ports"));
    let asked = asked.and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    asked.chain(task.port_map().map(|(label, _)| label)).filter(|label| lacks_port(group, label))
}

fn lacks_port(group: &TaskGroup, label: &str) -> bool {
    let of_tasks = group.tasks.iter().flat_map(|task| &task.resources.networks);
    let mut known = group.networks.iter().chain(of_tasks).flat_map(NetworkResource::ports);
    !label.contains("${") && known.all(|port| port.label != label)
}

/// Services of the group, as far as they are in the catalogue here, whose port it does not have. Nomad takes them without a word.
fn unknown_ports_of_services(group: &TaskGroup) -> impl Iterator<Item = (&str, &str)> {
    let services = group.services.iter().filter(|service| service.connect.is_none());
    let named = services.map(|service| (service.name.as_str(), service.port_label.as_str()));
    named.filter(|(_, label)| {
        !label.is_empty() && label.parse::<u16>().is_err() && lacks_port(group, label)
    })
}

/// What would be volumes or directories of the host for Docker and Compose, which outlive their containers: sources that are no
/// absolute paths.
fn named_volumes(task: &Task) -> impl Iterator<Item = &str> {
    let config = task.config.as_ref().filter(|_| is_container(task));
    let volumes = config.and_then(|config| config.get("volumes")).and_then(Value::as_array);
    let sources = volumes.into_iter().flatten().filter_map(Value::as_str);
    let sources = sources.filter_map(|volume| volume.split_once(':').map(|(source, _)| source));
    let mounts = config.into_iter().flat_map(|config| [config.get("mount"), config.get("mounts")]);
    let mounts = mounts.flatten().flat_map(|mounts| match mounts {
        Value::Array(mounts) => mounts.iter().collect(),
        one => vec![one],
    });
    let bound = mounts.filter(|mount| mount["type"] == "bind").filter_map(|m| m["source"].as_str());
    // Those that are there in any allocation were meant.
    sources.chain(bound).filter(|source| {
        let first = source.trim_start_matches("./").split('/').next().unwrap_or_default();
        !source.contains('$') && !matches!(first, "" | ".." | "local" | "secrets" | "tmp" | "alloc")
    })
}

fn is_container(task: &Task) -> bool {
    matches!(task.driver.as_str(), "docker" | "container")
}

/// What a container's environment is to have from the one of whoever submits, as Compose would fill it in. Other drivers fill in what the
/// agent's own has.
fn unfilled(task: &Task) -> impl Iterator<Item = (&String, &String)> {
    task.env.iter().filter(|_| is_container(task)).filter(|(_, value)| {
        let name = value.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
        name.is_some_and(|name| {
            let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
            name.chars().all(is_name) && !name.starts_with("NOMAD_")
        })
    })
}

/// Whether two ports of the group lead to one inside.
fn same_port(group: &TaskGroup) -> bool {
    let mut ports: Vec<i64> =
        group.networks.iter().flat_map(NetworkResource::ports).map(|port| port.to).collect();
    ports.retain(|to| *to > 0);
    ports.sort_unstable();
    ports.windows(2).any(|two| two[0] == two[1])
}

fn in_task(task: &Task) -> Vec<&'static str> {
    let mut used = of_services(&task.services);
    let mut note = |is_used: bool, name| {
        if is_used {
            used.push(name);
        }
    };
    let has = |key: &str| task.config.as_ref().is_some_and(|config| config.contains_key(key));
    note(has("logging"), "logging (the agent collects the output; see the task's `logs` block)");
    note(
        task.driver == "raw_exec" && !task.volume_mounts.is_empty(),
        "volume_mount of a raw_exec task (it will not start: it sees the host as it is, so name the volume's own path)",
    );
    let is_bidirectional = |mount: &VolumeMount| mount.propagation_mode == "bidirectional";
    note(
        task.volume_mounts.iter().any(is_bidirectional),
        "propagation_mode \"bidirectional\" (what a task mounts does not reach the host)",
    );
    note(!task.resources.devices.is_empty(), "device (no node will fit)");
    note(!task.scaling_policies.is_empty(), "scaling");
    let is_elsewhere = |secret: &Value| secret["Provider"] != "nomad";
    note(task.secrets.iter().any(is_elsewhere), "secret of another provider than \"nomad\"");
    note(shows_secrets(task), "${secret.…} in config outside of auth; use it in env or auth");
    let services = serde_json::to_string(&task.services).unwrap_or_default();
    let is_shown = secret_references(&services).next().is_some();
    note(is_shown, "${secret.…} in a service, where it stays as it is; use it in env or auth");
    for artifact in &task.artifacts {
        let source = artifact.getter_source.as_str();
        let is_elsewhere =
            ["s3::", "gcs::", "hg::"].iter().any(|getter| source.starts_with(getter));
        note(
            is_elsewhere,
            "artifact by s3, gcs or hg (it will not start: http, https and git work)",
        );
        let is_shown = secret_references(source).next().is_some();
        note(
            is_shown,
            "${secret.…} in the source of an artifact; use it in its headers or options",
        );
    }
    note(!task.actions.is_empty(), "action");
    note(task.csi_plugin_config.is_some(), "csi_plugin");
    note(task.vault.is_some(), "vault");
    note(task.consul.is_some(), "consul");
    used.dedup();
    used
}

/// Whether a secret is to stand where people who list processes would see it.
fn shows_secrets(task: &Task) -> bool {
    let config = task.config.iter().flatten().filter(|(key, _)| *key != "auth");
    config.map(|(_, value)| value.to_string()).any(|text| secret_references(&text).next().is_some())
}

fn of_services(services: &[Service]) -> Vec<&'static str> {
    let mut used = Vec::new();
    if services.iter().any(|service| service.connect.is_some()) {
        used.push("connect (no node will fit)");
    }
    used
}
