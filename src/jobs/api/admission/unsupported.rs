//! Warnings specific to stead: ignored fields, and features that are stored but have no effect.
//!
//! Remove a warning when its feature is implemented. Nomad's clients print the text unchanged.
//!
//! Pure: no I/O, clock or randomness.

use jiff::tz::TimeZone;
use serde_json::Value;
use stead_model::bind_mount::mount_type;
use stead_model::cron::Cron;
use stead_model::named_volume::{mount_options, mount_options_mut};
use stead_model::network::NetworkResource;
use stead_model::policy::PeriodicConfig;
use stead_model::project;
use stead_model::task::Secret;
use stead_model::task::secret_references;
use stead_model::task_network::TaskNetwork;
use stead_model::{Job, Service, Task, TaskGroup, Timestamp};

use super::errors::MultiError;
use crate::job;

/// Returns warnings for submitted fields that canonicalization discards.
pub(super) fn ignored_fields(job: &job::Job) -> Vec<String> {
    let mut ignored_fields = Vec::new();
    for group in job.task_groups.iter().flatten() {
        let name = group.name.as_deref().unwrap_or_default();
        let mut warn_ignored = |field: &str, replacement: &str| {
            ignored_fields.push(format!("group \"{name}\": {field} is ignored; use {replacement}"));
        };
        if group.max_client_disconnect.is_some() {
            warn_ignored("max_client_disconnect", "disconnect.lost_after");
        }
        if group.stop_after_client_disconnect.is_some() {
            warn_ignored("stop_after_client_disconnect", "disconnect.stop_on_client_after");
        }
        if group.prevent_reschedule_on_lost.is_some() {
            warn_ignored("prevent_reschedule_on_lost", "disconnect.replace");
        }
        for (volume, request) in group.volumes.iter().flatten() {
            if request.kind != "host" && request.kind != "csi" {
                ignored_fields.push(format!(
                    "group \"{name}\": volume \"{volume}\" is ignored: its type \"{}\" is neither \
                     \"host\" nor \"csi\"",
                    request.kind
                ));
            }
        }
        for task in group.tasks.iter().flatten() {
            let disk = task.resources.as_ref().and_then(|resources| resources.disk_mb);
            if task.volume_mounts.iter().flatten().any(|mount| mount.volume.is_none()) {
                ignored_fields.push(format!(
                    "task \"{}\": a volume_mount without a volume is ignored",
                    task.name
                ));
            }
            if disk.unwrap_or_default() > 0 {
                ignored_fields.push(format!(
                    "task \"{}\": resources.disk is ignored; use the group's ephemeral_disk",
                    task.name
                ));
            }
        }
    }
    ignored_fields
}

/// Returns all warnings: unknown keys, discarded fields and unsupported features.
pub(super) fn warnings(job: &Job, dropped: &[String], ignored_fields: Vec<String>) -> MultiError {
    let mut warnings = MultiError::default();
    for key in dropped {
        warnings.push(format!("{key} is not a field of a job and was ignored"));
    }
    for text in ignored_fields {
        warnings.push(text);
    }
    for spec in job.periodic.iter().flat_map(PeriodicConfig::crons) {
        // Validation reports cron expressions that do not parse.
        if Cron::parse(spec).is_ok_and(|cron| cron.next(Timestamp(0), &TimeZone::UTC).is_none()) {
            warnings.push(format!(
                "cron expression \"{spec}\" matches no date, so it never launches the job"
            ));
        }
    }
    for group in &job.task_groups {
        let used = unsupported_in_group(group);
        if !used.is_empty() {
            warnings.push(format!(
                "group \"{}\": no effect in this version: {}",
                group.name,
                used.join(", ")
            ));
        }
        for problem in stead_model::handover::invalid_settings(job, group) {
            warnings.push(format!("group \"{}\": {problem}", group.name));
        }
        for service in group.services.iter().filter(|service| has_unknown_port(group, service)) {
            let checks = if service.checks.is_empty() {
                ""
            } else {
                "; its checks do not run, so a deployment cannot detect a broken version"
            };
            warnings.push(format!(
                "group \"{}\": service \"{}\" will not be registered: its port \"{}\" is not in \
                 the group's `network`{checks}",
                group.name, service.name, service.port_label
            ));
        }
        super::connect_warnings::warnings(job, group, &mut warnings);
        for task in group.tasks.iter().filter(|task| !task.is_built_in()) {
            task_warnings(job, group, task, &mut warnings);
        }
    }
    for problem in project::invalid_settings(job) {
        warnings.push(problem);
    }
    super::no_effect::warnings(job, &mut warnings);
    warnings
}

