//! Records whether the servers accepted this node's reverse connection or found a running machine
//! with the same node ID. Of two clones, only the first may act as the node.

use std::time::Duration;

use stead_sys::error::ErrorKind;
use tokio::sync::watch;

use crate::RpcError;

/// Maximum wait for the first decision. The server may be unreachable or too old to send one.
const FIRST_DECISION_TIMEOUT: Duration = Duration::from_secs(1);

/// The latest decision of any server. Cheap to clone; clones share state.
#[derive(Debug, Clone, Default)]
pub struct RegistrationStatus(watch::Sender<Option<Result<(), String>>>);

impl RegistrationStatus {
    /// Records an acceptance, or a rejection with its reason. Returns whether the status changed.
    pub(crate) fn record(&self, decision: Result<(), String>) -> bool {
        self.0.send_if_modified(|last| last.replace(decision.clone()) != Some(decision))
    }

    /// Fails if the latest decision is a rejection.
    pub(crate) async fn check(&self) -> Result<(), RpcError> {
        let mut decisions = self.0.subscribe();
        let first = decisions.wait_for(Option::is_some);
        let decision =
            tokio::time::timeout(FIRST_DECISION_TIMEOUT, first).await.ok().and_then(Result::ok);
        let decision = decision.and_then(|decision| decision.clone());
        decision.unwrap_or(Ok(())).map_err(|reason| RpcError::new(ErrorKind::Conflict, reason))
    }
}
