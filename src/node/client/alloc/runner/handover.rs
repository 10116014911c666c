//! Performs the node's steps of a handover: pulls the images while the predecessor runs, or takes
//! over its static ports. `stead_model::handover` has the phases.
//!
//! Every step is idempotent and starts from the phase in the journal, so the next agent repeats an
//! interrupted one.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, try_join_all};
use stead_image::Image;
use stead_model::handover::{Handover, HandoverPhase};
use stead_network::NetworkPlan;
use stead_sys::error;

use super::{Action, Event, Runner};
use crate::alloc::background::{SetupArgs, set_up};
use crate::alloc::{setup, switch};
use crate::context;
use crate::task::prefetch::prefetch;
use crate::task::prepare::TaskSandbox;

/// Delay after a failure to move the ports. The predecessor keeps serving meanwhile.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Progress of a handover on this node.
#[derive(Default)]
pub(super) struct HandoverState {
    /// The step in progress. Unlike a teardown, it does not delay the agent's shutdown.
    step: Option<BoxFuture<'static, StepResult>>,
    /// The phase to report to the servers.
    reached: Option<HandoverPhase>,
    /// Whether the allocation's setup waits for the predecessor to end.
    pub(super) defers_setup: bool,
    /// Protects the pulled images from garbage collection.
    images: Vec<Image>,
}

/// Result of a step.
pub(super) enum StepResult {
    Pulled(Result<Vec<Image>, String>),
    /// The static ports lead to this allocation.
    Moved(Result<NetworkPlan, String>),
    /// The predecessor is drained, and any canary ports are closed.
    Drained(Result<NetworkPlan, String>),
    /// The delay after a failed step has passed.
    Retry,
}

impl HandoverState {
    /// Waits for the step in progress. Cancel safe.
    pub(super) async fn next(&mut self) -> StepResult {
        let Some(step) = &mut self.step else { return std::future::pending().await };
        let result = step.await;
        self.step = None;
        result
    }

    /// Whether the predecessor has no ports or connections left.
    pub(super) fn has_switched(&self) -> bool {
        self.reached == Some(HandoverPhase::Switched)
    }
}

impl Runner {
    /// Creates the directories and pulls the images, in place of the setup.
    pub(super) fn begin_prefetch(&mut self) {
        self.handover.defers_setup = true;
        self.save();
        self.sandbox
            .send_replace(Arc::new(TaskSandbox { is_made: true, ..TaskSandbox::default() }));
        let SetupArgs { client, row, dir } = self.setup_args();
        let runners = self.task_runners.clone();
        let pull = async move {
            let group = row.alloc.group().cloned().unwrap_or_default();
            setup::create_dirs(&client, dir, group.clone(), &row).await?;
            let pulls = group.tasks.iter().filter_map(|task| {
                Some(prefetch(&client, &row.alloc, task, runners.get(&task.name)?))
            });
            let images = try_join_all(pulls).await.map_err(|error| {
                format!("{}; the previous allocation keeps running", error::chain(&error))
            })?;
            Ok(images.into_iter().flatten().collect())
        };
        self.handover.step = Some(Box::pin(async move { StepResult::Pulled(pull.await) }));
    }

    /// Starts the step that the allocation's phase calls for.
    pub(super) fn advance_handover(&mut self) {
        if self.lifecycle.is_stopping() || self.row.ended {
            self.handover.step = None;
            self.handover.images.clear();
        } else if self.handover.defers_setup && !self.row.alloc.is_prefetching() {
            (self.handover.defers_setup, self.handover.step) = (false, None);
            (self.is_setting_up, self.health_since) = (true, context::monotonic_now());
            self.background.push(Box::pin(set_up(self.setup_args(), false)));
        } else if self.row.alloc.is_taking_over()
            && !self.is_setting_up
            && !self.handover.has_switched()
            && self.handover.step.is_none()
        {
            let moved = switch::move_ports(Arc::clone(&self.client), Arc::clone(&self.row.alloc));
            self.handover.step = Some(Box::pin(moved.map(StepResult::Moved)));
        }
    }

    pub(super) fn on_handover_step(&mut self, result: StepResult) -> Vec<Action> {
        match result {
            StepResult::Pulled(Ok(images)) => {
                self.handover.images = images;
                self.handover.reached = Some(HandoverPhase::Pulled);
                Vec::new()
            }
            StepResult::Pulled(Err(reason)) => {
                self.lifecycle.step(Event::NotReady(reason), context::monotonic_now())
            }
            StepResult::Moved(Ok(plan)) => {
                self.save_plan(&plan);
                self.handover.reached = Some(HandoverPhase::Draining);
                let drained = switch::drain(Arc::clone(&self.client), Arc::clone(&self.row.alloc));
                self.handover.step = Some(Box::pin(drained.map(StepResult::Drained)));
                let message = if self.row.alloc.static_ports().next().is_some() {
                    "Took over the static ports; draining the previous allocation"
                } else {
                    "Draining the previous allocation"
                };
                self.event_for_all_tasks("Handover", message)
            }
            StepResult::Drained(Ok(plan)) => {
                self.save_plan(&plan);
                self.handover.reached = Some(HandoverPhase::Switched);
                Vec::new()
            }
            StepResult::Moved(Err(reason)) | StepResult::Drained(Err(reason)) => {
                tracing::warn!(alloc = %self.row.alloc.id, %reason, "failed to take over the static ports; retrying");
                let delay = tokio::time::sleep(RETRY_INTERVAL);
                self.handover.step = Some(Box::pin(delay.map(|()| StepResult::Retry)));
                let message = format!("Failed to take over the static ports, retrying: {reason}");
                self.event_for_all_tasks("Handover", &message)
            }
            StepResult::Retry => Vec::new(),
        }
    }

    fn save_plan(&mut self, plan: &NetworkPlan) {
        // A plan contains only strings and numbers, so it is always serializable.
        self.row.network = serde_json::to_value(plan).ok();
        self.save();
    }

    /// Returns the progress to report to the servers.
    pub(super) fn reported_handover(&self) -> Option<Handover> {
        let from = self.row.alloc.handover.as_ref()?.from.clone();
        Some(Handover { from, phase: self.handover.reached? })
    }
}
