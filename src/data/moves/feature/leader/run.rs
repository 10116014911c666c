//! The leader's loop, and the phases of one move. [`Step`] has their order.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use futures::FutureExt as _;
use serde::de::DeserializeOwned;
use stead_alert::Event;
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::NodeId;
use stead_model::standby::Settings;
use stead_operation::feature::jobs::stop_allocs;
use stead_operation::feature::{Operation, Request, drive_all, load};
use stead_operation::phases::Phase as _;
use stead_operation::{Cause, Lease};
use stead_view::{Move, TrashEntry, trash_notice};

use super::claims::{self, Placement};
use super::remote::Remote;
use super::{copy, jobs, plan, server};
use crate::feature::journal::{Journal, Step};
use crate::feature::protocol::Action;
use crate::feature::standby::retire;
use crate::feature::{Live, Moves, Progress, failover};

const OUT_OF_DATE: &str = "is now out of date; delete it when you no longer need it";

/// Drives the moves during one term.
pub(crate) async fn lead(cx: &Arc<Moves>, store: &Store) {
    let unfinished = || {
        let mut journals = Journal::list(store)?;
        let state = store.0.state();
        journals.retain(|it| it.step.is_active() || Lease::find(&state, &it.view.id).is_some());
        Ok(journals.into_iter().map(|journal| journal.view.id).collect())
    };
    drive_all(store, unfinished, |id| drive(cx, store, id).boxed()).await;
}

async fn drive(cx: &Moves, store: &Store, id: String) -> NodeApiResult<()> {
    let Some(journal) = load(store, &Journal::path(&id)).await? else { return Ok(()) };
    let (live, store) = (cx.live(&id), &Store(store.0.for_holder(&id)));
    let is_new = live.is_requested.swap(false, Ordering::Relaxed);
    let request = Request { is_new, cancel: live.cancel.clone(), alert: Event::PlacementFailed };
    let mut run = Run { cx, store, live, journal, stopped: None };
    cx.backups.engine.run(store, &mut run, request).await;
    cx.forget(&id);
    Ok(())
}

/// One move.
pub(crate) struct Run<'a> {
    pub cx: &'a Moves,
    pub store: &'a Store,
    pub live: Arc<Live>,
    pub journal: Journal,
    /// The time at which this leader began to stop the jobs.
    pub stopped: Option<Instant>,
}

pub(super) fn millis_since(start: Instant) -> u64 {
    u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX).max(1)
}

impl Operation for Run<'_> {
    type Phase = Step;

    fn lease(&self) -> Lease {
        self.journal.lease(Step::KIND, &self.journal.view.id)
    }

    fn phase(&self) -> Step {
        self.journal.step
    }

    async fn perform(&mut self, _: &Store) -> NodeApiResult<Option<Step>> {
        Ok(Some(match self.journal.step {
            Step::Queued => {
                plan::check_on_source(self.store, &self.journal).map(|()| Step::Copy)?
            }
            Step::Copy => copy::run(self).boxed().await.map(|()| Step::Switch)?,
            Step::Switch => self.switch().await.map(|()| Step::Observe)?,
            Step::LateSwitch => self.switch().await.map(|()| Step::Release)?,
            Step::Observe => self.observe().await?,
            Step::Release => self.release().await?,
            Step::Discard => self.discard().await?,
            Step::Undo | Step::LateUndo => self.undo().await?,
            Step::Abort => self.abort().await?,
            Step::Kept | Step::Done => return Ok(None),
        }))
    }

    fn enter(&mut self, next: Step, cause: Option<Cause>) {
        self.live.step.send_replace(Some(next));
        self.journal.is_late |= next == Step::LateUndo;
        let Journal { view, items, step, .. } = &mut self.journal;
        if std::mem::replace(step, next) == Step::LateSwitch || next == Step::LateUndo {
            // The result is already decided.
            return;
        }
        let (status, error) = match (next, cause) {
            (Step::LateSwitch, Some(cause)) => {
                (Move::UNHEALTHY, format!("the move ended before the jobs started: {cause}"))
            }
            (Step::Release, None) => (Move::SUCCEEDED, String::new()),
            (Step::Release, Some(cause)) => (Move::UNHEALTHY, cause.to_string()),
            (_, Some(Cause::Cancelled)) => (Move::CANCELLED, String::new()),
            (_, Some(cause)) => (Move::FAILED, cause.to_string()),
            (_, None) => return,
        };
        (view.status, view.error) = (status.to_owned(), error);
        let has_moved = matches!(next, Step::Release | Step::LateSwitch);
        for item in items.iter().filter(|item| item.is_written && has_moved) {
            let path = item.path.display().to_string();
            if item.volume().is_some() {
                view.kept.push(path.clone());
            }
            if !item.has_plugin() && !item.is_whole {
                view.warnings.push(format!("{path} on {} {OUT_OF_DATE}", view.from));
            }
        }
    }

    async fn save(&self, store: &Store) -> NodeApiResult<()> {
        self.journal.save(store).await
    }
}