fn task_warnings(job: &Job, group: &TaskGroup, task: &Task, warnings: &mut MultiError) {
    for label in unknown_ports(group, task) {
        // The label looks like a Docker or Compose port mapping.
        let hint = if label.contains(':') || label.parse::<u16>().is_ok() {
            "; `ports` takes port labels: declare `port \"http\" { static = 8080 }` \
             in the group's `network` (add `to` for a different container port) and \
             set `ports = [\"http\"]`"
        } else {
            ""
        };
        warnings.push(format!(
            "task \"{}\" will not start: port \"{label}\" not found, check network block{hint}",
            task.name
        ));
    }
    let remedy = if matches!(task.driver.as_str(), "podman" | stead_model::task::CONTAINERD) {
        "for data that persists, use a `volume` block and `volume_mount`"
    } else {
        "for a named volume that persists, use `volumes` with `volume_driver = \"local\"`"
    };
    for volume in named_volumes(task) {
        warnings.push(format!(
            "task \"{}\": volume \"{volume}\" is inside the allocation directory, so \
             its data is lost when the allocation is replaced; {remedy}",
            task.name
        ));
    }
    for (name, value) in uninterpolated_env(task) {
        warnings.push(format!(
            "task \"{}\": env \"{name}\" stays \"{value}\": it is not interpolated at \
             run time; use ${{var.name}} for job inputs, or a `template` with `env = \
             true` for secrets stored in a variable",
            task.name
        ));
    }
    if mount_options(task).iter().any(|options| has_clear_password(options)) {
        let remedy = if project::is_project(job) {
            "move it to `.env`, and write `password=${NAME}`"
        } else {
            "use a `secret` block and `password=${secret.NAME.KEY}`"
        };
        warnings.push(format!(
            "task \"{}\": every reader of the job can see the password in volume_options; hint: \
             {remedy}",
            task.name
        ));
    }
    let used = unsupported_in_task(job, task);
    if !used.is_empty() {
        warnings.push(format!(
            "task \"{}\": no effect in this version: {}",
            task.name,
            used.join(", ")
        ));
    }
}

fn unsupported_in_group(group: &TaskGroup) -> Vec<&'static str> {
    let mut used = Vec::new();
    let mut flag_if = |is_used: bool, name| {
        if is_used {
            used.push(name);
        }
    };
    let bridged = group.tasks.iter().filter(|task| group.task_network(task) == TaskNetwork::Group);
    let shares = matches!(group.network_mode(), "" | "host") && bridged.count() > 1;
    flag_if(
        shares && has_duplicate_target_port(group),
        "two ports with the same `to` (the containers of a group share one network namespace, \
         so only one can bind the port)",
    );
    flag_if(
        stead_model::ephemeral_disk::is_sticky(group)
            && group.update.as_ref().is_some_and(|update| update.canary > 0),
        "a sticky ephemeral_disk for canaries (they start empty, and the old data is lost at the \
         promotion; set `canary = 0` or use a volume)",
    );
    used
}

/// Returns the port labels that a container publishes but its group does not declare. Labels with
/// interpolations are skipped.
pub(super) fn unknown_ports<'a>(
    group: &'a TaskGroup,
    task: &'a Task,
) -> impl Iterator<Item = &'a str> {
    let published = task.config.as_ref().and_then(|config| config.get("ports"));
    let published =
        published.and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    published
        .chain(task.port_map().map(|(label, _)| label))
        .filter(|label| lacks_port(group, label))
}

fn lacks_port(group: &TaskGroup, label: &str) -> bool {
    let of_tasks = group.tasks.iter().flat_map(|task| &task.resources.networks);
    let mut known = group.networks.iter().chain(of_tasks).flat_map(NetworkResource::ports);
    !label.contains("${") && known.all(|port| port.label != label)
}

/// Returns whether a non-Connect service has a port that is not declared. Nomad accepts this
/// silently in a group service.
pub(super) fn has_unknown_port(group: &TaskGroup, service: &Service) -> bool {
    let label = service.port_label.as_str();
    service.connect.is_none()
        && !label.is_empty()
        && label.parse::<u16>().is_err()
        && lacks_port(group, label)
}

pub(super) fn has_unsupported_getter(task: &Task) -> bool {
    task.artifacts.iter().any(|artifact| is_unsupported_getter(&artifact.getter_source))
}

fn is_unsupported_getter(source: &str) -> bool {
    ["gcs::", "hg::"].iter().any(|getter| source.starts_with(getter))
}

