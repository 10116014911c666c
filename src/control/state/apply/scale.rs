//! Applies scaling: group counts, scaling events and scaling policies.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Map, Value, json};
use stead_model::group::ScalingPolicy;
use stead_model::reason::Refusal;
use stead_model::{Evaluation, Job, JobKey};
use stead_sys::sort::CollectMap as _;

use super::transaction::Transaction;
use super::{deployment, evaluation, job, status};
use crate::command::{ApplyError, Reply, RowTable};
use crate::key::job_row_key;
use crate::row::Row;

/// Number of scaling events retained per group.
const MAX_SCALING_EVENTS: usize = 20;

/// A scaling request. Without a count, it only records an event.
pub(super) struct ScaleRequest<'a> {
    pub(super) key: &'a JobKey,
    pub(super) group: &'a str,
    pub(super) count: Option<i64>,
    pub(super) event: &'a Value,
}

/// Changes a group's count and records the event.
pub(super) fn scale(
    tx: &mut Transaction<'_>,
    scale: &ScaleRequest<'_>,
    eval: Option<&Evaluation>,
) -> Result<Reply, ApplyError> {
    let Some(existing) = tx.state.job(scale.key).cloned() else {
        return Err(ApplyError::NotFound(format!("job \"{}\" not found", scale.key.id)));
    };
    let Some(before) = existing.group(scale.group).map(|group| group.count) else {
        return Err(ApplyError::Invalid(format!(
            "task group \"{}\" specified for scaling does not exist in job",
            scale.group
        )));
    };
    let current = match scale.count {
        Some(count) => {
            if count < 0 {
                return Err(ApplyError::Invalid(
                    "scaling action count can't be negative".to_owned(),
                ));
            }
            if deployment::is_active(tx, &existing) {
                return Err(ApplyError::Invalid(Refusal::ActiveDeployment.to_string()));
            }
            set_count(tx, &existing, scale.group, count)
        }
        None => existing,
    };
    let eval_id = evaluation::put_for_job_change(tx, eval, current.job_modify_index);
    let eval_text = eval_id.as_ref().map(|id| Value::from(id.as_str()));
    record_event(tx, scale, before, eval_text.unwrap_or_default());
    status::refresh(tx, scale.key);
    let job_modify_index = current.job_modify_index;
    Ok(Reply::Job { job_modify_index, version: current.version, eval_id })
}

fn set_count(tx: &mut Transaction<'_>, existing: &Arc<Job>, group: &str, count: i64) -> Arc<Job> {
    let mut scaled = Job { submit_time: tx.time, ..Job::clone(existing) };
    if let Some(group) = scaled.task_groups.iter_mut().find(|g| g.name == group) {
        group.count = count;
    }
    if job::is_same_specification(existing, &scaled) {
        return Arc::clone(existing);
    }
    job::add_version(tx, existing, scaled)
}

/// Prepends an event to the group's scaling events.
fn record_event(tx: &mut Transaction<'_>, scale: &ScaleRequest<'_>, before: i64, eval_id: Value) {
    let key: Arc<str> = job_row_key(scale.key).into();
    let existing = tx.state.row(RowTable::ScalingEvents, &key).cloned();
    let mut event = scale.event.as_object().cloned().unwrap_or_default();
    event.insert("Count".to_owned(), scale.count.into());
    event.insert("PreviousCount".to_owned(), before.into());
    event.insert("EvalID".to_owned(), eval_id);
    event.insert("CreateIndex".to_owned(), tx.index.into());
    event.entry("Time").or_insert_with(|| tx.time.0.into());
    let mut groups = existing
        .as_ref()
        .and_then(|row| row.value.get("ScalingEvents").and_then(Value::as_object).cloned())
        .unwrap_or_else(Map::new);
    let events = groups.entry(scale.group).or_insert_with(|| Value::Array(Vec::new()));
    if let Some(events) = events.as_array_mut() {
        events.insert(0, Value::Object(event));
        events.truncate(MAX_SCALING_EVENTS);
    }
    let value = json!({
        "Namespace": &*scale.key.namespace,
        "JobID": &*scale.key.id,
        "ScalingEvents": groups,
    });
    let created = existing.map_or(tx.index, |row| row.create_index);
    if let Some(row) = Row::new(value, created, tx.index) {
        tx.put_row(RowTable::ScalingEvents, key, row);
    }
}

