//! The target that creates and deletes cloud servers. Errors are shown in the policy's status.

use std::sync::Arc;

use stead_autoscaler::policy::Policy;
use stead_autoscaler::target::{NodeTarget, TargetStatus};
use stead_view::AutoscalerServer;

use crate::agent::features::{Context, Store};

const UNAVAILABLE: &str = "cloud servers cannot be scaled";

/// The cloud servers of all policies. Each future is dropped when the term ends.
#[derive(Debug)]
pub(super) struct Nodes {
    cx: Arc<Context>,
}

impl Nodes {
    pub(super) fn new(cx: &Arc<Context>) -> Self {
        Self { cx: Arc::clone(cx) }
    }

    /// Checks a target when its policy is loaded.
    pub(super) fn validate(target: &NodeTarget) -> Result<(), String> {
        Err(UNAVAILABLE.to_owned())
    }

    /// Continues the changes that an earlier leader started. Runs once per term, concurrently with
    /// the evaluations, and may run for the whole term.
    pub(super) async fn resume(&self, store: &Store) {}

    /// Starts each evaluation. Calls for one policy never overlap with each other or with `scale`.
    pub(super) async fn status(
        &self,
        store: &Store,
        policy: &Policy,
        target: &NodeTarget,
    ) -> Result<TargetStatus, String> {
        Err(UNAVAILABLE.to_owned())
    }

    /// Changes the count, and returns when the change is complete.
    pub(super) async fn scale(
        &self,
        store: &Store,
        policy: &Policy,
        target: &NodeTarget,
        count: i64,
    ) -> Result<(), String> {
        Err(UNAVAILABLE.to_owned())
    }

    /// Returns the recorded servers of each policy by its name, also of policies that were removed.
    pub(super) fn servers(&self, store: &Store) -> Vec<(String, AutoscalerServer)> {
        Vec::new()
    }
}