impl Run<'_> {
    pub(crate) fn remote<'a>(&'a self, node: &'a NodeId) -> Remote<'a> {
        Remote { cx: self.cx, store: self.store, node, move_id: &self.journal.view.id }
    }

    /// Starts a phase with `total_bytes` of work, or 0 if that is unknown.
    pub(crate) fn report(&self, phase: &str, total_bytes: u64) {
        if self.live.update(|now| now.phase != phase) {
            tracing::info!(id = %self.journal.view.id, phase, "move entered a phase");
        }
        let progress = Progress { phase: phase.to_owned(), total_bytes, ..Progress::default() };
        self.live.update(|now| *now = progress);
    }

    /// Returns whether a failover has taken the jobs from the source.
    fn is_superseded(&self) -> bool {
        failover::has_superseded(&self.store.0.state(), &self.journal.view.id)
    }

    /// Sends a request. Returns `None` if the move has no data, or no longer waits for the node. A
    /// node that was removed may still return, so only an operator can give it up.
    async fn call<T: DeserializeOwned>(
        &self,
        node: &NodeId,
        action: Action,
    ) -> NodeApiResult<Option<T>> {
        let (remote, id) = (self.remote(node), &self.journal.view.id);
        match remote.lookup() {
            _ if self.journal.items.is_empty() => Ok(None),
            _ if *node == self.journal.source && self.is_superseded() => Ok(None),
            Err(_) if self.live.is_abandoned.load(Ordering::Relaxed) => Ok(None),
            _ => remote.call(action).await.map(Some).map_err(|error| {
                let is_locked = matches!(self.journal.step, Step::Switch | Step::Undo);
                let first = if is_locked { "" } else { "purge it and " };
                let hint = format!(
                    "if the node will not return, {first}run `stead volume moves cancel {id}`"
                );
                fail(error.kind, format!("{}; hint: {hint}", error.text))
            }),
        }
    }

    /// Puts the records of the volumes on `node`. `has` selects them by their ID.
    async fn relocate(
        &self,
        node: &NodeId,
        has: impl Fn(&String) -> bool + Sync,
    ) -> NodeApiResult<()> {
        for item in &self.journal.items {
            let change = claims::relocation(&self.store.0.state(), &self.journal, item, node);
            if let Some(change) = change.filter(|_| item.volume().is_some_and(|it| has(&it.id))) {
                self.store.0.propose(change).await?;
            }
        }
        Ok(())
    }

    /// Adds the data that a node has moved to its trash to the result.
    async fn note_trash(&mut self, node: NodeId) {
        let entries = self.call::<Vec<TrashEntry>>(&node, Action::Trashed).await;
        // `stead trash list` shows the entries of a node that does not respond now.
        let notice = trash_notice(&entries.ok().flatten().unwrap_or_default());
        if !notice.is_empty() && !self.journal.view.warnings.contains(&notice) {
            self.journal.view.warnings.push(notice);
        }
    }

    /// Adds the pinned images to the result.
    fn note_pins(&mut self) {
        for notice in self.journal.pin_notices() {
            let view = &mut self.journal.view;
            if !view.warnings.contains(&notice) {
                view.warnings.push(notice);
            }
        }
    }

    async fn switch(&mut self) -> NodeApiResult<()> {
        self.note_pins();
        let journal = &self.journal;
        self.report(&format!("starting the jobs on {}", journal.view.to), 0);
        let direct = async {
            if journal.is_directed {
                return Ok(());
            }
            self.relocate(&journal.target, |_| true).await?;
            jobs::rewrite(self.store, journal, &journal.substitutions).await?;
            jobs::place(self.store, journal, Placement::Target).await
        };
        let (directed, released) =
            tokio::join!(direct, self.call::<()>(&journal.target, Action::Release));
        self.journal.is_directed = directed.is_ok();
        directed.and(released).map(drop)
    }

    async fn observe(&mut self) -> NodeApiResult<Step> {
        jobs::await_started(self.store, &self.journal).await?;
        let has_run = self.journal.instances.iter().any(|instance| instance.should_run);
        if let Some(stopped) = self.stopped.take().filter(|_| has_run) {
            self.journal.view.downtime_millis = millis_since(stopped);
        }
        self.report("waiting until the jobs are healthy", 0);
        jobs::await_healthy(self.cx, self.store, &self.journal).await.map(|()| Step::Release)
    }

    async fn release(&mut self) -> NodeApiResult<Step> {
        self.report(&format!("releasing the data on {}", self.journal.view.from), 0);
        self.note_trash(self.journal.target.clone()).await;
        let journal = &self.journal;
        server::seal(self.cx, self.store, journal).await?;
        jobs::place(self.store, journal, Placement::Moved).await?;
        // Later allocations cannot have found the volumes.
        let until = self.store.0.state().index();
        stop_allocs(self.store, move |state| jobs::latecomers(state, journal, until)).await?;
        self.vacate_for_standby().await?;
        let journal = &self.journal;
        self.call::<()>(&journal.source, Action::Release).await?;
        Ok(if journal.view.kept.is_empty() {
            Step::Done
        } else if journal.request.keep || journal.view.status == Move::UNHEALTHY {
            Step::Kept
        } else {
            Step::Discard
        })
    }

    /// Moves the outdated static volumes and host paths of jobs with a standby copy to the trash,
    /// because a node with data in their place cannot be the standby.
    async fn vacate_for_standby(&mut self) -> NodeApiResult<()> {
        let (journal, state) = (&self.journal, self.store.0.state());
        let has_standby = journal
            .jobs()
            .iter()
            .any(|key| state.job(key).is_some_and(|job| Settings::of(job).is_some()));
        let is_kept = journal.request.keep || journal.view.status != Move::SUCCEEDED;
        let mut items = journal.items.clone();
        items.retain(|item| item.is_written && item.has_fixed_path() && !item.is_whole);
        if !has_standby || is_kept || journal.no_trash || items.is_empty() {
            return Ok(());
        }
        for item in &mut items {
            item.target_path.clone_from(&item.path);
        }
        Box::pin(retire::superseded(self.cx, self.store, &journal.source)).await?;
        // After a failure, the warnings about the outdated paths still apply.
        if self.call::<()>(&journal.source, Action::Retire(items)).await.is_ok() {
            self.journal.view.warnings.retain(|it| !it.ends_with(OUT_OF_DATE));
            self.note_trash(self.journal.source.clone()).await;
        }
        Ok(())
    }

    async fn discard(&mut self) -> NodeApiResult<Step> {
        self.report(&format!("discarding the old copy on {}", self.journal.view.from), 0);
        let action = if self.journal.no_trash { Action::Destroy } else { Action::Discard };
        self.call::<()>(&self.journal.source, action).await?;
        self.note_trash(self.journal.source.clone()).await;
        self.journal.view.kept.clear();
        Ok(Step::Done)
    }

    async fn undo(&mut self) -> NodeApiResult<Step> {
        self.report(&format!("returning the jobs to {}", self.journal.view.from), 0);
        // Without the lease, the jobs may have changed since.
        let is_late = self.journal.is_late;
        self.journal.pins.retain(|pin| pin.is_pulled_at_start && !is_late);
        self.note_pins();
        jobs::rewrite(self.store, &self.journal, &[]).await?;
        self.journal.resumed = self.call(&self.journal.source, Action::Resume).await?;
        jobs::place(self.store, &self.journal, Placement::Restored).await.map(|()| Step::Abort)
    }

    async fn abort(&mut self) -> NodeApiResult<Step> {
        let Journal { view, items, source, target, resumed, .. } = &self.journal;
        self.report(&format!("discarding the copy on {}", view.to), 0);
        // Without the source, the destination has the only copy.
        let resumed = resumed.as_ref().filter(|_| !self.is_superseded());
        let is_redundant = resumed.is_some() && !self.journal.is_late;
        let action = if is_redundant { Action::Abort } else { Action::Abandon };
        self.call::<()>(target, action(items.clone())).await?;
        // A node that offers a volume takes over its record while the recorded node is down.
        self.relocate(source, |id| resumed.is_some_and(|ids| ids.contains(id))).await?;
        self.note_trash(target.clone()).await;
        Ok(Step::Done)
    }
}