/// Writes the rows of a job's scaling policies, and removes those it no longer has. A stopped job
/// has none.
pub(super) fn write_policies(tx: &mut Transaction<'_>, job: &Job, before: Option<&Job>) {
    let desired = if job.stop { BTreeMap::new() } else { policies(job) };
    for id in before.map(|before| policy_ids(tx, before)).unwrap_or_default() {
        if !desired.contains_key(&*id) {
            tx.remove_row(RowTable::ScalingPolicies, &id);
        }
    }
    for (id, policy) in desired {
        let existing = tx.state.row(RowTable::ScalingPolicies, &id).cloned();
        let created = existing.as_ref().map_or(tx.index, |row| row.create_index);
        let Ok(value) = serde_json::to_value(&policy) else { continue };
        let modified = existing.as_ref().map_or(tx.index, |row| row.modify_index);
        let same = Row::new(value.clone(), created, modified);
        if (existing.is_none() || same.as_ref() != existing.as_deref())
            && let Some(row) = Row::new(value, created, tx.index)
        {
            tx.put_row(RowTable::ScalingPolicies, id.into(), row);
        }
    }
}

/// Deletes a job's scaling policies and events.
pub(super) fn remove(tx: &mut Transaction<'_>, job: &Job) {
    for id in policy_ids(tx, job) {
        tx.remove_row(RowTable::ScalingPolicies, &id);
    }
    tx.remove_row(RowTable::ScalingEvents, &Arc::from(job_row_key(&job.key())));
}

/// Returns the IDs of the stored policy rows of this job version.
fn policy_ids(tx: &Transaction<'_>, job: &Job) -> Vec<Arc<str>> {
    let is_own = |id: &String| {
        tx.state.scaling_policy(id).is_some_and(|it| it.job() == (&*job.namespace, &*job.id))
    };
    policies(job).into_keys().filter(is_own).map(Arc::from).collect()
}

/// Iterates over the policies of a job's groups and tasks.
fn each_policy(job: &Job) -> impl Iterator<Item = &ScalingPolicy> {
    job.task_groups.iter().flat_map(|group| {
        group.scaling.iter().chain(group.tasks.iter().flat_map(|task| &task.scaling_policies))
    })
}

/// Returns a job's policies by ID.
fn policies(job: &Job) -> BTreeMap<String, ScalingPolicy> {
    each_policy(job).map(|policy| (policy.id.clone(), policy.clone())).collect_map()
}

/// Sets the IDs and targets of a job's policies. The ID is derived from the target and type, so it
/// is the same on every server and in every job version.
pub(super) fn assign_policy_ids(job: &mut Job) {
    if each_policy(job).next().is_none() {
        // Returning early avoids copying the shared task groups.
        return;
    }
    let (namespace, id) = (job.namespace.clone(), job.id.clone());
    let name = |policy: &mut ScalingPolicy, group: &str, task: &str| {
        let name = [&*namespace, &*id, group, task, &*policy.kind].join("\u{0}");
        policy.id = uuid::Uuid::new_v5(&uuid::Uuid::NAMESPACE_OID, name.as_bytes()).to_string();
        let target = [("Namespace", &*namespace), ("Job", &*id), ("Group", group), ("Task", task)];
        let target = target.into_iter().filter(|(_, value)| !value.is_empty());
        policy.target = target.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    };
    for group in &mut job.task_groups {
        if let Some(policy) = &mut group.scaling {
            name(policy, &group.name, "");
        }
        for task in &mut group.tasks {
            for policy in &mut task.scaling_policies {
                name(policy, &group.name, &task.name);
            }
        }
    }
}
