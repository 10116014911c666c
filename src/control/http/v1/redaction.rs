//! Hides the literal values of a Compose project from callers that may only read its job, and
//! those of every job from the role Viewer.
//!
//! Compose files often have passwords in `environment`, commands and health checks. The stored job
//! keeps them, so that no task restarts. A caller that may submit the job gets it unchanged, and so
//! can never write the mask back. The service registry is masked only for Viewers, because a proxy
//! reads it with a read-only token.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;
use stead_model::acl::user::VIEWER_POLICY;
use stead_model::acl::{Capability, Permission};
use stead_model::container::HOOKS_META;
use stead_model::project::{COMMAND_KEYS, is_project};
use stead_model::{Allocation, Job, Service, ServiceRegistration, Task, job_meta};

use crate::control::has_policy;
use crate::query::Query;

const MASK: &str = "<redacted>";
/// Each of these reveals the values anyway.
const REVEALING: &[Capability] =
    &[Capability::SubmitJob, Capability::RegisterJob, Capability::PlanJob, Capability::AllocExec];

/// Whether the job's values are hidden from the caller.
pub(crate) fn applies(query: &Query, job: &Job) -> bool {
    (is_project(job) || has_policy(&query.principal().acl, VIEWER_POLICY))
        && !query.allows(Permission::In(&job.namespace, REVEALING))
}

/// Returns the job as the caller may see it.
pub(crate) fn job(query: &Query, job: &Arc<Job>) -> Arc<Job> {
    let mut job = Arc::clone(job);
    if applies(query, &job) {
        let job = Arc::make_mut(&mut job);
        job.payload = None;
        mask_meta(&mut job.meta);
        for group in &mut job.task_groups {
            mask_meta(&mut group.meta);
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
    if has_policy(&query.principal().acl, VIEWER_POLICY)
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

/// Keeps stead's own settings, which clients interpret.
fn mask_meta(meta: &mut BTreeMap<String, String>) {
    meta.remove(HOOKS_META);
    for (key, value) in meta {
        if !key.starts_with("stead_") || key == job_meta::DUMP_META {
            mask(value);
        }
    }
}

fn mask_services(services: &mut [Service]) {
    for service in services {
        service.tags.iter_mut().chain(&mut service.canary_tags).for_each(mask_tag);
        if let Some(sidecar) = service.connect.as_mut().and_then(|it| it.get_mut("SidecarTask")) {
            *sidecar = Value::Null;
        }
        for check in &mut service.checks {
            check.args.iter_mut().chain(check.header.values_mut().flatten()).for_each(mask);
            if !check.body.is_empty() {
                mask(&mut check.body);
            }
            if let Some((path, _)) = check.path.split_once('?') {
                check.path = format!("{path}?{MASK}");
            }
        }
    }
}

fn mask_task(task: &mut Task) {
    task.env.values_mut().for_each(mask);
    task.templates.iter_mut().map(|it| &mut it.embedded_tmpl).for_each(mask);
    mask_services(&mut task.services);
    mask_meta(&mut task.meta);
    task.actions.iter_mut().flat_map(|action| &mut action.args).for_each(mask);
    for artifact in &mut task.artifacts {
        mask(&mut artifact.getter_source);
        artifact
            .getter_options
            .values_mut()
            .chain(artifact.getter_headers.values_mut())
            .for_each(mask);
    }
    for (key, value) in task.config.iter_mut().flatten() {
        mask_config(key, value, false);
    }
}

fn mask_config(key: &str, value: &mut Value, is_inside: bool) {
    // `o` has the options of a network share.
    let is_secret = is_inside
        || COMMAND_KEYS.contains(&key)
        || matches!(key, "labels" | "logging" | "o" | "auth" | "jvm_options");
    match value {
        Value::String(text) if is_secret => mask(text),
        Value::Array(items) => items.iter_mut().for_each(|it| mask_config(key, it, is_secret)),
        Value::Object(map) => map.iter_mut().for_each(|(key, it)| mask_config(key, it, is_secret)),
        _ => {}
    }
}
