//! Puts the idle apps of this node to sleep, and wakes those that a change of the cluster needs.
//! A node without apps, and an app that sleeps, have no timer.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use stead_client::ClientEndpoint;
use stead_client::sleep::App;
use stead_model::sleep::Settings;
use stead_model::{Job, JobKey};

use super::calls::{Purpose, ServerCall, Verdict, record};
use super::policy;
use crate::feature::Ingress;

/// Longest delay between two attempts to stop an app whose idle period has passed.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

pub(crate) async fn run(ingress: &Ingress, node: &ClientEndpoint) {
    let (mut changes, mut known) = (node.app_changes(), BTreeSet::new());
    let mut monitors = FuturesUnordered::new();
    while !ingress.stop.is_cancelled() {
        for job in node.apps() {
            if known.insert(job.clone()) {
                monitors.push(Monitor { ingress, node, job, reason: String::new() }.run().boxed());
            }
        }
        tokio::select! {
            () = changes.changed() => {}
            Some(job) = monitors.next() => {
                known.remove(&job);
            }
        }
    }
}

struct Monitor<'a> {
    ingress: &'a Ingress,
    node: &'a ClientEndpoint,
    job: JobKey,
    /// The last reported reason for staying awake.
    reason: String,
}

impl Monitor<'_> {
    /// Returns once the node has no allocation of the job.
    async fn run(mut self) -> JobKey {
        let mut changes = self.node.app_changes();
        while let Some(app) = self.node.app(&self.job) {
            match self.reconcile(&app).await {
                Some(delay) => {
                    tokio::time::timeout(delay, changes.changed()).await.unwrap_or_default()
                }
                None => changes.changed().await,
            }
        }
        self.job
    }

    /// Whether a sleeping group may no longer sleep, as when a new job shares its network.
    fn is_needed(&self, app: &App) -> bool {
        let sleeping = app.sleeping_groups();
        if sleeping.is_empty() {
            return false;
        }
        let allocs = self.node.active_allocs();
        let others: Vec<&Job> = allocs.iter().filter_map(|it| it.job.as_deref()).collect();
        // The server that allowed the sleep may read Traefik's tags although this node does not.
        !sleeping.is_subset(&policy::plan(app.job(), &others, true).sleeping)
    }

    /// Takes the step that is due, and returns the time until the next one.
    async fn reconcile(&mut self, app: &App) -> Option<Duration> {
        let (node, job) = (self.node, &self.job);
        let Some(settings) = Settings::of(app.job()) else {
            node.begin_wake(job).await;
            return None;
        };
        let retry = settings.after.to_std().min(RETRY_INTERVAL);
        let is_used = app.is_deploying() || self.is_needed(app);
        if is_used {
            record(node, job, Purpose::Use);
        }
        // A wake may have begun under the previous agent, or for an exec session on this node.
        if is_used || app.is_waking() {
            node.begin_wake(job).await;
            self.ingress.begin_wake_elsewhere(node, job, Purpose::Use).await;
            return Some(retry);
        }
        let idle = app.idle();
        if app.is_at_rest() {
            return None;
        }
        let epoch = match idle {
            Ok(epoch) => epoch,
            Err(left) => return Some(if left.is_zero() { retry } else { left }),
        };
        let verdict = self.ingress.ask_server(ServerCall::Survey(job.clone())).await;
        match verdict.unwrap_or_else(|error| Verdict::Blocked(error.text)) {
            Verdict::Sleep(groups) => {
                self.reason.clear();
                // After a failure, the next attempt must not follow at once.
                if !app.fall_asleep(&groups, epoch).await {
                    record(node, job, Purpose::Use);
                }
            }
            Verdict::Blocked(reason) if reason != self.reason => {
                app.explain(&reason);
                self.reason = reason;
            }
            Verdict::Blocked(_) | Verdict::Busy => {}
        }
        Some(retry)
    }
}
