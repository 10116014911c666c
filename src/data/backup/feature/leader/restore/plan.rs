//! The plan of a restore, and its steps that need the backup. `planner` creates it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::job::JobType;
use stead_model::{Items, Job, Node, VariableKey};
use stead_sys::error::{Error, ErrorKind};

pub(super) use super::contents::is_copied;
use super::dumps::Load;
use super::images::{self, Needed, Renamed};
use super::jobs::{self, AffectedJob};
use super::prepare;
use crate::details::Link;
use crate::feature::leader::queue::Operation;
use crate::feature::leader::repository::on_node;
use crate::feature::leader::run::Definition;
use crate::feature::leader::targets;
use crate::feature::{Backups, node};
use crate::manifest::{Item, Kind};
use crate::placement::{self, Users};
use crate::{catalog, damage, history};

/// Length of the list of missing files in an operation's result. The log has all of it.
const MAX_DAMAGE_BYTES: usize = 450;

/// The data that a restore downloads, and the job that it redefines.
#[derive(Debug)]
pub(crate) struct Plan {
    pub backup_id: String,
    pub(super) parts: Vec<Part>,
    pub(super) beside: bool,
    pub(super) definition: Option<Definition>,
    /// The job's variables in the backup.
    pub(super) variables: Vec<(VariableKey, Items)>,
    /// Set if the job is a project.
    pub(super) record: Option<stead_project::restore::Saved>,
    pub(super) images: Vec<Needed>,
    /// Describes the requested data that the backup failed to save.
    pub(super) missing: Vec<String>,
    /// Whether a whole volume is missing or unreadable. A stopped job could start on an empty one.
    pub(super) lacks_volume: AtomicBool,
    pub(super) repository: node::Repository,
    pub(super) load: Option<Load>,
}

/// The items of one node.
#[derive(Debug)]
pub(super) struct Part {
    pub node: Arc<Node>,
    /// With their current node and host path.
    pub items: Vec<Item>,
    /// The same as in the backup, with their users at that time.
    pub sources: Vec<(node::Wanted, Users)>,
    /// The symlinks that the node must create.
    pub links: Vec<Link>,
    /// The items for which the plan announces the deletion of trash entries.
    pub evicting: Vec<String>,
    /// For each of the sources.
    pub counts: Vec<Option<stead_plan::counts::Counts>>,
}

impl Part {
    pub(super) fn order(&self, beside: bool) -> node::Order {
        let wanted = self.sources.iter().map(|(wanted, _)| wanted.clone()).collect();
        node::Order {
            wanted,
            links: self.links.clone(),
            beside,
            dry_run: false,
            staging: node::Staging::Difference,
            evicting: self.evicting.clone(),
        }
    }
}

/// The result of a download.
#[derive(Debug)]
pub(super) struct Downloaded {
    pub summary: String,
    /// Names the data that could not be restored. It makes the restore partial.
    pub damage: Option<String>,
    pub images: Vec<Renamed>,
    /// ID of the backup, if an undo needs it.
    pub base: Option<String>,
}

impl Plan {
    /// Returns a plan that restores nothing.
    pub(super) fn new(repository: node::Repository, beside: bool) -> Self {
        Self {
            backup_id: String::new(),
            parts: Vec::new(),
            beside,
            definition: None,
            variables: Vec::new(),
            record: None,
            images: Vec::new(),
            missing: Vec::new(),
            lacks_volume: false.into(),
            repository,
            load: None,
        }
    }

    /// Stages the data on its nodes, under the ID of the operation.
    pub(super) async fn download(
        &self,
        cx: &Backups,
        store: &Store,
        operation: &Operation,
    ) -> NodeApiResult<Downloaded> {
        self.check_nodes(store)?;
        let (mut results, mut missing) = (Vec::new(), self.missing.clone());
        let images = images::download(cx, &self.repository, &self.images, &mut missing).await?;
        let mut base = None;
        for part @ Part { node, sources, .. } in &self.parts {
            operation.phase(format!("{}: downloading", node.name));
            let progress = |it: node::Progress| operation.progress(it.done, it.total);
            let order = part.order(self.beside);
            let download =
                node::download(cx, node, &self.repository, &operation.id, order, progress);
            let staged = on_node(store, node, download).await?;
            for ((wanted, _), place) in sources.iter().zip(staged.locations) {
                let item = Item { node_name: node.name.clone(), ..wanted.data() };
                if place.is_empty() && item.kind == Kind::Volume && !staged.missing.is_empty() {
                    self.lacks_volume.store(true, Ordering::Relaxed);
                }
                if !place.is_empty() && !item.snapshot.is_empty() {
                    operation.update(|view| view.size_bytes += item.size_bytes);
                    let suffix = (is_copied(&item, self.beside) && self.load.is_none())
                        .then(|| format!(" as {place}"));
                    let prefix = if wanted.only_missing { "the missing files of " } else { "" };
                    results.push(format!("{prefix}{}{}", item.label(), suffix.unwrap_or_default()));
                }
            }
            let is_known = sources.iter().any(|it| catalog::has_lost_files(&it.0.item));
            if !staged.missing.is_empty() && !is_known {
                targets::record_damage(store, self.repository.id.as_deref(), operation).await?;
            }
            missing.extend(staged.missing);
            base = base.or_else(|| staged.has_patches.then(|| self.backup_id.clone()));
            operation.update(|view| view.warnings.extend(staged.warnings));
        }
        self.check_nodes(store)?;
        let damage = describe_damage(&operation.id, &missing);
        if let Some(damage) = damage.as_ref().filter(|_| results.is_empty() || self.load.is_some())
        {
            return Err(fail(ErrorKind::Internal, damage));
        }
        if let Some(load) = &self.load {
            Box::pin(load.check(cx, store, operation)).await?;
        }
        results.extend(self.definition.iter().map(|it| format!("the definition of {}", it.job.id)));
        let summary = format!("Restored from backup {}: {}", self.backup_id, results.join(", "));
        Ok(Downloaded { summary, damage, images, base })
    }

