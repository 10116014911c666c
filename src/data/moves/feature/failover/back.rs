//! The way back to the old node. Its data becomes the standby copy, and a planned failover whose
//! jobs fail is undone by a second one, which takes their new writes along.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::try_join_all;
use serde::{Deserialize, Serialize};
use serde_json::json;
use stead_alert::{Alert, Event};
use stead_feature::calls::{json_body, within};
use stead_feature::now;
use stead_http::node_api::NodeApiResult;
use stead_model::node::Eligibility;
use stead_model::{JobKey, Nanos, NodeId};
use stead_operation::feature::Operation as _;
use stead_operation::feature::jobs::Groups;
use stead_operation::phases::FailoverPhase;
use stead_state::{State, Table, Topic};
use stead_view::Failover;

use super::entry::{Entry, Reach};
use super::run::Run;
use super::{POLL_INTERVAL, PROBE_TIMEOUT, is_up, routes};
use crate::feature::journal::{Instance, Journal};
use crate::feature::leader::{constraints, jobs};
use crate::feature::replica::{Demotion, Original, Roots, StandbyCopy};
use crate::feature::standby::age::{Stamp, Taken};
use crate::feature::standby::record::{Replica, Set};

/// Time for the scheduler to place the instances.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// An observation that lasts as long as its phase.
const WHOLE_PHASE: Nanos = Nanos::from_secs(86_400);

/// The progress of taking the outdated data out of use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum OldData {
    #[default]
    InPlace,
    /// Its node was requested to make it a copy.
    Demoted,
    Retired,
}

/// The part of the journal for the way back.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Back {
    pub old: OldData,
    /// The copy that the old data can become, with the roots of the new source.
    pub copy: Option<(Replica, Roots)>,
    /// The jobs that were healthy before a planned failover.
    pub healthy: Vec<JobKey>,
    /// Whether the jobs have failed, and must return.
    pub is_due: bool,
    /// ID of the failover that this one undoes.
    pub undoes: Option<String>,
    /// Whether the node of the jobs is eligible only for their placement.
    pub has_opened: bool,
}

/// Returns the set, unless its jobs have left the failover's destination since.
fn current_set(state: &State, entry: &Entry) -> Option<Set> {
    Entry::last_switch(state, &entry.set).filter(|it| it.view.id == entry.view.id)?;
    let owner = Set::find(state, &entry.set)?.owner;
    Set::of_job(state, &owner).into_iter().find(|set| set.id == entry.set)
}

/// Returns whether the jobs may start on the old data. They must not if the operator has rejected
/// it, or if a cancelled operation may have changed it.
pub(super) fn is_usable(state: &State, entry: &Entry) -> bool {
    let is_trusted = (entry.view.automatic || !entry.is_forced) && entry.cancelled.is_empty();
    is_trusted && entry.back.copy.is_some() && current_set(state, entry).is_some()
}

pub(super) fn is_due(state: &State, entry: &Entry) -> bool {
    entry.back.is_due && current_set(state, entry).is_some()
}

/// Returns the plan in the opposite direction, without the read-only data that stays in place.
fn reversed(state: &State, plan: &Journal) -> Journal {
    let mut back = plan.clone();
    std::mem::swap(&mut back.source, &mut back.target);
    std::mem::swap(&mut back.view.from, &mut back.view.to);
    back.view.warnings.clear();
    back.edited.clear();
    let nodes = state.node(&back.source).zip(state.node(&back.target));
    back.substitutions =
        nodes.map(|(from, to)| constraints::substitutions(from, to)).unwrap_or_default();
    let moved = |line: &str| {
        let (path, is_written) = line.rsplit_once(' ')?;
        let item = plan.items.iter().find(|it| it.path == Path::new(path))?;
        Some(format!("{} {is_written}", item.target_path.display()))
    };
    back.outline = plan.outline.iter().map(|it| moved(it).unwrap_or_else(|| it.clone())).collect();
    back.items.retain(|item| item.is_written);
    for item in &mut back.items {
        std::mem::swap(&mut item.path, &mut item.target_path);
    }
    back
}

