//! Performs the phases of one failover. [`FailoverPhase`] has their order.

use std::time::Duration;

use futures::FutureExt as _;
use serde_json::json;
use stead_alert::{Alert, Event};
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::fencing::DISK_FAULT;
use stead_model::{JobKey, NodeId};
use stead_operation::feature::jobs::{is_up as is_job_up, stop_allocs};
use stead_operation::feature::{Operation, Request};
use stead_operation::phases::{FailoverPhase, Phase as _};
use stead_operation::{Cause, Lease};
use stead_sys::error::{Error, ErrorKind};
use stead_sys::tasks::CancellationToken;
use stead_update::feature::release_images;
use stead_view::Move;

use super::entry::{Entry, NODE_ID_PREFIX, Reach};
use super::{allocs, is_up, plan, preempt, responds, retire};
use crate::feature::leader::claims::{self, Placement};
use crate::feature::leader::plan::standby::Source;
use crate::feature::leader::remote::Remote;
use crate::feature::leader::{images, jobs};
use crate::feature::protocol::Action;
use crate::feature::standby::age;
use crate::feature::standby::record::Set;
use crate::feature::{Moves, conflict, fence, replica};

/// Time for the tasks of a rejected source to stop. On a hung disk, they never do.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn drive(cx: &Moves, store: &Store, id: String) -> NodeApiResult<()> {
    // A new leader may not have applied the last write of the journal yet.
    store.0.propose(stead_state::Operation::Noop).await?;
    let Some(mut entry) = Entry::find(&store.0.state(), &id) else { return Ok(()) };
    let store = &Store(store.0.for_holder(&id));
    if entry.step == FailoverPhase::Waiting {
        // The jobs may have recovered, or been stopped, while a node was down.
        let state = store.0.state();
        let is_down =
            |key: &JobKey| state.job(key).is_some_and(|it| !it.stop) && !is_job_up(&state, key);
        entry.back.is_due &= entry.back.healthy.iter().any(is_down);
        entry.step = FailoverPhase::Retire;
        entry.save(store).await?;
    }
    let request =
        Request { is_new: false, cancel: CancellationToken::new(), alert: Event::PlacementFailed };
    cx.backups.engine.run(store, &mut Run { cx, store, entry }, request).await;
    Ok(())
}

/// One failover.
pub(super) struct Run<'a> {
    pub cx: &'a Moves,
    pub store: &'a Store,
    pub entry: Entry,
}

impl Operation for Run<'_> {
    type Phase = FailoverPhase;

    fn lease(&self) -> Lease {
        self.entry.plan.lease(FailoverPhase::KIND, &self.entry.view.id)
    }

    fn phase(&self) -> FailoverPhase {
        self.entry.step
    }

    fn is_urgent(&self) -> bool {
        let Entry { view, reach, back, .. } = &self.entry;
        !view.lossless || view.automatic || back.undoes.is_some() || *reach != Reach::Untouched
    }

    async fn perform(&mut self, _: &Store) -> NodeApiResult<Option<FailoverPhase>> {
        use FailoverPhase as P;
        Ok(Some(match self.entry.step {
            P::Queued => self.begin().boxed().await?,
            P::Drain => self.drain().boxed().await.map(|()| P::Promote)?,
            P::Fence => self.fence().boxed().await.map(|()| P::Promote)?,
            P::Promote => self.promote().boxed().await.map(|()| P::Switch)?,
            P::Settle => self.settle().boxed().await?,
            P::Switch => self.switch().boxed().await.map(|()| P::Observe)?,
            P::LateSwitch => self.switch().boxed().await.map(|()| P::Retire)?,
            P::Observe => self.observe().boxed().await.map(|()| P::Retire)?,
            P::Undo => self.undo().boxed().await.map(|()| P::Retire)?,
            P::Retire => retire::run(self).boxed().await?,
            P::Waiting | P::Done => return Ok(None),
        }))
    }

    fn enter(&mut self, next: FailoverPhase, cause: Option<Cause>) {
        use FailoverPhase as P;
        let Entry { view, step, reach, .. } = &mut self.entry;
        if let Some(cause) = &cause {
            view.error = cause.to_string();
        }
        let status = match (std::mem::replace(step, next), next, cause) {
            (_, P::Promote, _) => {
                *reach = Reach::Promoted;
                Move::RUNNING
            }
            (_, P::Switch, _) => {
                *reach = Reach::Committed;
                view.error.clear();
                Move::RUNNING
            }
            (P::Observe, _, None) => Move::SUCCEEDED,
            (P::Observe, _, Some(_)) | (_, P::LateSwitch, _) => Move::UNHEALTHY,
            (_, P::Undo, Some(Cause::Cancelled)) => Move::CANCELLED,
            (_, P::Undo, _) => Move::FAILED,
            _ => return,
        };
        status.clone_into(&mut view.status);
    }

    async fn save(&self, store: &Store) -> NodeApiResult<()> {
        self.entry.save(store).await
    }
}

