//! Job warnings in Nomad's wording and layout. Pure: no I/O, clock or randomness.

use stead_model::task::WorkloadIdentity;
use stead_model::{Job, Nanos, Service, Task, TaskGroup};

use super::AdmissionContext;
use super::errors::MultiError;

/// Returns the warnings that Nomad would return for `job`.
pub(super) fn collect(job: &Job, context: &AdmissionContext) -> MultiError {
    let mut warnings = MultiError::default();
    automatic_promotion(job, &mut warnings);
    for group in &job.task_groups {
        let found = group_warnings(group);
        push_trimmed(&mut warnings, &format!("Group \"{}\" has warnings", group.name), &found);
    }
    if job.periodic.as_ref().is_some_and(|periodic| !periodic.spec.is_empty()) {
        warnings
            .push("cron is deprecated and may be removed in a future release. Use crons instead");
    }
    for group in &job.task_groups {
        for warning in shutdown_delay_warnings(group) {
            warnings.push(warning);
        }
    }
    for task in job.task_groups.iter().flat_map(|group| &group.tasks) {
        let vault = task.identities.iter().find(|i| i.name.starts_with("vault_"));
        if let Some(identity) = vault.filter(|_| task.vault.is_none()) {
            warnings.push(format!(
                "Task {} has an identity called {} but no vault block",
                task.name, identity.name
            ));
        }
    }
    if !context.memory_oversubscription {
        oversubscription(job, &mut warnings);
    }
    warnings
}

/// Adds a nested list without its trailing blank lines. Nomad keeps them only between nested
/// warnings.
fn push_trimmed(warnings: &mut MultiError, prefix: &str, part: &MultiError) {
    let mut one = MultiError::default();
    one.nest(prefix, part);
    for text in one.list() {
        warnings.push(text.trim_end());
    }
}

fn automatic_promotion(job: &Job, warnings: &mut MultiError) {
    let canaries =
        || job.task_groups.iter().filter_map(|g| g.update.as_ref()).filter(|u| u.canary > 0);
    if canaries().any(|u| u.auto_promote) && canaries().any(|u| !u.auto_promote) {
        warnings.push("auto_promote must be true for all groups to enable automatic promotion");
    }
}

fn group_warnings(group: &TaskGroup) -> MultiError {
    let mut found = MultiError::default();
    if let Some(update) = &group.update
        && group.count > 1
        && update.max_parallel > group.count
    {
        found.push(format!(
            "Update max parallel count is greater than task group count ({} > {}). A destructive \
             change would result in the simultaneous replacement of all allocations.",
            update.max_parallel, group.count
        ));
    }
    if group.networks.iter().any(|network| network.mbits > 0) {
        found.push("mbits has been deprecated as of Nomad 0.12.0. Please remove mbits from the network block");
    }
    for service in &group.services {
        if let Some(identity) = &service.identity {
            for text in identity_warnings(identity) {
                found.push(format!("Service \"{}\": {text}", service.name));
            }
        }
    }
    for task in &group.tasks {
        found.nest(&format!("Task \"{}\" has warnings", task.name), &task_warnings(task));
    }
    found
}

fn task_warnings(task: &Task) -> MultiError {
    let mut found = MultiError::default();
    if task.resources.iops != 0 {
        found.push(
            "IOPS has been deprecated as of Nomad 0.9.0. Please remove IOPS from resource block.",
        );
    }
    if !task.resources.networks.is_empty() {
        found.push(
            "task network resources have been deprecated as of Nomad 0.12.0. Please configure \
             networking via group network block.",
        );
    }
    for (number, template) in task.templates.iter().enumerate() {
        if template.vault_grace != Nanos::ZERO {
            found.push(format!(
                "Template[{number}] VaultGrace has been deprecated as of Nomad 0.11 and ignored since \
                 Vault 0.5. Please remove VaultGrace / vault_grace from template block."
            ));
        }
    }
    for identity in &task.identities {
        let mut nested = MultiError::default();
        for text in identity_warnings(identity) {
            nested.push(format!("Identity[{}] {text}", identity.name));
        }
        found.nest_bare(&nested);
    }
    found
}

fn identity_warnings(identity: &WorkloadIdentity) -> Vec<&'static str> {
    let mut found = Vec::new();
    match identity.audience.len() {
        0 => found.push("identities without an audience are insecure"),
        1 => {}
        _ => found.push(
            "while multiple audiences is allowed, it is more secure to use 1 audience per identity",
        ),
    }
    if identity.ttl == Nanos::ZERO {
        found.push("identities without an expiration are insecure");
    }
    if identity.env && identity.change_mode != "restart" {
        found.push(
            "using env=true without change_mode=\"restart\" may result in task not getting updated identity",
        );
    }
    found
}

/// Returns the warnings about services without `shutdown_delay`: connections fail if a task stops before its
/// deregistration has propagated.
pub fn shutdown_delay_warnings(group: &TaskGroup) -> Vec<String> {
    let mut warnings = Vec::new();
    if group.shutdown_delay.is_some_and(|delay| delay != Nanos::ZERO) {
        return warnings;
    }
    let delayed = |task: &Task| task.shutdown_delay != Nanos::ZERO;
    for service in group.services.iter().filter(|service| !service.task_name.is_empty()) {
        if let Some(task) = group.task(&service.task_name).filter(|task| !delayed(task)) {
            warnings.push(format!(
                "group \"{}\" references task \"{}\" in a service definition, but the task has no \
                 shutdown_delay set",
                group.name, task.name
            ));
        }
    }
    for task in group.tasks.iter().filter(|task| !task.services.is_empty() && !delayed(task)) {
        warnings.push(format!(
            "task \"{}\" in group \"{}\" defines services, but has no shutdown_delay set",
            task.name, group.name
        ));
    }
    let own = |service: &Service| service.task_name.is_empty() && service.sidecar().is_none();
    if group.services.iter().any(own) && !group.tasks.iter().any(delayed) {
        warnings.push(format!(
            "group \"{}\" defines services, but neither the group nor any of its tasks have \
             shutdown_delay set",
            group.name
        ));
    }
    warnings
}

fn oversubscription(job: &Job, warnings: &mut MultiError) {
    let is_limited = |group: &&TaskGroup| !stead_model::project::allows_memory_max(job, group);
    for group in job.task_groups.iter().filter(is_limited) {
        for task in group.tasks.iter().filter(|task| task.resources.memory_max_mb != 0) {
            warnings.push(format!(
                "Memory oversubscription is not enabled; Task \"{}.{}\" memory_max value will be \
                 ignored. Update the Scheduler Configuration to allow oversubscription.",
                group.name, task.name
            ));
        }
    }
}