/// Returns relative mount sources. Docker and Compose treat them as named volumes or host
/// directories that outlive the container.
fn named_volumes(task: &Task) -> impl Iterator<Item = &str> {
    let config = task.config.as_ref().filter(|_| task.is_container());
    let volumes = config.and_then(|config| config.get("volumes")).and_then(Value::as_array);
    let sources = volumes.into_iter().flatten().filter_map(Value::as_str);
    let sources = sources.filter_map(|volume| volume.split_once(':').map(|(source, _)| source));
    let has_driver =
        config.and_then(|config| config.get("volume_driver")).is_some_and(|name| name == "local");
    let sources = sources.filter(move |source| !has_driver || source.contains('/'));
    let mounts = config.into_iter().flat_map(|config| [config.get("mount"), config.get("mounts")]);
    let mounts = mounts.flatten().flat_map(|mounts| match mounts {
        Value::Array(mounts) => mounts.iter().collect(),
        one => vec![one],
    });
    let bound =
        mounts.filter(|mount| mount_type(mount) == "bind").filter_map(|m| m["source"].as_str());
    // A directory that exists in every allocation is assumed to be intended.
    sources.chain(bound).filter(|source| {
        let first = source.trim_start_matches("./").split('/').next().unwrap_or_default();
        !source.contains('$') && !matches!(first, "" | ".." | "local" | "secrets" | "tmp" | "alloc")
    })
}

/// Returns container environment entries of the form `${NAME}`, which Compose would take from the
/// submitter's environment. Other drivers interpolate them from the agent's environment.
fn uninterpolated_env(task: &Task) -> impl Iterator<Item = (&String, &String)> {
    task.env.iter().filter(|_| task.is_container()).filter(|(_, value)| {
        let name = value.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
        name.is_some_and(|name| {
            let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
            let is_token = name == "VAULT_TOKEN" && task.vault.is_some();
            name.chars().all(is_name) && !name.starts_with("NOMAD_") && !is_token
        })
    })
}

/// Returns whether two ports of the group map to the same container port.
fn has_duplicate_target_port(group: &TaskGroup) -> bool {
    let mut ports: Vec<i64> =
        group.networks.iter().flat_map(NetworkResource::ports).map(|port| port.to).collect();
    ports.retain(|to| *to > 0);
    ports.sort_unstable();
    ports.windows(2).any(|two| two[0] == two[1])
}

fn unsupported_in_task(job: &Job, task: &Task) -> Vec<&'static str> {
    let mut used = Vec::new();
    let mut flag_if = |is_used: bool, name| {
        if is_used {
            used.push(name);
        }
    };
    let has = |key: &str| task.config.as_ref().is_some_and(|config| config.contains_key(key));
    flag_if(has("logging"), "logging (the agent collects the output; see the task's `logs` block)");
    flag_if(
        task.driver == "raw_exec" && !task.volume_mounts.is_empty(),
        "volume_mount of a raw_exec task (it will not start: raw_exec has no mount namespace, \
         so use the volume's host path)",
    );
    flag_if(
        task.driver == "qemu" && !task.volume_mounts.is_empty(),
        "volume_mount of a qemu task (it will not start: use the volume's host path in \
         `image_path` or `args`)",
    );
    flag_if(!task.scaling_policies.is_empty(), "scaling");
    flag_if(
        task.secrets.iter().any(|it| !matches!(&*Secret::of(it).provider, "nomad" | "vault")),
        "secret with a provider other than \"nomad\" and \"vault\"",
    );
    flag_if(
        exposes_secrets(job, task),
        "${secret.…} in config outside of auth; use it in env or auth",
    );
    let services = serde_json::to_string(&task.services).unwrap_or_default();
    let has_secret = secret_references(&services).next().is_some();
    flag_if(
        has_secret && !project::is_project(job),
        "${secret.…} in a service, where it is not interpolated; use it in env or auth",
    );
    for artifact in &task.artifacts {
        let source = artifact.getter_source.as_str();
        flag_if(
            is_unsupported_getter(source),
            "artifact from gcs or hg (it will not start: only http, https, git and s3 are \
             supported)",
        );
        let has_secret = secret_references(source).next().is_some();
        flag_if(
            has_secret,
            "${secret.…} in the source of an artifact; use it in its headers or options",
        );
    }
    used.dedup();
    used
}

/// Returns whether `config` references a secret outside `auth` and mount options, where process
/// listings could expose it. A project may also reference one in its command and labels.
fn exposes_secrets(job: &Job, task: &Task) -> bool {
    let mut config = task.config.clone().unwrap_or_default();
    if project::is_project(job) {
        config.retain(|key, _| key != "labels" && !project::COMMAND_KEYS.contains(&key.as_str()));
    }
    for options in mount_options_mut(&mut config) {
        *options = Value::Null;
    }
    let config = config.iter().filter(|(key, _)| *key != "auth");
    config.map(|(_, value)| value.to_string()).any(|text| secret_references(&text).next().is_some())
}

fn has_clear_password(options: &str) -> bool {
    options.split(',').filter_map(|option| option.split_once('=')).any(|(name, value)| {
        matches!(name, "pass" | "password") && !value.is_empty() && !value.contains("${")
    })
}
