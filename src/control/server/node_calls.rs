//! The leader's side of the calls in `stead_model::volume_call`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::Value;
use stead_model::volume_call::{CallError, NodeCall, ServerCall, decode, encode};
use stead_model::{NodeId, NodeStatus};
use stead_sys::ids;
use tokio::sync::{Notify, oneshot};

use crate::{Server, ServerError};

/// Maximum time that a node's poll blocks.
const MAX_POLL_WAIT: Duration = Duration::from_mins(5);

/// Maximum number of pending calls to one node.
const MAX_PENDING_CALLS: usize = 256;

/// Calls that wait for a response from their node.
#[derive(Debug, Default)]
pub(crate) struct PendingCalls {
    calls: Mutex<BTreeMap<String, PendingCall>>,
    added: Notify,
}

struct PendingCall {
    node: NodeId,
    request: Value,
    response: oneshot::Sender<Result<Value, CallError>>,
}

// Omits the request, which may hold secrets.
stead_sys::redacted_debug!(PendingCall, node);

/// Withdraws a call when its caller returns or is cancelled.
struct CallGuard<'a> {
    pending: &'a PendingCalls,
    id: String,
}

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        self.pending.lock().remove(&self.id);
    }
}

impl PendingCalls {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, PendingCall>> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a call and waits for its response.
    async fn call(&self, node: &NodeId, request: Value) -> Result<Value, CallError> {
        let (response, receiver) = oneshot::channel();
        let guard = CallGuard { pending: self, id: ids::uuid() };
        {
            let mut calls = self.lock();
            if calls.values().filter(|call| call.node == *node).count() >= MAX_PENDING_CALLS {
                return Err(CallError::Unavailable(format!(
                    "node {} has {MAX_PENDING_CALLS} volume operations in progress; hint: retry \
                     later",
                    node.short()
                )));
            }
            calls.insert(guard.id.clone(), PendingCall { node: node.clone(), request, response });
        }
        self.added.notify_waiters();
        receiver.await.unwrap_or_else(|error| Err(CallError::Unavailable(error.to_string())))
    }

    /// Waits until `node` has calls that are not in `running`, and returns them.
    async fn poll(&self, node: &NodeId, running: &BTreeSet<String>) -> Vec<(String, Value)> {
        loop {
            let added = self.added.notified();
            let new: Vec<(String, Value)> = (self.lock().iter())
                .filter(|(id, call)| call.node == *node && !running.contains(*id))
                .map(|(id, call)| (id.clone(), call.request.clone()))
                .collect();
            if !new.is_empty() {
                return new;
            }
            added.await;
        }
    }

    fn respond(&self, node: &NodeId, id: &str, result: Result<Value, CallError>) {
        let mut calls = self.lock();
        if calls.get(id).is_some_and(|call| call.node == *node)
            && let Some(call) = calls.remove(id)
        {
            // The caller may have just been cancelled.
            drop(call.response.send(result));
        }
    }
}

impl From<CallError> for ServerError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Invalid(text) => Self::Invalid(text),
            CallError::NotFound(text) => Self::NotFound(text),
            CallError::Conflict(text) | CallError::Failed(text) | CallError::Unavailable(text) => {
                Self::Conflict(text)
            }
        }
    }
}

impl Server {
    /// Runs `call` on a node and returns its response. Works only on the leader.
    pub async fn call_node<T: DeserializeOwned>(
        &self,
        node: &NodeId,
        call: impl Into<NodeCall>,
        timeout: Duration,
    ) -> Result<T, ServerError> {
        Ok(self.try_call_node(node, call, timeout).await?)
    }

    /// Like [`Self::call_node`], with an error that tells a failure from a missing response.
    pub async fn try_call_node<T: DeserializeOwned>(
        &self,
        node: &NodeId,
        call: impl Into<NodeCall>,
        timeout: Duration,
    ) -> Result<T, CallError> {
        self.call_node_with(node, encode(&call.into())?, timeout).await
    }

    /// Like [`Self::try_call_node`], for an encoded call.
    pub(crate) async fn call_node_with<T: DeserializeOwned>(
        &self,
        node: &NodeId,
        request: Value,
        timeout: Duration,
    ) -> Result<T, CallError> {
        let name = match self.state().node(node) {
            None => return Err(CallError::NotFound(format!("node {} not found", node.short()))),
            Some(node) if node.status == NodeStatus::Down => {
                return Err(CallError::Unavailable(format!("node {} is down", node.name)));
            }
            Some(node) => node.name.clone(),
        };
        tokio::select! {
            biased;
            () = self.leadership_lost() => Err(CallError::Unavailable(ServerError::NoLeader.to_string())),
            response = self.inner.calls.call(node, request) => decode(response?),
            () = tokio::time::sleep(timeout) => Err(CallError::Unavailable(format!(
                "node {name} did not respond within {} s; hint: check that its agent runs this version",
                timeout.as_secs()
            ))),
        }
    }

    /// Handles a call from `node`, which the caller has authenticated.
    pub async fn serve_node_call(
        &self,
        node: &NodeId,
        call: ServerCall,
    ) -> Result<Value, ServerError> {
        let calls = &self.inner.calls;
        match call {
            ServerCall::Poll { running } => tokio::select! {
                biased;
                () = self.leadership_lost() => Err(ServerError::NoLeader),
                new = tokio::time::timeout(MAX_POLL_WAIT, calls.poll(node, &running)) => {
                    Ok(encode(&new.unwrap_or_default())?)
                }
            },
            ServerCall::Respond { id, result } => {
                calls.respond(node, &id, result);
                Ok(Value::Null)
            }
            ServerCall::Host(call) => Box::pin(self.host_volume_call(node, *call)).await,
            ServerCall::Disk(call) => Box::pin(self.disk_call(node, call)).await,
            ServerCall::Csi(call) => Box::pin(self.csi_call(node, *call)).await,
        }
    }

    /// Completes once this server is not the leader.
    async fn leadership_lost(&self) {
        let mut leadership = self.raft().leadership();
        // An error means that Raft has stopped.
        drop(leadership.wait_for(|now| !now.is_leader()).await);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_call_is_delivered_until_its_own_node_responds() {
        let (pending, node) = (PendingCalls::default(), NodeId::from("a"));
        let node_side = async {
            let first = pending.poll(&node, &BTreeSet::new()).await;
            assert_eq!(first[0].1, json!("ping"));
            // A restarted node gets the call again.
            assert_eq!(pending.poll(&node, &BTreeSet::new()).await, first);
            let running = BTreeSet::from([first[0].0.clone()]);
            let again = tokio::time::timeout(Duration::ZERO, pending.poll(&node, &running));
            assert!(again.await.is_err());
            pending.respond(&"b".into(), &first[0].0, Ok(json!("forged")));
            pending.respond(&node, &first[0].0, Ok(json!("pong")));
        };
        let (response, ()) = tokio::join!(pending.call(&node, json!("ping")), node_side);
        assert_eq!(response, Ok(json!("pong")));
    }

    #[tokio::test]
    async fn a_cancelled_call_is_withdrawn() {
        let (pending, node) = (PendingCalls::default(), NodeId::from("a"));
        let call = tokio::time::timeout(Duration::ZERO, pending.call(&node, Value::Null));
        assert!(call.await.is_err());
        assert!(pending.lock().is_empty());
    }
}
