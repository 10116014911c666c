//! Constraints and identities implied by the features that a job uses.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_model::task::{Secret, WorkloadIdentity};
use stead_model::{Constraint, Job, Service, Task, TaskGroup};

/// Adds the implied constraints in Nomad's order, without duplicates.
pub(super) fn constraints(job: &mut Job) {
    for group in &mut job.task_groups {
        let mut implied = Vec::new();
        if group.tasks.iter().any(|task| task.vault.is_some()) {
            implied.push(constraint("${attr.vault.version}", "semver", ">= 0.6.1"));
        }
        implied.extend(signals(group));
        implied.extend(discovery(group));
        if group.services.iter().any(|service| service.provider == "consul") {
            implied.push(consul());
        }
        if let Some(consul) = group.consul.as_ref().filter(|c| !c.partition.is_empty()) {
            implied.push(constraint("${attr.consul.partition}", "=", &consul.partition));
        }
        implied.extend(cni(group));
        implied.extend(transparent_proxy(group));
        implied.extend(secrets(group));
        add(&mut group.constraints, implied);
        for task in &mut group.tasks {
            if task.services.iter().any(|service| service.provider == "consul") {
                add(&mut task.constraints, vec![consul()]);
            }
        }
    }
}

/// Gives every task its default workload identity.
pub(super) fn identities(job: &mut Job) {
    for group in &mut job.task_groups {
        for task in &mut group.tasks {
            let identity = task.identity.get_or_insert_with(WorkloadIdentity::default);
            "default".clone_into(&mut identity.name);
            identity.audience = vec!["nomadproject.io".to_owned()];
        }
        let of_service = |services: &[Service]| services.iter().any(|s| s.identity.is_some());
        let named = of_service(&group.services)
            || group.tasks.iter().any(|t| !t.identities.is_empty() || of_service(&t.services));
        if named {
            let version = constraint("${attr.nomad.version}", "semver", ">= 1.7.0-a");
            add(&mut group.constraints, vec![version]);
        }
    }
}

fn constraint(left: &str, operator: &str, right: &str) -> Constraint {
    Constraint { left: left.to_owned(), right: right.to_owned(), operator: operator.to_owned() }
}

fn add(constraints: &mut Vec<Constraint>, implied: Vec<Constraint>) {
    for constraint in implied {
        if !constraints.contains(&constraint) {
            constraints.push(constraint);
        }
    }
}

fn signals(group: &TaskGroup) -> Option<Constraint> {
    let mut signals = BTreeSet::new();
    for task in &group.tasks {
        signals.insert(task.kill_signal.as_str());
        signals.extend(
            task.templates
                .iter()
                .filter(|template| template.change_mode == "signal")
                .map(|template| template.change_signal.as_str()),
        );
        signals.extend(vault_signal(task));
    }
    signals.remove("");
    let signals = signals.into_iter().collect::<Vec<_>>().join(",");
    (!signals.is_empty()).then(|| constraint("${attr.os.signals}", "set_contains", &signals))
}

/// The fields of a task's `vault` block that admission reads.
#[derive(Default, serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct VaultBlock<'a> {
    pub(super) cluster: Option<&'a str>,
    change_mode: Option<&'a str>,
    change_signal: Option<&'a str>,
}

pub(super) fn vault_block(task: &Task) -> Option<VaultBlock<'_>> {
    task.vault.as_ref().map(|block| stead_sys::json::from_ref(block).unwrap_or_default())
}

fn vault_signal(task: &Task) -> Option<&str> {
    vault_block(task).filter(|it| it.change_mode == Some("signal"))?.change_signal
}

fn discovery(group: &TaskGroup) -> Vec<Constraint> {
    let native: Vec<&Service> =
        group.all_services().filter(|service| service.provider == "nomad").collect();
    let mut implied = Vec::new();
    if !native.is_empty() {
        implied.push(constraint("${attr.nomad.service_discovery}", "=", "true"));
    }
    if native.iter().any(|service| !service.checks.is_empty()) {
        implied.push(constraint("${attr.nomad.version}", "semver", ">= 1.4.0"));
    }
    implied
}

fn consul() -> Constraint {
    constraint("${attr.consul.version}", "semver", ">= 1.8.0")
}

fn cni(group: &TaskGroup) -> Vec<Constraint> {
    if !group.networks.iter().any(|network| network.mode == "bridge") {
        return Vec::new();
    }
    ["bridge", "firewall", "host-local", "loopback", "portmap"]
        .into_iter()
        .map(|name| {
            constraint(&format!("${{attr.plugins.cni.version.{name}}}"), "semver", ">= 0.4.0")
        })
        .collect()
}

fn transparent_proxy(group: &TaskGroup) -> Vec<Constraint> {
    let mut proxies = group.services.iter().filter_map(|service| service.sidecar()?.proxy);
    if proxies.all(|proxy| proxy.transparent_proxy.is_none()) {
        return Vec::new();
    }
    vec![
        constraint("${attr.plugins.cni.version.consul-cni}", "semver", ">= 1.4.2"),
        constraint("${attr.nomad.version}", "semver", ">= 1.8.0-dev"),
    ]
}

fn secrets(group: &TaskGroup) -> Vec<Constraint> {
    let secrets = group.tasks.iter().flat_map(|task| &task.secrets).map(Secret::of);
    let providers: BTreeSet<_> =
        secrets.map(|it| it.provider).filter(|it| !it.is_empty()).collect();
    providers
        .into_iter()
        .map(|name| constraint(&format!("${{attr.plugins.secrets.{name}.version}}"), "is_set", ""))
        .collect()
}
