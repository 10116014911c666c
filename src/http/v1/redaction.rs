//! Hides the literal values of a Compose project from callers that may only read its job.
//!
//! Compose files often have passwords in `environment`, commands and health checks. The stored job
//! keeps them, so that no task restarts. A caller that may submit the job gets it unchanged, and so
//! can never write the mask back. The service catalog is masked only for Viewers, because a proxy
//! reads it with a read-only token.
//!
//! Pure: no I/O, clock or randomness.

use std::sync::Arc;

use serde_json::Value;
use stead_model::acl::user::VIEWER_POLICY;
use stead_model::acl::{Acl, Capability, Permission};
use stead_model::container::HOOKS_META;
use stead_model::project::{COMMAND_KEYS, is_project};
use stead_model::{Allocation, Job, Service, ServiceRegistration, Task};

use crate::query::Query;

const MASK: &str = "<redacted>";
/// Each of these reveals the values anyway.
const REVEALING: &[Capability] =
    &[Capability::SubmitJob, Capability::RegisterJob, Capability::PlanJob, Capability::AllocExec];

/// Whether the job's values are hidden from the caller.
pub(crate) fn applies(query: &Query, job: &Job) -> bool {
    is_project(job) && !query.allows(Permission::In(&job.namespace, REVEALING))
}

/// Returns the job as the caller may see it.
pub(crate) fn job(query: &Query, job: &Arc<Job>) -> Arc<Job> {
    let mut job = Arc::clone(job);
    if applies(query, &job) {
        for group in &mut Arc::make_mut(&mut job).task_groups {
            mask_services(&mut group.services);
            group.tasks.iter_mut().for_each(mask_task);
        }
    }
    job
}

/// Returns the allocation as the caller may see it.
pub(crate) fn alloc(query: &Query, alloc: &Allocation) -> Allocation {
    Allocation { job: alloc.job.as_ref().map(|it| job(query, it)), ..alloc.clone() }
}

/// Returns the registration as the caller may see it.
pub(crate) fn service(query: &Query, mut service: ServiceRegistration) -> ServiceRegistration {
    if let Acl::Limited { policies, .. } = &query.principal().acl
        && policies.iter().any(|it| it.name == VIEWER_POLICY)
        && !query.allows(Permission::In(&service.namespace, REVEALING))
    {
        service.tags.iter_mut().for_each(mask_tag);
    }
    service
}

/// Masks the settings of middlewares and the headers of health checks.
fn mask_tag(tag: &mut String) {
    let Some((key, _)) = tag.split_once('=') else { return };
    if [".middlewares.", ".headers."].iter().any(|it| key.to_ascii_lowercase().contains(it)) {
        *tag = format!("{key}={MASK}");
    }
}

pub(crate) fn mask(text: &mut String) {
    MASK.clone_into(text);
}

fn mask_services(services: &mut [Service]) {
    for service in services {
        service.checks.iter_mut().flat_map(|check| &mut check.args).for_each(mask);
        service.tags.iter_mut().chain(&mut service.canary_tags).for_each(mask_tag);
    }
}

fn mask_task(task: &mut Task) {
    task.env.values_mut().for_each(mask);
    task.templates.iter_mut().map(|it| &mut it.embedded_tmpl).for_each(mask);
    mask_services(&mut task.services);
    task.meta.remove(HOOKS_META);
    if let Some(command) = task.meta.get_mut("stead_backup_dump") {
        mask(command);
    }
    for (key, value) in task.config.iter_mut().flatten() {
        mask_config(key, value, false);
    }
}

fn mask_config(key: &str, value: &mut Value, is_inside: bool) {
    // `o` has the options of a network share.
    let is_secret =
        is_inside || COMMAND_KEYS.contains(&key) || matches!(key, "labels" | "o" | "auth");
    match value {
        Value::String(text) if is_secret => mask(text),
        Value::Array(items) => items.iter_mut().for_each(|it| mask_config(key, it, is_secret)),
        Value::Object(map) => map.iter_mut().for_each(|(key, it)| mask_config(key, it, is_secret)),
        _ => {}
    }
}
