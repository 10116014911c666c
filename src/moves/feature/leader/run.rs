//! The leader's loop, and the steps of one move. `journal` has their order.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use serde::de::DeserializeOwned;
use stead_feature::{Store, api_error, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::NodeId;
use stead_state::Operation;
use stead_sys::backoff::Backoff;
use stead_sys::error::ErrorKind;
use stead_view::Move;

use super::claims::{self, Placement};
use super::remote::Remote;
use super::{copy, jobs};
use crate::feature::journal::{Journal, Step};
use crate::feature::protocol::Action;
use crate::feature::{Live, Moves, Progress};

const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));
/// Time after the copy for which backups and updates still wait. A node may be down for long.
const EXCLUSION_GRACE: Duration = Duration::from_secs(30);
const INTERRUPTED: &str = "the move was interrupted by a restart or a change of the leader";

/// Drives the moves during one term.
pub(crate) async fn lead(cx: &Arc<Moves>, store: &Store) {
    let (changes, stop) = (store.changes(), cx.tasks.stop_token());
    let mut running: FuturesUnordered<BoxFuture<'_, String>> = FuturesUnordered::new();
    let mut ids: BTreeSet<String> = BTreeSet::new();
    while !stop.is_cancelled() {
        let listed = Journal::list(store);
        if let Err(error) = &listed {
            tracing::warn!(%error, "failed to read the records of moves");
        }
        for journal in listed.as_deref().unwrap_or_default() {
            if journal.step.is_active() && ids.insert(journal.view.id.clone()) {
                let live = cx.live(&journal.view.id);
                let run = Run { cx, store, live, journal: journal.clone(), stopped: None };
                running.push(run.drive().boxed());
            }
        }
        tokio::select! {
            () = changes.changed() => {}
            Some(id) = running.next() => {
                ids.remove(&id);
            }
            () = tokio::time::sleep(RETRY_BACKOFF.max()), if listed.is_err() => {}
        }
    }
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

impl Run<'_> {
    pub(crate) fn remote<'a>(&'a self, node: &'a NodeId) -> Remote<'a> {
        Remote { cx: self.cx, store: self.store, node, move_id: &self.journal.view.id }
    }

    /// Starts a phase with `total_bytes` of work, or 0 if that is unknown.
    pub(crate) fn phase(&self, phase: &str, total_bytes: u64) {
        tracing::info!(id = %self.journal.view.id, phase, "move entered a phase");
        let progress = Progress { phase: phase.to_owned(), total_bytes, ..Progress::default() };
        self.live.update(|now| *now = progress);
    }

    /// Runs the move until it needs no more work, and returns its ID.
    async fn drive(mut self) -> String {
        let id = self.journal.view.id.clone();
        // The journal must be the latest one, also at the start of a term.
        let latest = self.retry(|| async {
            self.propose(Operation::Noop).await?;
            Journal::load(self.store, &id)
        });
        if let Some(latest) = latest.await {
            self.journal = latest;
            self.run().await;
        }
        self.cx.forget(&id);
        id
    }

    async fn run(&mut self) {
        let (cx, cancel) = (self.cx, self.live.cancel.clone());
        // A backup can contain a queued move that has long since run, so a restore must not repeat it.
        if self.journal.step == Step::Queued && !self.live.is_requested.load(Ordering::Relaxed) {
            Move::FAILED.clone_into(&mut self.journal.view.status);
            INTERRUPTED.clone_into(&mut self.journal.view.error);
            return self.enter(Step::Done).await;
        }
        let mut exclusive = None;
        if matches!(self.journal.step, Step::Queued | Step::Copy) {
            let work = async {
                if self.journal.step == Step::Copy {
                    return Err(fail(ErrorKind::Unavailable, INTERRUPTED));
                }
                self.phase("waiting for a backup, an image update or another move", 0);
                exclusive = Some(cx.backups.exclude_all().await);
                self.enter(Step::Copy).await;
                copy::run(self).boxed().await
            };
            let (step, status, error) = match cancel.run_until_cancelled(work).await {
                Some(Ok(())) => (Step::Switch, Move::RUNNING, String::new()),
                Some(Err(error)) => (Step::Undo, Move::FAILED, error.text),
                None => (Step::Undo, Move::CANCELLED, String::new()),
            };
            (self.journal.view.status, self.journal.view.error) = (status.to_owned(), error);
            self.enter(step).await;
        }
        let exclusion = async move {
            tokio::time::sleep(EXCLUSION_GRACE).await;
            drop(exclusive);
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = self.conclude().boxed() => {}
            () = exclusion => {}
        }
    }

    async fn conclude(&mut self) {
        loop {
            let next = match self.journal.step {
                Step::Switch => self.switch().await,
                Step::Observe => self.observe().await,
                Step::Release => self.release().await,
                Step::Discard => self.discard().await,
                Step::Undo => self.undo().await,
                Step::Queued | Step::Copy | Step::Kept | Step::Done => return,
            };
            self.enter(next).await;
        }
    }

    async fn enter(&mut self, step: Step) {
        self.journal.step = step;
        let this = &*self;
        this.retry(|| this.journal.save(this.store)).await;
    }

    /// Repeats `work` until it succeeds.
    async fn retry<T, F: Future<Output = NodeApiResult<T>>>(&self, work: impl Fn() -> F) -> T {
        let (phase, mut delays) = (self.live.update(|it| it.phase.clone()), RETRY_BACKOFF.start());
        loop {
            let error = match work().await {
                Ok(value) => {
                    self.live.update(|it| (it.phase, it.is_waiting) = (phase, false));
                    return value;
                }
                Err(error) => error,
            };
            tracing::debug!(id = %self.journal.view.id, %error, "retrying a step of a move");
            let waiting = format!("{phase}; retrying after: {}", error.text);
            self.live.update(|it| (it.phase, it.is_waiting) = (waiting, true));
            delays.sleep().await;
        }
    }

    /// Repeats a request until it succeeds. A node that was garbage-collected may still return, so
    /// only an operator can give it up.
    async fn insist<T: DeserializeOwned + Default>(&self, node: &NodeId, action: Action) -> T {
        if self.journal.items.is_empty() {
            return T::default();
        }
        let (remote, id) = (self.remote(node), &self.journal.view.id);
        self.retry(|| async {
            match remote.lookup() {
                Ok(_) => remote.call(action.clone()).await,
                Err(_) if self.live.is_abandoned.load(Ordering::Relaxed) => Ok(T::default()),
                Err(error) => {
                    let loss = if matches!(action, Action::Resume) {
                        ", which deletes the copy on the destination"
                    } else {
                        ""
                    };
                    let hint = format!(
                        "if it will not return, run `stead volume moves cancel {id}`{loss}"
                    );
                    Err(fail(error.kind, format!("{}; hint: {hint}", error.text)))
                }
            }
        })
        .await
    }

    async fn propose(&self, change: Operation) -> NodeApiResult<()> {
        self.store.0.propose(change).await.map(drop).map_err(|error| api_error(&error))
    }

    /// Puts the records of the volumes on `node`. `has` selects them by their ID.
    async fn relocate(&self, node: &NodeId, has: impl Fn(&String) -> bool + Sync) {
        for item in &self.journal.items {
            if !item.volume().is_some_and(|volume| has(&volume.id)) {
                continue;
            }
            self.retry(|| async {
                let change = claims::relocation(&self.store.0.state(), &self.journal, item, node);
                if let Some(change) = change { self.propose(change).await } else { Ok(()) }
            })
            .await;
        }
    }

    async fn place(&self, placement: Placement) {
        self.retry(|| jobs::place(self.store, &self.journal, placement)).await;
    }

    async fn unmute(&self) {
        for key in self.journal.jobs() {
            self.cx.alerts.unmute_job(&key.namespace, &key.id).await;
        }
    }

    async fn switch(&self) -> Step {
        let journal = &self.journal;
        self.phase(&format!("starting the jobs on {}", journal.view.to), 0);
        let direct = async {
            self.relocate(&journal.target, |_| true).await;
            self.retry(|| jobs::rewrite_constraints(self.store, journal)).await;
            self.place(Placement::Target).await;
        };
        tokio::join!(direct, self.insist::<()>(&journal.target, Action::Release));
        Step::Observe
    }

    async fn observe(&mut self) -> Step {
        let mut health = jobs::await_running(self.store, &self.journal).await;
        if health.is_ok() {
            let has_run = self.journal.instances.iter().any(|instance| instance.should_run);
            let downtime = self.stopped.filter(|_| has_run).map(millis_since);
            self.journal.view.downtime_millis = downtime.unwrap_or_default();
            self.phase("waiting until the jobs are healthy", 0);
            health = jobs::await_healthy(self.store, &self.journal).await;
        }
        self.unmute().await;
        self.place(Placement::Moved).await;
        let Journal { view, items, .. } = &mut self.journal;
        for item in items.iter().filter(|item| item.is_written) {
            let path = item.path.display().to_string();
            if item.volume().is_some() {
                view.kept.push(path.clone());
            }
            if !item.has_plugin() {
                let text = "is now out of date; delete it when you no longer need it";
                view.warnings.push(format!("{path} on {} {text}", view.from));
            }
        }
        let status = if health.is_ok() { Move::SUCCEEDED } else { Move::UNHEALTHY };
        (view.status, view.error) = (status.to_owned(), health.err().unwrap_or_default());
        Step::Release
    }

    async fn release(&self) -> Step {
        let journal = &self.journal;
        self.phase(&format!("releasing the data on {}", journal.view.from), 0);
        // Later allocations cannot have found the volumes.
        let until = self.store.0.state().index();
        self.retry(|| jobs::stop(self.store, move |state| jobs::latecomers(state, journal, until)))
            .await;
        self.insist::<()>(&journal.source, Action::Release).await;
        if journal.view.kept.is_empty() {
            Step::Done
        } else if journal.request.keep || journal.view.status == Move::UNHEALTHY {
            Step::Kept
        } else {
            Step::Discard
        }
    }

    async fn discard(&mut self) -> Step {
        self.phase(&format!("deleting the old copy on {}", self.journal.view.from), 0);
        self.insist::<()>(&self.journal.source, Action::Discard).await;
        self.journal.view.kept.clear();
        Step::Done
    }

    /// The destination's copy is deleted last, in case the source never returns.
    async fn undo(&self) -> Step {
        let journal = &self.journal;
        self.phase(&format!("returning the jobs to {}", journal.view.from), 0);
        let volumes: Vec<String> = self.insist(&journal.source, Action::Resume).await;
        self.place(Placement::Restored).await;
        self.unmute().await;
        self.phase(&format!("deleting the copy on {}", journal.view.to), 0);
        self.insist::<()>(&journal.target, Action::Abort(journal.items.clone())).await;
        // A node that offers a volume takes over its record while the recorded node is down.
        self.relocate(&journal.source, |id| volumes.contains(id)).await;
        Step::Done
    }
}
