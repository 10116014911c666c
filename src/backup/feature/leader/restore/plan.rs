//! Turns a restore request into a plan, without changing anything.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use stead_feature::{Store, api_error, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::job::JobType;
use stead_model::{Items, Job, JobKey, Node, VariableKey};
use stead_sys::error::ErrorKind;
use stead_view::{RestorePlan, RestoreRequest, RestoredVolume};

use super::jobs::AffectedJob;
use super::{prepare, saved};
use crate::feature::leader::queue::Operation;
use crate::feature::leader::records::Settings;
use crate::feature::leader::repository::{self, on_node};
use crate::feature::leader::run::Definition;
use crate::feature::{Backups, node};
use crate::manifest::{Item, JobRef, Kind};
use crate::selection::{self, SelectionError};

/// Stands for the ID of the operation in the name of a new volume.
pub(crate) const UNKNOWN_ID: &str = "<ID>";

/// The data that a restore downloads, and the job that it redefines.
#[derive(Debug)]
pub(crate) struct Plan {
    pub backup_id: String,
    pub(super) parts: Vec<Part>,
    pub(super) beside: bool,
    pub(super) definition: Option<Definition>,
    variables: Vec<(VariableKey, Items)>,
    repository: node::Repository,
}

/// The result of a download.
#[derive(Debug)]
pub(super) struct Downloaded {
    pub summary: String,
    /// Names the data that could not be restored. It makes the restore partial.
    pub damage: Option<String>,
}

/// The items of one node.
#[derive(Debug)]
pub(super) struct Part {
    pub node: Arc<Node>,
    pub items: Vec<Item>,
}

impl Plan {
    /// Stages the data on its nodes, under the ID of the operation.
    pub(super) async fn download(
        &self,
        cx: &Backups,
        store: &Store,
        operation: &Operation,
    ) -> NodeApiResult<Downloaded> {
        let id = &operation.id;
        let mut results = Vec::new();
        for Part { node, items } in &self.parts {
            operation.phase(format!("{}: downloading", node.name));
            let progress = |it: node::Progress| operation.progress(it.done, it.total);
            let download =
                node::download(cx, node, &self.repository, id, items, self.beside, progress);
            let places = on_node(store, node, download).await?;
            for (item, place) in items.iter().zip(places) {
                operation.update(|view| view.size_bytes += item.size_bytes);
                let is_new = is_copied(item, self.beside);
                results.push(if is_new {
                    format!("{} as {place}", item.label())
                } else {
                    item.label()
                });
            }
        }
        results.extend(
            self.definition.iter().map(|it| format!("the definition of job {}", it.job.id)),
        );
        let summary = format!("Restored from backup {}: {}", self.backup_id, results.join(", "));
        Ok(Downloaded { summary, damage: None })
    }

    /// Writes the variables and claims with which the job can start. It must be stopped.
    pub(super) async fn prepare_job(&self, store: &Store) -> NodeApiResult<()> {
        let Some(Definition { job, .. }) = &self.definition else { return Ok(()) };
        for Part { node, items } in &self.parts {
            for item in items.iter().filter(|item| item.node_id != node.id.as_str()) {
                prepare::move_claims(store, &job.key(), &item.node_id, node).await?;
            }
        }
        prepare::write_variables(store, &job.key(), &self.variables).await
    }

    /// Returns the running jobs that use the data to replace, and the job to redefine.
    pub(super) async fn affected_jobs(
        &self,
        cx: &Backups,
        store: &Store,
    ) -> NodeApiResult<Vec<AffectedJob>> {
        let mut users: BTreeSet<JobRef> = BTreeSet::new();
        for Part { node, items } in &self.parts {
            for present in on_node(store, node, node::inventory(cx, node)).await? {
                let mut replaced = items.iter().filter(|item| !is_copied(item, self.beside));
                let is_inside = |item: &Item| {
                    !item.host_path.is_empty()
                        && Path::new(&present.host_path).starts_with(&item.host_path)
                };
                if replaced.any(|item| item.is_same(&present) || is_inside(item)) {
                    users.extend(present.jobs);
                }
            }
        }
        let state = store.0.state();
        let users = users.iter().map(|job| JobKey::new(&job.namespace, job.id.as_str()));
        let mut jobs: Vec<AffectedJob> =
            users.map(|key| AffectedJob::new(&state, key)).filter(|job| job.was_running).collect();
        if let Some(Definition { job, .. }) = &self.definition {
            let mut own = AffectedJob::new(&state, job.key());
            own.will_run |= is_started(job);
            jobs.retain(|other| other.key != own.key);
            jobs.push(own);
        }
        Ok(jobs)
    }
}

