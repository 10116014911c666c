//! The leader's side of `drain_on_shutdown`.

use std::collections::BTreeMap;

use stead_client::upstream::SelfDrain;
use stead_model::NodeId;
use stead_model::node::{DrainStrategy, Eligibility};
use stead_server::{Server, ServerError};

/// Key in a drain's metadata that marks the node as eligible before the drain.
const RESTORE_KEY: &str = "restore_eligibility";

/// Performs `step` for the node `id`. Returns whether the node is draining afterwards.
pub async fn apply(server: &Server, id: &NodeId, step: SelfDrain) -> Result<bool, ServerError> {
    let Some(node) = server.state().node(id).cloned() else { return Ok(false) };
    let is_draining = node.drain_strategy.is_some();
    let is_own = node.last_drain.as_ref().is_some_and(|last| last.meta.contains_key(RESTORE_KEY));
    let message = |text: &str| BTreeMap::from([("message".to_owned(), text.to_owned())]);
    match step {
        SelfDrain::Start { deadline, ignore_system_jobs } if !is_draining => {
            let mut meta = message("shutting down");
            if is_own || node.scheduling_eligibility == Eligibility::Eligible {
                meta.insert(RESTORE_KEY.to_owned(), "true".to_owned());
            }
            let strategy =
                DrainStrategy { deadline, ignore_system_jobs, ..DrainStrategy::default() };
            server.drain_for_shutdown(id, strategy, meta).await.map(|_| true)
        }
        SelfDrain::Undo if is_own => {
            let meta = message("the agent started again");
            server.update_node_drain(id, None, true, meta).await.map(|_| false)
        }
        SelfDrain::Start { .. } | SelfDrain::Status | SelfDrain::Undo => Ok(is_draining),
    }
}
