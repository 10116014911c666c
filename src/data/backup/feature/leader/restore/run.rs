//! Performs the phases of a restore. [`RestorePhase`] has their order.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::{Index, Node, NodeId};
use stead_operation::feature::Operation as _;
use stead_operation::phases::{Phase as _, RestorePhase};
use stead_operation::{Cause, Lease, LeasedVolume};
use stead_server::DeleteHostVolume;
use stead_sys::error::ErrorKind;

use super::images::{self, Renamed};
use super::jobs::{self, AffectedJob};
use super::{Source, points, prepare, recent};
use crate::feature::leader::queue::Operation;
use crate::feature::leader::repository::on_node;
use crate::feature::{Backups, node};
use crate::{history, trashed};

pub(super) const JOURNALS: &str = "backup/restores/";
const MAX_TEXT_BYTES: usize = 600;

/// The progress of one restore.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Journal {
    pub id: String,
    pub step: RestorePhase,
    pub nodes: Vec<NodeId>,
    pub jobs: Vec<AffectedJob>,
    pub volumes: Vec<LeasedVolume>,
    /// The names of images that `Swap` changes.
    pub images: Vec<Renamed>,
    /// Raft index before `Swap`.
    pub unchanged_index: Option<Index>,
    /// Raft index before `Start`.
    pub index: Index,
    /// The result if the restore succeeds.
    pub summary: String,
    /// The files that the backup has lost, which make the restore partial.
    pub damage: String,
    /// The reason for undoing it.
    pub cause: String,
    /// Whether the replaced data is deleted at once.
    pub no_trash: bool,
    /// Names the data that went to the trash.
    pub trashed: String,
}

/// One restore.
pub(super) struct Run<'a> {
    pub cx: &'a Backups,
    pub journal: Journal,
    /// Only the leader that accepted the request has it.
    pub source: Option<&'a Source>,
    pub progress: &'a Operation,
}

impl stead_operation::feature::Operation for Run<'_> {
    type Phase = RestorePhase;

    fn lease(&self) -> Lease {
        let mut lease = Lease::new(RestorePhase::KIND, &self.journal.id);
        lease.jobs.extend(self.journal.jobs.iter().map(|job| job.key.clone()));
        lease.volumes.extend(self.journal.volumes.clone());
        lease.nodes.extend(self.journal.nodes.clone());
        lease
    }

    fn phase(&self) -> RestorePhase {
        self.journal.step
    }

    fn leaves_jobs_stopped(&self) -> bool {
        self.journal.step == RestorePhase::Abandon
    }

    async fn perform(&mut self, store: &Store) -> NodeApiResult<Option<RestorePhase>> {
        use RestorePhase as P;
        self.progress.phase(match (self.journal.step, self.source) {
            (P::Download, Some(Source::Trash(..))) => "reading the trash",
            (step, _) => step.describe(),
        });
        let (result, next) = match self.journal.step {
            P::Download => (self.download(store).await, P::Swap),
            P::Swap => (self.swap(store).await, P::Start),
            P::Start => (self.start(store).await, P::Commit),
            P::Commit => (self.conclude(store).await, P::Restored),
            P::Discard => (self.conclude(store).await, P::Undone),
            P::Stop => (jobs::stop(store, &self.journal.jobs).await, P::Undo),
            P::Undo => (self.undo(store).await, P::Restart),
            P::Restart => (self.restart(store).await, P::Undone),
            P::Abandon => (self.conclude(store).await, P::Abandoned),
            P::Restored | P::Undone | P::Abandoned => return Ok(None),
        };
        result.map(|()| Some(next))
    }

    fn enter(&mut self, phase: RestorePhase, cause: Option<Cause>) {
        self.journal.step = phase;
        if let Some(cause) = cause.filter(|_| phase != RestorePhase::Abandon) {
            self.journal.cause = history::clip(&cause.to_string(), MAX_TEXT_BYTES);
            if cause == Cause::Cancelled {
                self.progress.cancel.cancel();
            }
        }
    }

    async fn save(&self, store: &Store) -> NodeApiResult<()> {
        store.put(&format!("{JOURNALS}{}", self.journal.id), &self.journal).await
    }
}

