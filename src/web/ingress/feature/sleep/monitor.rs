//! Puts the idle apps of this node to sleep, and wakes those that a change of the cluster needs.
//! A node without apps, and an app that sleeps, have no timer.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use stead_client::ClientEndpoint;
use stead_client::sleep::App;
use stead_model::sleep::Settings;
use stead_model::{Job, JobKey, TaskGroup};

use super::calls::{Purpose, ServerCall, Verdict, record};
use super::policy;
use crate::feature::Ingress;
use crate::feature::feed::may_route;

/// Longest delay between two attempts to stop an app whose idle period has passed.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

pub(crate) async fn run(ingress: &Ingress, node: &ClientEndpoint) {
    let (mut changes, mut known) = (node.app_changes(), BTreeSet::new());
    let mut monitors = FuturesUnordered::new();
    while !ingress.stop.is_cancelled() {
        for job in node.apps() {
            if known.insert(job.clone()) {
                let monitor = Monitor {
                    ingress,
                    node,
                    job,
                    reason: String::new(),
                    was_served: true,
                    routed: BTreeSet::new(),
                    retried_at: None,
                };
                monitors.push(monitor.run().boxed());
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

/// Returns the groups of `job` that may sleep beside the other jobs of this node.
pub(super) fn sleeping_groups(node: &ClientEndpoint, job: &Job) -> BTreeSet<String> {
    let allocs = node.active_allocs();
    let others: Vec<&Job> = allocs.iter().filter_map(|it| it.job.as_deref()).collect();
    // The server that allowed the sleep may read Traefik's tags although this node does not.
    policy::plan(job, &others, true).sleeping
}

struct Monitor<'a> {
    ingress: &'a Ingress,
    node: &'a ClientEndpoint,
    job: JobKey,
    /// The last reported reason for staying awake.
    reason: String,
    /// Whether the previous settings of this node's ingress allowed a route to the app.
    was_served: bool,
    /// The sleeping allocations to which this node's proxy last had a route.
    routed: BTreeSet<String>,
    /// The last time when a need of the cluster repeated failed wakes.
    retried_at: Option<Instant>,
}

impl Monitor<'_> {
    /// Returns once the node has no allocation of the job.
    async fn run(mut self) -> JobKey {
        let mut changes = self.node.app_changes();
        let mut settings = self.ingress.settings.clone();
        let mut applied = self.ingress.applied.subscribe();
        while let Some(app) = self.node.app(&self.job) {
            let delay = self.reconcile(&app).await;
            let sleeps = !app.sleeping_groups().is_empty();
            tokio::select! {
                () = changes.changed() => {}
                Ok(()) = settings.changed() => {}
                Ok(()) = applied.changed(), if sleeps => {}
                () = tokio::time::sleep(delay.unwrap_or_default()), if delay.is_some() => {}
            }
        }
        self.job
    }

    /// Whether a sleeping group may no longer sleep, as when a new job shares its network.
    fn is_needed(&self, app: &App) -> bool {
        let sleeping = app.sleeping_groups();
        !sleeping.is_empty() && !sleeping.is_subset(&sleeping_groups(self.node, app.job()))
    }

    /// Whether this node's ingress has ceased to serve the app. That wakes it once, and it sleeps
    /// again only if another node has a route.
    fn has_lost_ingress(&mut self, app: &App) -> bool {
        let settings = self.ingress.settings();
        let mut services = app.job().task_groups.iter().flat_map(TaskGroup::all_services);
        let is_served =
            settings.enabled && services.any(|it| may_route(&it.tags, settings.traefik.is_some()));
        std::mem::replace(&mut self.was_served, is_served) && !is_served
    }

    /// Whether a sleeping allocation has lost its last route, as in a conflict over a name.
    fn has_lost_route(&mut self, app: &App) -> bool {
        let sleeping = app.sleeping_allocs();
        let applied = self.ingress.applied.borrow();
        let (routed, unrouted): (BTreeSet<String>, BTreeSet<String>) =
            sleeping.into_iter().partition(|id| applied.routes_to(id));
        !std::mem::replace(&mut self.routed, routed).is_disjoint(&unrouted)
    }

    /// Takes the step that is due, and returns the time until the next one.
    async fn reconcile(&mut self, app: &App) -> Option<Duration> {
        let has_lost_ingress = self.has_lost_ingress(app);
        let has_lost_route = self.has_lost_route(app);
        let (node, job) = (self.node, &self.job);
        let Some(settings) = Settings::of(app.job()) else {
            app.retry_wake().await;
            return None;
        };
        let retry = settings.after.to_std().min(RETRY_INTERVAL);
        let is_used =
            has_lost_ingress || has_lost_route || app.is_deploying() || self.is_needed(app);
        if is_used {
            record(node, job, Purpose::Use);
            if self.retried_at.is_none_or(|at| at.elapsed() >= retry) {
                self.retried_at = Some(stead_sys::clock::monotonic());
                app.retry_wake().await;
            }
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