impl Run<'_> {
    pub(super) fn remote<'a>(&'a self, node: &'a NodeId) -> Remote<'a> {
        Remote { cx: self.cx, store: self.store, node, move_id: &self.entry.plan.view.id }
    }

    pub(super) fn replica(&self) -> replica::Set<'_> {
        replica::Set { cx: self.cx, store: self.store, id: &self.entry.set }
    }

    /// Changes the record of the set, unless that was removed.
    pub(super) async fn update_set(
        &self,
        change: impl Fn(&mut Set) + Send + Sync,
    ) -> NodeApiResult<()> {
        let updated = Set::update(self.store, &self.entry.set, |set| {
            change(set);
            Ok(())
        });
        match updated.await {
            Err(error) if error.kind != ErrorKind::NotFound => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Ends the passes of the set, and fails if its data or its copy is not as planned.
    async fn take_set(&self) -> NodeApiResult<Set> {
        let entry = &self.entry;
        let text = "the standby copy has changed";
        let changed = || Error::conflict(text).hint("run the command again").into();
        let take = |set: &mut Set| {
            let is_free = set.failover.as_ref().is_none_or(|id| *id == entry.view.id);
            set.failover = Some(entry.view.id.clone());
            (is_free && set.epoch == entry.epoch).then_some(()).ok_or_else(changed)
        };
        // The lease keeps the result valid. A move that has just released its own lease is retiring
        // the set, which it cannot do once the set is taken.
        plan::check_source(self.store, &entry.plan)?;
        let set = Set::update(self.store, &entry.set, take).await?;
        if entry.back.undoes.is_some() {
            return Ok(set);
        }
        let copied = plan::of_copy(self.cx, self.store, &set).await?;
        let is_same = copied.is_some_and(|it| {
            it.target == entry.plan.target
                && (it.planned_index == entry.revision
                    || (entry.view.lossless && it.outline == entry.plan.outline))
        });
        is_same.then_some(set).ok_or_else(changed)
    }

    async fn begin(&mut self) -> NodeApiResult<FailoverPhase> {
        let wanted = self.lease();
        preempt::run(self.cx, self.store, &mut self.entry, &wanted).await?;
        if self.entry.cancelled.is_empty() {
            self.entry.interrupted.clear();
        }
        Ok(if self.entry.view.lossless { FailoverPhase::Drain } else { FailoverPhase::Fence })
    }

    async fn pass(&self) -> NodeApiResult<()> {
        let Entry { plan, epoch, revision, .. } = &self.entry;
        let pass = replica::Pass {
            source: &plan.source,
            standby: &plan.target,
            epoch: *epoch,
            items: &plan.items,
            builds: &[],
            label: json!(revision),
            check: &|| Ok(()),
        };
        self.replica().pass(pass).boxed().await.map(drop)
    }

    /// Selects the plan of the last passes. That of a former source's data lacks the read-only
    /// items, and an undo may have no copy at all.
    async fn replan(&mut self, set: &Set) -> NodeApiResult<()> {
        let (cx, store, target) = (self.cx, self.store, &self.entry.plan.target);
        let is_undo = self.entry.back.undoes.is_some();
        let copied =
            if set.standby() == Some(target) { plan::of_copy(cx, store, set).await? } else { None };
        let mut plan = match copied {
            Some(plan) if !is_undo && !plan.view.id.starts_with(NODE_ID_PREFIX) => plan,
            copied => {
                let source = Source::select(cx, store, &set.owner, &set.source).boxed().await?;
                let mut plan =
                    source.fit(cx, store, &self.remote(target).lookup()?).boxed().await?.plan;
                plan.view.id.clone_from(&set.id);
                plan.pins = images::prepare(&images::Pulls::new(cx, store, &plan)).boxed().await?;
                let announced = self.update_set(|set| {
                    if let Some((copy, copied)) = set.copy.as_mut().zip(copied.as_ref()) {
                        copy.plan.clone_from(copied);
                    }
                    set.next = Some(plan.clone());
                    set.holders.insert(target.clone());
                });
                announced.await?;
                plan
            }
        };
        let entry = &mut self.entry;
        entry.revision = std::mem::replace(&mut plan.planned_index, entry.plan.planned_index);
        plan.view.id.clone_from(&entry.plan.view.id);
        allocs::refresh(store, &mut plan);
        entry.back.healthy = plan.jobs();
        entry.back.healthy.retain(|key| {
            let runs = plan.instances.iter().any(|it| it.should_run && it.job == *key);
            !is_undo && runs && is_job_up(&store.0.state(), key)
        });
        entry.plan = plan;
        cx.backups.engine.extend(store, self.lease()).await
    }

    /// Returns once the jobs are stopped, and the copy has their last write.
    async fn drain(&mut self) -> NodeApiResult<()> {
        let (cx, store) = (self.cx, self.store);
        let set = self.take_set().await?;
        if !self.entry.has_blocked {
            self.replan(&set).boxed().await?;
            self.pass().await?;
            let pins = images::prepare(&images::Pulls::new(cx, store, &self.entry.plan)).await?;
            self.entry.plan.pins = pins;
            release_images(&cx.updates, &self.remote(&self.entry.plan.target).lookup()?).await;
            if self.entry.back.undoes.is_none() {
                plan::check_complete(cx, store, &set, &self.entry.plan).boxed().await?;
            }
        }
        cx.backups.engine.mute(&self.lease()).await;
        self.block().await?;
        let plan = &self.entry.plan;
        let source = self.remote(&plan.source);
        source.watched(jobs::await_batch_runs(store, plan)).await?;
        source.watched(stop_allocs(store, |state| jobs::on_source(state, plan))).await?;
        // An allocation also ends when it is lost, while its tasks still run.
        source.call::<()>(Action::CheckUnused(plan.items.clone())).await?;
        self.pass().await?;
        source.call(Action::CheckUnused(plan.items.clone())).await
    }

    /// Keeps the scheduler from placing the instances.
    async fn block(&mut self) -> NodeApiResult<()> {
        self.entry.has_blocked = true;
        self.entry.save(self.store).await?;
        jobs::place(self.store, &self.entry.plan, Placement::Nowhere).await
    }

    /// Returns once no fenced task can run on the source, and no task runs elsewhere.
    async fn fence(&mut self) -> NodeApiResult<()> {
        let (cx, store, set) = (self.cx, self.store, self.take_set().await?);
        let Entry { view, plan, is_forced, .. } = &self.entry;
        let (keys, from) = (plan.jobs(), &view.from);
        let is_reachable = *is_forced && responds(cx, store, &plan.source).await;
        if !is_reachable && (view.automatic || allocs::has_fenced(&store.0.state(), plan)) {
            fence::revoke_and_wait(cx, store, &view.id, &plan.source, &keys).await?;
        }
        if view.automatic && !fence::is_fenced(&store.0.state(), &plan.source, &keys) {
            return Err(conflict(format!("a task on {from} runs without a fencing lease")));
        }
        let has_recovered = self.entry.has_disk_fault
            && !fence::has_flag(&store.0.state(), &plan.source, DISK_FAULT);
        if view.automatic && has_recovered && responds(cx, store, &plan.source).await {
            return Err(conflict(format!("the disk of {from} works again")));
        }
        if !view.automatic && !*is_forced && is_up(&store.0.state(), &plan.source) {
            return Err(conflict(format!("node {from} responds again")));
        }
        self.block().await?;
        let plan = &self.entry.plan;
        if is_reachable {
            let stopped = stop_allocs(store, |state| jobs::on_source(state, plan));
            let stopped = self.remote(&plan.source).watched(stopped);
            let has_stopped =
                matches!(tokio::time::timeout(STOP_TIMEOUT, stopped).await, Ok(Ok(())))
                    && responds(cx, store, &plan.source).await;
            if !has_stopped && allocs::has_fenced(&store.0.state(), plan) {
                fence::revoke_and_wait(cx, store, &self.entry.view.id, &plan.source, &keys).await?;
            }
        }
        allocs::give_up(store, plan).await?;
        stop_allocs(store, |state| allocs::strays(state, plan)).await?;
        if let Some(copy) = &set.copy {
            self.entry.set_loss(age::of(cx, store, copy).await);
        }
        Ok(())
    }

    async fn promote(&mut self) -> NodeApiResult<()> {
        let plan = &self.entry.plan;
        let promoted = self.replica().promote(&plan.target, &plan.view.id).await?;
        for (item, placed) in self.entry.plan.items.iter_mut().zip(promoted.items) {
            item.target_path = placed.target_path;
        }
        self.entry.back.copy = self.describe_old_data().boxed().await;
        Ok(())
    }

    /// The source has the newer data, so it takes precedence.
    async fn settle(&mut self) -> NodeApiResult<FailoverPhase> {
        let (plan, state) = (&self.entry.plan, self.store.0.state());
        if state.node(&plan.target).is_none() || responds(self.cx, self.store, &plan.source).await {
            return Ok(FailoverPhase::Undo);
        }
        self.promote().await.map(|()| FailoverPhase::Switch)
    }

    /// Puts the records of the volumes on `node`.
    async fn relocate(&self, node: &NodeId) -> NodeApiResult<()> {
        let plan = &self.entry.plan;
        for item in &plan.items {
            let change = claims::relocation(&self.store.0.state(), plan, item, node);
            if let Some(change) = change {
                self.store.0.propose(change).await?;
            }
        }
        Ok(())
    }

    async fn switch(&mut self) -> NodeApiResult<()> {
        let (store, entry) = (self.store, &self.entry);
        let Entry { view, plan, .. } = entry;
        retire::mark(store, entry).await?;
        self.relocate(&plan.target).await?;
        // The source may have reported its allocations as running since.
        allocs::give_up(store, plan).await?;
        allocs::restart(store, entry).await?;
        jobs::rewrite(store, plan, &plan.substitutions).await?;
        allocs::revive(store, plan).await?;
        jobs::place(store, plan, Placement::Target).await?;
        fence::reinstate(store, &view.id).await?;
        let released = self.update_set(|set| {
            if set.failover.take_if(|id| *id == view.id).is_some() {
                set.promote(&plan.target, &view.to);
            }
        });
        released.await?;
        allocs::refresh(store, &mut self.entry.plan);
        if self.entry.back.undoes.is_some() {
            self.readmit(self.entry.plan.target.clone()).await?;
        }
        for notice in self.entry.plan.pin_notices() {
            self.entry.warn(notice);
        }
        Ok(())
    }

    async fn observe(&mut self) -> NodeApiResult<()> {
        let view = &self.entry.view;
        if view.automatic && !view.lossless {
            let title = format!("{} failed over to {}", view.jobs.join(", "), view.to);
            let detail = format!(
                "Node {} was lost. The copy was {} s old, and later writes are missing. They go to \
                 the trash of that node when it returns.",
                view.from,
                view.lost_millis.div_ceil(1000)
            );
            let alert = Alert::new(Event::NodeLost, &self.lease().holder(), &title, &detail);
            self.cx.backups.engine.alerts().notify(alert, &view.id).await;
        }
        retire::note_trash(self, self.entry.plan.target.clone()).await;
        let judge = Run { cx: self.cx, store: self.store, entry: self.entry.clone() };
        let plan = &judge.entry.plan;
        let healthy = async {
            jobs::await_started(judge.store, plan).await?;
            jobs::await_healthy(judge.cx, judge.store, plan).await
        };
        // A job that was already unhealthy is no reason to fail back.
        let were_all_up = plan
            .instances
            .iter()
            .all(|it| !it.should_run || judge.entry.back.healthy.contains(&it.job));
        let (verdict, is_evidence) = tokio::select! {
            verdict = healthy => (verdict, were_all_up),
            Err(error) = judge.watch_crashes().boxed() => (Err(error), true),
            never = retire::early(self).boxed() => match never {},
        };
        let has_failed = verdict.as_ref().is_err_and(|it| it.kind != ErrorKind::Unavailable);
        self.entry.back.is_due = has_failed && is_evidence && !self.entry.back.healthy.is_empty();
        verdict?;
        jobs::place(self.store, plan, Placement::Moved).await
    }

    async fn undo(&mut self) -> NodeApiResult<()> {
        let (store, entry) = (self.store, &self.entry);
        if entry.reach == Reach::Promoted {
            retire::mark(store, entry).await?;
            self.relocate(&entry.plan.source).await?;
        }
        fence::reinstate(store, &entry.view.id).await?;
        if entry.has_blocked {
            let mut plan = entry.plan.clone();
            plan.pins.retain(|pin| pin.is_pulled_at_start);
            jobs::rewrite(store, &plan, &[]).await?;
            jobs::place(store, &plan, Placement::Restored).await?;
        }
        let released = self.update_set(|set| {
            let was_taken = set.failover.take_if(|id| *id == entry.view.id).is_some();
            if was_taken && entry.reach == Reach::Promoted {
                set.outdated.insert(entry.plan.target.clone());
                (set.next, set.copy, set.epoch) = (None, None, set.epoch + 1);
            }
        });
        released.await?;
        if entry.has_blocked && entry.view.lossless {
            let source = entry.plan.source.clone();
            self.readmit(source).await?;
        }
        Ok(())
    }
}
