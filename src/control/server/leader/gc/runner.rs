//! The garbage collection loop. Runs periodically while terminal objects exist, and sleeps
//! otherwise.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use stead_model::acl::login::OneTimeToken;
use stead_model::{Job, Nanos, NodeStatus, Timestamp, project};
use stead_state::{AclChange, State};
use stead_sys::tasks::TaskSet;
use tokio::sync::mpsc;

use super::{Thresholds, expired_tokens, garbage, old_keys, unneeded_keys};
use crate::Server;
use crate::error::ServerError;
use crate::leader::{WakeFlags, event_loop};

pub(crate) async fn run(
    server: Server,
    tasks: TaskSet,
    hints: mpsc::Receiver<()>,
    flags: Arc<WakeFlags>,
) {
    let interval = server.inner.config.collect_every;
    let mut next: Option<Timestamp> = None;
    let turn = |_: Vec<()>, now: Timestamp| {
        if next.is_some_and(|at| at <= now) {
            next = None;
            let (server, thresholds) = (server.clone(), server.inner.config.keep);
            tasks.spawn("collect", async move {
                if let Err(error) = server.collect(&thresholds).await {
                    tracing::warn!(%error, "garbage collection failed");
                }
            });
        }
        if next.is_none() && has_future_garbage(&server.state()) {
            next = Some(now.plus(interval));
        }
        flags.collecting.store(next.is_some(), Ordering::Release);
        next
    };
    event_loop::drive(hints, tasks.stop_token(), turn).await;
}

/// Whether any object will become garbage through the passage of time alone.
fn has_future_garbage(state: &Arc<State>) -> bool {
    state.evals().any(|eval| eval.is_terminal())
        || state.nodes().any(|node| node.status == NodeStatus::Down)
        || state.allocs().any(|alloc| alloc.is_terminal())
        || state.acl_tokens().any(|token| !token.expiration_time.is_never())
        || state.records::<OneTimeToken>("").next().is_some()
        || unneeded_keys(state).next().is_some()
}

impl Server {
    /// Deletes the objects that have been terminal for longer than their threshold.
    pub(crate) async fn collect(&self, thresholds: &Thresholds) -> Result<(), ServerError> {
        let (state, timeline) = (self.state(), stead_sys::cluster_clock::lead());
        let now = Timestamp(timeline.now());
        let thresholds = &thresholds.map(|it| Nanos(timeline.safe_retention(it.0)));
        let tokens = expired_tokens(&state, thresholds.token, now);
        if !tokens.is_empty() {
            self.change_acl(AclChange::DeleteTokens(tokens)).await?;
        }
        self.collect_one_time_tokens(now).await?;
        let found = garbage(&state, thresholds, now);
        if !found.is_empty() {
            let jobs: Vec<_> = found.jobs.iter().filter_map(|key| state.job(key)).collect();
            self.propose(found.intent()).await?;
            for job in jobs {
                self.collect_one_off_variables(job).await;
            }
        }
        // Remove keys last: removing a key that is in use again fails, and that must not block the
        // rest.
        for key in old_keys(&state, thresholds.root_key, now) {
            self.remove_root_key(&key).await?;
        }
        Ok(())
    }

    /// Deletes the copy of a service's secrets that `compose run` has stored for a collected job.
    async fn collect_one_off_variables(&self, job: &Job) {
        // Any submitter can set the key, which must not delete the variables of another job.
        let is_one_off = project::is_one_off(job) && job.id.contains(project::ONE_OFF_INFIX);
        if !is_one_off || self.state().job(&job.key()).is_some() {
            return;
        }
        for variable in self.variables(&job.namespace, &format!("nomad/jobs/{}/", job.id)) {
            if let Err(error) = self.delete_variable(&variable.key, None).await {
                tracing::warn!(%error, job = %job.id, "failed to delete a variable");
            }
        }
    }

    /// Deletes all terminal objects immediately.
    pub async fn force_collect(&self) -> Result<(), ServerError> {
        // Objects that were retained only by something deleted in one pass are collected in the
        // next.
        for _ in 0..3 {
            self.collect(&Thresholds::FORCE).await?;
        }
        Ok(())
    }
}