    /// Fails if data has moved since the plan was made.
    fn check_nodes(&self, store: &Store) -> NodeApiResult<()> {
        let state = store.0.state();
        for Part { node, sources, .. } in &self.parts {
            for (wanted, users) in sources.iter().filter(|it| !is_copied(&it.0.item, self.beside)) {
                let now = placement::locate(&state, &wanted.item, users);
                if let Some(now) = now.filter(|now| now.id != node.id) {
                    let text = format!(
                        "{} has moved to node {} while the restore waited",
                        wanted.item.name, now.name
                    );
                    return Err(Error::conflict(text).hint("repeat the command").into());
                }
            }
        }
        Ok(())
    }

    /// Writes the variables and claims with which the job can start. It must be held or stopped.
    pub(super) async fn prepare_job(&self, store: &Store) -> NodeApiResult<()> {
        let Some(Definition { job, .. }) = &self.definition else { return Ok(()) };
        for Part { node, sources, .. } in &self.parts {
            for (wanted, _) in sources.iter().filter(|it| !is_copied(&it.0.item, self.beside)) {
                let lost = placement::lost_claims(&store.0.state(), &job.key(), &wanted.item, node);
                for from in lost {
                    prepare::move_claims(store, &job.key(), from.as_str(), node).await?;
                }
            }
        }
        prepare::write_variables(store, &job.key(), &self.variables).await
    }

    /// Returns the users of the data to replace.
    pub(super) async fn users(
        &self,
        cx: &Backups,
        store: &Store,
    ) -> NodeApiResult<Vec<jobs::Users>> {
        let mut replaced = Vec::new();
        for Part { node, items, .. } in &self.parts {
            let items = items.iter().filter(|item| !is_copied(item, self.beside));
            replaced.push((node, items.cloned().collect()));
        }
        jobs::users(cx, store, &replaced).await
    }

    /// Returns the running ones of the `users`, and the job to redefine or to load.
    pub(super) fn affected_jobs(&self, store: &Store, users: &[jobs::Users]) -> Vec<AffectedJob> {
        let mut jobs = jobs::running(&store.0.state(), users);
        if let Some(Load { job, .. }) = &self.load {
            jobs.retain(|other| other.key != *job);
            jobs.push(AffectedJob {
                will_run: true,
                ..AffectedJob::new(&store.0.state(), job.clone())
            });
        }
        if let Some(Definition { job, .. }) = &self.definition {
            let mut own = AffectedJob::new(&store.0.state(), job.key());
            own.will_run |= is_started(job) && !self.lacks_volume.load(Ordering::Relaxed);
            // Such a volume is empty until the operator has loaded its dump.
            own.will_run &= !self.parts.iter().flat_map(|it| &it.items).any(|it| it.is_dumped);
            jobs.retain(|other| other.key != own.key);
            jobs.push(own);
        }
        jobs
    }
}

fn describe_damage(id: &str, missing: &[String]) -> Option<String> {
    let all = Some(missing.join("; ")).filter(|all| !all.is_empty())?;
    tracing::warn!(id, missing = all, "restore lacks data");
    let shown = history::clip(&all, MAX_DAMAGE_BYTES);
    let rest = if shown == all { "" } else { " (the leader's log has the rest)" };
    Some(format!("failed to restore {shown}{rest}; hint: {}", damage::HINT))
}

/// Returns whether a job from a backup is started although it does not run now.
fn is_started(job: &Job) -> bool {
    !job.stop && (job.is_parent() || matches!(job.kind, JobType::Service | JobType::System))
}