/// Returns whether an item is restored under a new name, and replaces nothing.
pub(super) fn is_copied(item: &Item, beside: bool) -> bool {
    beside || item.kind == Kind::Dump
}

/// Returns whether a job from a backup is started although it does not run now.
fn is_started(job: &Job) -> bool {
    !job.stop && (job.is_parent() || matches!(job.kind, JobType::Service | JobType::System))
}

/// Returns the description of a restore, and its plan.
pub(crate) async fn plan(
    cx: &Backups,
    store: &Store,
    request: &RestoreRequest,
) -> NodeApiResult<(RestorePlan, Plan)> {
    let settings = Settings::require(store)?;
    let catalog = repository::read_catalog(cx, &settings).await?;
    let selected = selection::select(&catalog.backups, request).map_err(|error| match error {
        SelectionError::Invalid(_) => fail(ErrorKind::Invalid, error.to_string()),
        SelectionError::NotFound(_) => fail(ErrorKind::NotFound, error.to_string()),
    })?;
    let (backup, beside) = (selected.backup, request.beside);
    if beside && selected.items.is_empty() {
        let text = format!("backup {} holds no volume of the job", backup.id);
        return Err(fail(ErrorKind::NotFound, text));
    }
    let (mut definition, mut variables, mut warnings) = (None, Vec::new(), selected.warnings);
    if let Some(job) = selected.job.as_ref().filter(|_| !beside) {
        let _reading = cx.reading.lock().await;
        let mut session = repository::open(cx, &settings).await?;
        let job = &definition.insert(saved::definition(&mut session, backup, job).await?).job;
        store.0.plan_job(Job { stop: true, ..job.clone() }).map_err(|it| api_error(&it))?;
        let state = saved::SavedState::read(&mut session, backup).await?;
        variables =
            prepare::find_variables(store, job, state.as_ref(), &settings.key, &mut warnings)?;
    }
    let parts = parts(store, &selected.items)?;
    let plan = Plan {
        backup_id: backup.id.clone(),
        parts,
        beside,
        definition,
        variables,
        repository: settings.repository(),
    };
    let affected = plan.affected_jobs(cx, store).await?;

    if store.0.state().cluster_id().unwrap_or_default() != backup.cluster_id {
        warnings.push(format!("backup {} is from another cluster", backup.id));
    }
    for dump in selected.items.iter().filter(|item| item.kind == Kind::Dump) {
        warnings.push(format!("{} is restored as a file, which you must load", dump.label()));
    }
    for job in affected.iter().filter(|job| !job.will_run) {
        warnings.push(format!("job {} stays stopped", job.key.id));
    }
    let name = |key: &JobKey| format!("{}/{}", key.namespace, key.id);
    let volume = |item: &&Item| RestoredVolume {
        name: item.name.clone(),
        node_name: item.node_name.clone(),
        size_bytes: item.size_bytes,
        new_name: match item.kind {
            Kind::Dump => "a new file".to_owned(),
            _ if beside => format!("{}-restored-{UNKNOWN_ID}", item.name),
            _ => String::new(),
        },
    };
    let view = RestorePlan {
        backup_id: backup.id.clone(),
        backup_time: backup.started,
        volumes: selected.items.iter().map(volume).collect(),
        stop_jobs: affected.iter().filter(|it| it.was_running).map(|it| name(&it.key)).collect(),
        job: plan.definition.as_ref().map(|it| name(&it.job.key())).unwrap_or_default(),
        warnings,
        operation: None,
    };
    Ok((view, plan))
}

/// Groups the items by their node. A node that was installed again has the name but a new ID.
fn parts(store: &Store, items: &[&Item]) -> NodeApiResult<Vec<Part>> {
    let nodes = repository::nodes(store);
    let mut parts: Vec<Part> = Vec::new();
    for &item in items {
        let candidates = nodes.iter().filter_map(|node| {
            let has_id = node.id.as_str() == item.node_id;
            (has_id || node.name == item.node_name).then_some((
                repository::is_alive(node),
                has_id,
                node,
            ))
        });
        let best = candidates.max_by_key(|(is_alive, has_id, _)| (*is_alive, *has_id));
        let Some((_, _, node)) = best else {
            let text = format!(
                "node {} is not in the cluster; hint: rebuild it with `stead backup restore -all`",
                item.node_name
            );
            return Err(fail(ErrorKind::NotFound, text));
        };
        match parts.iter_mut().find(|part| part.node.id == node.id) {
            Some(part) => part.items.push(item.clone()),
            None => parts.push(Part { node: Arc::clone(node), items: vec![item.clone()] }),
        }
    }
    Ok(parts)
}
