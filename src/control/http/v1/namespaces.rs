//! `/v1/namespaces` and `/v1/namespace/<name>`.

use std::collections::{BTreeMap, BTreeSet};

use axum::body::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::json;
use stead_model::Job;
use stead_model::isolation::{self, ISOLATION_META};
use stead_model::task::{base_driver, canonical_driver};
use stead_state::command::RowTable;
use stead_state::{State, Table};
use stead_sys::error::ErrorKind;

use super::crud;
use crate::body;
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::HandlerResult;

const ROWS: RowTable = RowTable::Namespaces;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Namespace {
    name: String,
    description: String,
    quota: String,
    meta: Option<BTreeMap<String, String>>,
    capabilities: Option<Capabilities>,
}

/// Drivers and network modes that jobs in a namespace may use.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
struct Capabilities {
    enabled_task_drivers: Option<Vec<String>>,
    disabled_task_drivers: Option<Vec<String>>,
    enabled_network_modes: Option<Vec<String>>,
    disabled_network_modes: Option<Vec<String>>,
}

/// Returns an error message for each driver or network mode that the job uses and its namespace
/// forbids.
pub(crate) fn forbidden(state: &State, job: &Job) -> Vec<String> {
    let row = state.row(ROWS, &job.namespace);
    let limits: Option<Capabilities> = row
        .and_then(|row| stead_sys::json::from_ref::<Option<_>>(&row.value["Capabilities"]).ok()?);
    let Some(limits) = limits else { return Vec::new() };
    let mut forbidden = BTreeSet::new();
    for group in &job.task_groups {
        let enabled = limits.enabled_task_drivers.as_deref().unwrap_or_default();
        let disabled = limits.disabled_task_drivers.as_deref().unwrap_or_default();
        // A job can set a task's kind itself. An earlier release runs such a task with its driver,
        // unless the group uses Connect.
        let has_connect = group.services.iter().any(|service| service.connect.is_some());
        let tasks = group.tasks.iter().filter(|task| !(has_connect && task.is_built_in()));
        for task in tasks.filter(|task| !is_allowed(&task.driver, enabled, disabled)) {
            forbidden.insert(format!("task driver \"{}\"", task.driver));
        }
        let mode = group.network_mode();
        let mode = if mode.is_empty() { "host" } else { mode };
        let enabled = limits.enabled_network_modes.as_deref().unwrap_or_default();
        let disabled = limits.disabled_network_modes.as_deref().unwrap_or_default();
        if !is_allowed(mode, enabled, disabled) {
            forbidden.insert(format!("group network mode \"{mode}\""));
        }
    }
    let message = |kind| format!("used {kind} is not allowed in namespace \"{}\"", job.namespace);
    forbidden.into_iter().map(message).collect()
}

/// Checks the job's isolation and user namespace, and applies the isolation of its namespace.
/// Returns warnings.
pub(crate) fn isolate(state: &State, job: &mut Job) -> Result<Vec<String>, String> {
    let row = state.row(ROWS, &job.namespace);
    let mut warnings =
        isolation::admit(job, row.and_then(|row| row.value["Meta"][ISOLATION_META].as_str()))?;
    warnings.extend(super::job_user_namespace::admit(job)?);
    Ok(warnings)
}

/// An empty `enabled` list allows everything that is not disabled.
fn is_allowed(name: &str, enabled: &[String], disabled: &[String]) -> bool {
    let has = |names: &[String]| {
        // A rule for containers covers `podman` tasks, but one for `podman` covers only those.
        let is_alias = |other: &str| canonical_driver(other) == canonical_driver(name);
        names
            .iter()
            .any(|other| other == name || (base_driver(other) == other.as_str() && is_alias(other)))
    };
    // `java` and `qemu` can do all that their base can, so they need to be enabled by name then.
    let is_base_disabled = disabled.iter().any(|other| other == base_driver(name));
    (has(enabled) || (enabled.is_empty() && !is_base_disabled)) && !has(disabled)
}

pub(crate) async fn list(cx: &Context, query: &Query) -> HandlerResult {
    crud::list(cx, query, ROWS, Table::Namespaces).await
}

pub(crate) async fn read(cx: &Context, query: &Query, name: &str) -> HandlerResult {
    crud::get(cx, query, ROWS, Table::Namespaces, name, "Namespace not found").await
}

pub(crate) async fn put(cx: &Context, path: Option<&str>, body: &Bytes) -> HandlerResult {
    let namespace: Namespace = body::decode_small(body)?;
    if path.is_some_and(|name| name != namespace.name) {
        return Err(HttpError::bad_request("Namespace name does not match request path"));
    }
    let name = namespace.name.as_str();
    let rule = ". Must match regex ^[a-zA-Z0-9-]{1,128}$";
    if let Some(errors) = crud::validation_errors(name, "-", rule, &namespace.description) {
        let text = format!("Invalid namespace \"{name}\": {errors}");
        return Err(HttpError::nomad(ErrorKind::Internal, text));
    }
    if let Some(value) = namespace.meta.as_ref().and_then(|meta| meta.get(ISOLATION_META)) {
        isolation::check(value).map_err(HttpError::bad_request)?;
    }
    let row = json!({
        "Name": name,
        "Description": namespace.description,
        "Quota": namespace.quota,
        "Meta": namespace.meta.filter(|meta| !meta.is_empty()),
        "Capabilities": namespace.capabilities,
        "NodePoolConfiguration": null,
    });
    crud::put(cx, ROWS, name, row).await
}

pub(crate) async fn delete(cx: &Context, name: &str) -> HandlerResult {
    let state = cx.state()?;
    let fail = |text: String| Err(HttpError::nomad(ErrorKind::Internal, text));
    if name == "default" {
        return fail("can not delete default namespace".to_owned());
    }
    if state.row(ROWS, name).is_none() {
        return fail("namespace not found".to_owned());
    }
    crud::delete(cx, ROWS, name, &blockers(&state, name, &cx.facts.region())).await
}

fn blockers(state: &State, name: &str, region: &str) -> Vec<String> {
    let message =
        |kind: &str| format!("namespace \"{name}\" has non-terminal {kind} in regions: [{region}]");
    let is_live = |job: &&std::sync::Arc<Job>| {
        job.namespace == name && job.status != stead_model::job::JobStatus::Dead
    };
    let jobs = state.jobs().find(is_live).map(|_| message("jobs"));
    let mut allocs = state.allocs_by_prefix("");
    let allocs = allocs.find(|a| a.namespace == name && !a.is_terminal());
    let csi = state.csi_volumes().find(|volume| volume.namespace == name);
    let csi = csi.map(|_| format!("namespace \"{name}\" has CSI volumes in regions: [{region}]"));
    let host = state.host_volumes(name).find(|volume| !state.is_unchanged_image_volume(volume));
    let host = host.map(|it| {
        format!(
            "namespace \"{name}\" has host volumes in regions: [{region}]; hint: move `{}` to the \
             trash with `stead volume delete`",
            it.name
        )
    });
    let variables = state.variables_by_prefix(name, "").next();
    let variables =
        variables.map(|_| format!("namespace \"{name}\" has variables in regions: [{region}]"));
    jobs.into_iter()
        .chain(allocs.map(|_| message("allocations")))
        .chain(csi)
        .chain(host)
        .chain(variables)
        .collect()
}