impl Run<'_> {
    /// Returns [`Back::copy`], before any task has used the promoted data.
    pub(super) async fn describe_old_data(&self) -> Option<(Replica, Roots)> {
        let plan = reversed(&self.store.0.state(), &self.entry.plan);
        let old = self.remote(&plan.target);
        old.lookup().ok()?;
        let roots = self.replica().identify(&plan.source, &plan.items);
        let roots = tokio::time::timeout(PROBE_TIMEOUT * 2, roots).await.ok()?.ok()?;
        let mut taken = Taken { leader: Stamp::now(), standby: Stamp::now() };
        if self.entry.view.lossless
            && let Ok(Ok(stamp)) = within(POLL_INTERVAL, "", old.put("clock", json_body(&()))).await
        {
            taken.standby = stamp;
        }
        let filled = roots.iter().filter(|it| !it.1.is_empty).map(|it| it.0.clone()).collect();
        Some((Replica { plan, taken, sent_bytes: 0, filled }, roots))
    }

    /// Turns the old data into a copy. The result is journaled before the data goes to the trash.
    pub(super) async fn demote(&mut self) -> NodeApiResult<()> {
        let Entry { view, back, epoch, .. } = &self.entry;
        let is_wanted = back.old == OldData::InPlace
            && current_set(&self.store.0.state(), &self.entry).is_some();
        if let Some((Replica { plan, .. }, roots)) = back.copy.clone().filter(|_| is_wanted) {
            let original = match (view.lossless, view.automatic || back.undoes.is_some()) {
                (false, _) => Original::Required,
                (true, false) => Original::Wanted,
                (true, true) => Original::Unwanted,
            };
            let copy = StandbyCopy {
                epoch: epoch + 1,
                source: plan.source,
                items: plan.items,
                label: json!(plan.planned_index),
                bytes: 0,
                images: Vec::new(),
            };
            let request = Demotion { operation: plan.view.id, copy, roots, original };
            if !self.replica().demote(&plan.target, request).await? {
                self.entry.back.copy = None;
            }
            self.entry.back.old = OldData::Demoted;
        }
        self.entry.save(self.store).await
    }

    /// Starts the failover that undoes this one, and waits for its decision.
    pub(super) async fn fail_back(&self) -> NodeApiResult<()> {
        let (store, own) = (self.store, &self.entry);
        let is_idle = || Entry::pending(&store.0.state(), &own.set).is_none();
        let set = current_set(&store.0.state(), own).filter(|_| is_idle());
        if let Some(set) = set {
            let Failover { id, from, to, jobs, .. } = &own.view;
            let mut plan = reversed(&store.0.state(), &own.plan);
            plan.planned_index = store.0.state().index();
            let view = Failover {
                from: to.clone(),
                from_id: plan.source.to_string(),
                to: from.clone(),
                started: now(),
                error: String::new(),
                warnings: Vec::new(),
                ..own.view.clone()
            };
            let entry = Entry {
                view,
                plan,
                step: FailoverPhase::Queued,
                reach: Reach::Untouched,
                epoch: set.epoch,
                has_blocked: false,
                back: Back { undoes: Some(id.clone()), ..Back::default() },
                ..own.clone()
            };
            routes::submit(self.cx, store, entry).await?;
            if own.view.automatic {
                let title = format!("{} failed on {to}, and returns to {from}", jobs.join(", "));
                let (subject, detail) =
                    (self.lease().holder(), "Run `stead job status` for the cause.");
                let alert = Alert::new(Event::PlacementFailed, &subject, &title, detail);
                self.cx.backups.engine.alerts().notify(alert, id).await;
            }
        }
        while !is_idle() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Lets the stopped instances return to `node`, even if it is ineligible. A drain still applies.
    pub(super) async fn readmit(&mut self, node: NodeId) -> NodeApiResult<()> {
        let (store, state) = (self.store, self.store.0.state());
        let Some(found) = state.node(&node) else { return Ok(()) };
        let is_ineligible = found.scheduling_eligibility == Eligibility::Ineligible;
        if is_ineligible && found.drain_strategy.is_none() && is_up(&state, &node) {
            self.entry.back.has_opened = true;
            self.entry.save(store).await?;
            store.0.update_node_eligibility(&node, Eligibility::Eligible).await?;
        }
        if self.entry.back.has_opened {
            let instances = &self.entry.plan.instances;
            let placed = |state: &State| {
                let is_placed = |instance: &Instance| {
                    let allocs = jobs::allocs(state, instance);
                    allocs.iter().any(|it| it.node_id == node && !it.is_terminal())
                };
                instances.iter().filter(|it| it.should_run).all(is_placed).then_some(())
            };
            store.wait_for(&[Topic::Table(Table::Allocs)], PLACEMENT_TIMEOUT, placed).await;
            store.0.update_node_eligibility(&node, Eligibility::Ineligible).await?;
        }
        Ok(())
    }

    /// Fails once a job that was healthy keeps crashing, which a restart policy can hide for long.
    pub(super) async fn watch_crashes(&self) -> NodeApiResult<Infallible> {
        let Entry { plan, view, back, .. } = &self.entry;
        let watch = |job: JobKey| async move {
            let groups = Groups::all(&job);
            let verdict =
                groups.await_verdict(self.cx, self.store, plan.planned_index, WHOLE_PHASE);
            verdict.boxed().await.map_err(|error| {
                let text = format!("job {} has failed on {}: {}", job.id, view.to, error.text);
                stead_feature::fail(error.kind, text)
            })
        };
        try_join_all(back.healthy.clone().into_iter().map(watch)).await?;
        std::future::pending().await
    }
}
