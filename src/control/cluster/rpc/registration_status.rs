//! Records whether the servers accepted this node's reverse connection or found a running machine
//! with the same node ID. Of two clones, only the first may act as the node.

use std::time::Duration;

use stead_sys::error::ErrorKind;
use tokio::sync::watch;

use crate::RpcError;

/// Maximum wait for the first decision. The server may be unreachable or too old to send one.
const FIRST_DECISION_TIMEOUT: Duration = Duration::from_secs(1);

/// The same wait before a takeover, which must not displace a running machine.
const TAKEOVER_DECISION_TIMEOUT: Duration = Duration::from_secs(15);

/// The decision of the servers. A rejection is final. Cheap to clone; clones share state.
#[derive(Debug, Clone, Default)]
pub struct RegistrationStatus(watch::Sender<Option<Result<(), String>>>);

impl RegistrationStatus {
    /// Records an acceptance, or a rejection with its reason. Returns whether the status changed.
    pub(crate) fn record(&self, decision: Result<(), String>) -> bool {
        self.0.send_if_modified(|last| {
            !matches!(last, Some(Err(_))) && last.replace(decision.clone()) != Some(decision)
        })
    }

    /// Waits for a rejection, and returns its reason. Cancel-safe.
    pub async fn rejected(&self) -> String {
        let mut decisions = self.0.subscribe();
        // Cannot fail: `self` has the sender.
        let found = decisions.wait_for(|it| matches!(it, Some(Err(_)))).await;
        found.ok().and_then(|it| it.clone()?.err()).unwrap_or_default()
    }

    /// Fails if a server has rejected this machine.
    pub(crate) async fn check(&self) -> Result<(), RpcError> {
        self.check_within(FIRST_DECISION_TIMEOUT).await
    }

    /// Like [`Self::check`], before the registration of a takeover.
    pub(crate) async fn check_takeover(&self) -> Result<(), RpcError> {
        self.check_within(TAKEOVER_DECISION_TIMEOUT).await
    }

    async fn check_within(&self, limit: Duration) -> Result<(), RpcError> {
        let mut decisions = self.0.subscribe();
        let first = decisions.wait_for(Option::is_some);
        let decision = tokio::time::timeout(limit, first).await.ok().and_then(Result::ok);
        let decision = decision.and_then(|decision| decision.clone());
        decision.unwrap_or(Ok(())).map_err(|reason| RpcError::new(ErrorKind::Conflict, reason))
    }
}