impl<'a> Run<'a> {
    fn source(&self) -> NodeApiResult<&'a Source> {
        self.source.ok_or_else(|| fail(ErrorKind::Internal, Cause::Interrupted.to_string()))
    }

    /// Returns the nodes, except those that were purged.
    fn nodes(&self, store: &Store) -> Vec<Arc<Node>> {
        let state = store.0.state();
        self.journal.nodes.iter().filter_map(|id| state.node(id).cloned()).collect()
    }

    /// Finds the jobs that use the data, and adds them to the lease.
    async fn lock_jobs(&mut self, store: &Store) -> NodeApiResult<()> {
        self.journal.jobs = self.source()?.affected_jobs(self.cx, store).await?;
        jobs::check_stop(store, &self.journal.jobs)?;
        self.cx.engine.extend(store, self.lease()).await
    }

    async fn download(&mut self, store: &Store) -> NodeApiResult<()> {
        for node in self.nodes(store).iter().filter(|_| !self.journal.no_trash) {
            // The agent of an earlier release has no trash, and fails this request.
            on_node(store, node, node::trash(self.cx, node)).await?;
        }
        self.lock_jobs(store).await?;
        let downloaded = self.source()?.download(self.cx, store, self.progress).await?;
        recent::add(store, &self.journal.id, Vec::new(), downloaded.base).await?;
        self.journal.images = downloaded.images;
        self.journal.summary = history::clip(&downloaded.summary, MAX_TEXT_BYTES);
        self.journal.damage = history::clip(&downloaded.damage.unwrap_or_default(), MAX_TEXT_BYTES);
        // A dump may lack a part of its volume.
        self.journal.no_trash &=
            !matches!(self.source, Some(Source::Backup { plan, .. }) if plan.load.is_some());
        // The replaced data may have the only intact copies of the damaged files.
        self.journal.no_trash &= self.journal.damage.is_empty();
        self.journal.unchanged_index = Some(store.0.state().index());
        // A job may have changed before it was locked, or completed since.
        self.lock_jobs(store).await?;
        Box::pin(points::stage(self.cx, store, self.source()?, &mut self.journal)).await?;
        self.cx.engine.extend(store, self.lease()).await
    }

    async fn swap(&mut self, store: &Store) -> NodeApiResult<()> {
        self.progress.phase("stopping jobs");
        self.cx.engine.mute(&self.lease()).await;
        jobs::stop(store, &self.journal.jobs).await?;
        self.progress.phase(RestorePhase::Swap.describe());
        let source = self.source()?;
        for node in source.nodes() {
            on_node(store, &node, node::swap(self.cx, &node, &self.journal.id)).await?;
        }
        images::rename(self.cx, store, &self.journal.images).await?;
        points::set_images(store, &self.journal.id).await?;
        if let Source::Backup { plan, .. } = source {
            plan.prepare_job(store).await?;
            if let Some(load) = &plan.load {
                Box::pin(load.run(self.cx, store, self.progress)).await?;
            }
            if let Some(definition) = &plan.definition {
                let key = definition.job.key();
                jobs::define(store, definition, &self.journal.jobs).await?;
                prepare::stage_record(store, &key, plan.record.as_ref()).await?;
            }
        }
        self.journal.index = store.0.state().index();
        Ok(())
    }

    async fn start(&self, store: &Store) -> NodeApiResult<()> {
        jobs::start(self.cx, store, &self.journal.jobs, self.journal.index).await?;
        if !self.source.is_some_and(Source::has_pieces) {
            recent::add(store, &self.journal.id, self.journal.volumes.clone(), None).await?;
        }
        // `Commit` has no lease, so a save of the project could precede it and undo the restore.
        for AffectedJob { key, .. } in &self.journal.jobs {
            prepare::commit_record(self.cx, store, key).await?;
        }
        points::add_versions(self.cx, store, &self.journal).await
    }

    async fn undo(&mut self, store: &Store) -> NodeApiResult<()> {
        // The restore of a state snapshot drops the holds.
        jobs::stop(store, &self.journal.jobs).await?;
        self.conclude(store).await
    }

    async fn restart(&self, store: &Store) -> NodeApiResult<()> {
        // A job that starts again must find its volume unavailable, and not create an empty one.
        if self.journal.jobs.iter().all(|job| !job.was_running) {
            self.delete_new_volumes(store).await;
        }
        jobs::revert(store, &self.journal.jobs).await
    }

    /// Deletes the volumes that `Swap` has created. The undo has left them without a directory.
    async fn delete_new_volumes(&self, store: &Store) {
        let (state, lease) = (store.0.state(), self.lease());
        let mut new: Vec<_> = lease.nodes.iter().flat_map(|id| state.host_volumes_on(id)).collect();
        new.retain(|it| {
            self.journal.unchanged_index.is_some_and(|index| it.create_index > index)
                && lease
                    .volumes
                    .iter()
                    .any(|own| own.namespace == it.namespace && own.name == it.name)
        });
        for it in new {
            let deleted =
                store.0.delete_host_volume(&it.namespace, &it.id, DeleteHostVolume::default());
            if let Err(error) = deleted.await {
                tracing::warn!(%error, "failed to delete the volume of an undone restore");
            }
        }
    }

    /// Ends the operation on its nodes, which move the data that is no longer in use to the trash.
    async fn conclude(&mut self, store: &Store) -> NodeApiResult<()> {
        let (cx, id, phase) = (self.cx, &self.journal.id, self.journal.step);
        if phase == RestorePhase::Undo {
            images::revert(cx, store, &self.journal.images).await?;
        }
        for AffectedJob { key, .. } in &self.journal.jobs {
            match phase {
                RestorePhase::Undo => prepare::revert(store, key).await?,
                RestorePhase::Commit | RestorePhase::Abandon => {
                    prepare::commit_record(cx, store, key).await?;
                    prepare::forget(store, key).await?;
                }
                _ => {}
            }
        }
        let (cause, keep, mut entries) = (format!("restore {id}"), !self.journal.no_trash, vec![]);
        for node in &self.nodes(store) {
            let request = async {
                match phase {
                    RestorePhase::Commit => node::commit(cx, node, id, &cause, keep).await,
                    RestorePhase::Abandon => match node::commit(cx, node, id, &cause, true).await {
                        // The data is partly replaced, so the node has let no task start on it.
                        Err(error) if error.kind == ErrorKind::Conflict => {
                            node::undo(cx, node, id, &cause).await
                        }
                        result => result,
                    },
                    _ => node::undo(cx, node, id, &format!("undone {cause}")).await,
                }
            };
            entries.extend(on_node(store, node, request).await?);
        }
        let replaced = (phase == RestorePhase::Commit).then_some(entries.as_slice());
        points::conclude(store, &self.journal, replaced).await?;
        self.journal.trashed = history::clip(&trashed::notice(&entries), MAX_TEXT_BYTES);
        Ok(())
    }
}
