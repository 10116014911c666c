//! Evaluates one policy at its interval, and changes its target.

use std::future::pending;
use std::sync::Arc;

use stead_feature::Store;
use stead_model::Timestamp;
use stead_state::State;
use stead_view::{AutoscalerEvent, AutoscalerPolicy};
use tokio::sync::watch;

use super::nodes::Scope;
use super::{groups, history, sources};
use crate::decision::{self, Samples};
use crate::feature::policies::Key;
use crate::feature::{Autoscaler, now};
use crate::policy::Policy;
use crate::target::Target;

/// The error of a stored change until its result replaces it.
pub(super) const INTERRUPTED: &str = "the leader changed before the result was recorded";

/// A status of [`AutoscalerPolicy`] and its explanation.
type Outcome = (&'static str, String);

struct Worker<'a> {
    autoscaler: &'a Autoscaler,
    store: &'a Store,
    key: &'a Key,
    policy: &'a Policy,
    samples: Samples,
    /// Only the fields that an evaluation determines.
    report: AutoscalerPolicy,
}

/// Returns `key` when the policy has been removed.
pub(crate) async fn run(
    autoscaler: &Autoscaler,
    store: &Store,
    key: Key,
    mut versions: watch::Receiver<Option<Arc<Policy>>>,
) -> Key {
    loop {
        let version = versions.borrow_and_update().clone();
        let Some(policy) = version else { return key };
        let (samples, report) = (Samples::default(), AutoscalerPolicy::default());
        let mut worker = Worker { autoscaler, store, key: &key, policy: &policy, samples, report };
        loop {
            worker.evaluate().await;
            let interval = async {
                if !policy.enabled {
                    pending::<()>().await;
                }
                tokio::time::sleep(policy.evaluation_interval.to_std()).await;
            };
            tokio::select! {
                biased;
                changed = versions.changed() => match changed {
                    Ok(()) => break,
                    Err(_) => return key.clone(),
                },
                () = interval => {}
            }
        }
    }
}

impl Worker<'_> {
    async fn evaluate(&mut self) {
        (self.report.evaluated_at, self.report.cooldown_until) = (now(), Timestamp::NEVER);
        let outcome = self.step().await.unwrap_or_else(|error| (AutoscalerPolicy::FAILING, error));
        if outcome.0 == AutoscalerPolicy::FAILING && self.report.status != outcome.0 {
            let (policy, error) = (&self.policy.name, &outcome.1);
            tracing::warn!(policy, error, "failed to apply a scaling policy");
        }
        self.publish(outcome);
    }

    fn publish(&mut self, (status, explanation): Outcome) {
        (self.report.status, self.report.explanation) = (status.to_owned(), explanation);
        self.autoscaler.reports().insert(self.key.clone(), self.report.clone());
    }

    async fn step(&mut self) -> Result<Outcome, String> {
        let (policy, store) = (self.policy, self.store);
        let scope = |target| Scope { store, policy, target };
        // Only an evaluation that runs the checks continues the series.
        let mut samples = std::mem::take(&mut self.samples);
        if let Some(reason) = policy.pause(now()) {
            (self.report.count, self.report.checks) = (None, Vec::new());
            return Ok((AutoscalerPolicy::INACTIVE, reason.to_owned()));
        }
        let state = store.0.state();
        let status = match &policy.target {
            Target::Group(group) => groups::status(&self.autoscaler.cx, store, &state, group)?,
            Target::Nodes(nodes) => self.autoscaler.nodes.status(scope(nodes)).await?,
        };
        self.report.count = Some(status.count);
        if let Some(reason) = status.busy {
            return Ok((AutoscalerPolicy::WAITING, reason));
        }
        let mut readings = sources::read(self.autoscaler, &state, policy, now()).await;
        samples.extend(policy, status.count, &mut readings);
        self.samples = samples;
        let decision = decision::decide(policy, status.count, &readings);
        self.report.checks = decision.checks;
        let (from, to, reason) = (status.count, decision.count, decision.reason);
        if from == to {
            if let Target::Nodes(nodes) = &policy.target
                && !policy.is_dry_run
            {
                self.autoscaler.nodes.remove_dead(scope(nodes)).await?;
            }
            let has_failed = decision.has_failed;
            return if has_failed { Err(reason) } else { Ok((AutoscalerPolicy::STEADY, reason)) };
        }
        if policy.is_dry_run {
            let text = format!("dry run: would scale from {from} to {to}; {reason}");
            return Ok((AutoscalerPolicy::INACTIVE, text));
        }
        let earlier = history::read(store, self.key).map_err(|error| error.text)?;
        let latest = earlier.first();
        // A lost server is replaced without a cooldown, unless the previous change has failed.
        let is_urgent = matches!(policy.target, Target::Nodes(_))
            && from < policy.min
            && latest.is_none_or(|event| event.error.is_empty());
        let cooldown = decision::cooldown_until(policy, latest, status.changed_at, now());
        if let Some(until) = cooldown.filter(|_| !is_urgent) {
            self.report.cooldown_until = until;
            if let Some(failed) =
                latest.filter(|it| !it.error.is_empty() && it.error != INTERRUPTED)
            {
                return Err(describe_failure(failed));
            }
            let text = format!("will scale from {from} to {to} after the cooldown; {reason}");
            return Ok((AutoscalerPolicy::COOLDOWN, text));
        }
        let event =
            AutoscalerEvent { time: now(), from, to, reason, error: INTERRUPTED.to_owned() };
        self.change(&state, event, &earlier).await
    }

    /// Records the change before it starts, so that the cooldown also applies after a crash.
    async fn change(
        &mut self,
        state: &State,
        mut event: AutoscalerEvent,
        earlier: &[AutoscalerEvent],
    ) -> Result<Outcome, String> {
        let (autoscaler, store, policy) = (self.autoscaler, self.store, self.policy);
        let scope = |target| Scope { store, policy, target };
        let (from, to, reason) = (event.from, event.to, event.reason.clone());
        tracing::info!(policy = policy.name, from, to, reason, "scaling");
        self.publish((AutoscalerPolicy::SCALING, format!("scaling from {from} to {to}; {reason}")));
        history::write(store, self.key, &event, earlier).await.map_err(|error| error.text)?;
        let result = match &policy.target {
            Target::Group(group) => groups::scale(&autoscaler.cx, state, group, to, &reason).await,
            Target::Nodes(nodes) => autoscaler.nodes.scale(scope(nodes), to).await,
        };
        (event.time, event.error) = (now(), result.err().unwrap_or_default());
        history::write(store, self.key, &event, earlier).await.map_err(|error| error.text)?;
        if !event.error.is_empty() {
            return Err(describe_failure(&event));
        }
        self.report.count = Some(to);
        Ok((AutoscalerPolicy::SCALING, format!("scaled from {from} to {to}; {reason}")))
    }
}

fn describe_failure(event: &AutoscalerEvent) -> String {
    format!("failed to scale from {} to {}: {}", event.from, event.to, event.error)
}
