//! The node's side of the calls in `stead_model::volume_call`.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::Value;
use stead_model::trash;
use stead_model::volume_call::{CallError, NodeCall, ServerCall, decode};
use stead_sys::error::ErrorKind;
use stead_sys::tasks::TaskSet;
use tokio::sync::watch;

use super::alloc::disk;
use super::context::ClientContext;
use super::upstream::{UpstreamError, retry_after};
use super::volume;

/// Delay between polls while the servers are too old to know them.
const UNSUPPORTED_RETRY: Duration = Duration::from_secs(30);

/// Attempts to deliver a response. After that, the leader sends the call again.
const RESPONSE_ATTEMPTS: usize = 6;

impl ClientContext {
    /// Calls the leader once.
    pub(crate) async fn call_server<T: DeserializeOwned>(
        &self,
        call: impl Into<ServerCall>,
    ) -> Result<T, UpstreamError> {
        let node = self.node.borrow().id.clone();
        let response = self.upstream.volume_call(&node, call.into()).await?;
        decode(response)
            .map_err(|error| UpstreamError { kind: ErrorKind::Internal, reason: error.to_string() })
    }
}

/// Fetches the leader's calls and runs each in a task of its own, until `tasks` shuts down.
/// `registered` counts the node's registrations.
pub(crate) fn spawn(
    client: &Arc<ClientContext>,
    registered: watch::Receiver<u64>,
    tasks: &TaskSet,
) {
    let polling = poll(Arc::clone(client), registered, tasks.clone());
    let stop = tasks.stop_token();
    tasks.spawn("server calls", async move {
        stop.run_until_cancelled(polling).await;
    });
}

async fn poll(client: Arc<ClientContext>, mut registered: watch::Receiver<u64>, tasks: TaskSet) {
    let running: Arc<Mutex<BTreeSet<String>>> = Arc::default();
    let mut failures = 0;
    while registered.wait_for(|times| *times > 0).await.is_ok() {
        let known = running.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let calls: Vec<(String, Value)> =
            match client.call_server(ServerCall::Poll { running: known }).await {
                Ok(calls) => calls,
                Err(error) => {
                    failures += 1;
                    let is_unknown = error.kind == ErrorKind::NotFound;
                    let pause = if is_unknown { UNSUPPORTED_RETRY } else { retry_after(failures) };
                    drop(tokio::time::timeout(pause, registered.changed()).await);
                    continue;
                }
            };
        failures = 0;
        for (id, call) in calls {
            running.lock().unwrap_or_else(PoisonError::into_inner).insert(id.clone());
            let (client, running) = (Arc::clone(&client), Arc::clone(&running));
            let stop = tasks.stop_token();
            tasks.spawn("server call", async move {
                stop.run_until_cancelled(Box::pin(run(&client, &id, call))).await;
                running.lock().unwrap_or_else(PoisonError::into_inner).remove(&id);
            });
        }
    }
}

/// Runs one call and delivers its result.
async fn run(client: &Arc<ClientContext>, id: &str, call: Value) {
    let result = dispatch(client, call).await;
    for attempt in 1..=RESPONSE_ATTEMPTS {
        let response = ServerCall::Respond { id: id.to_owned(), result: result.clone() };
        if client.call_server::<Value>(response).await.is_ok() {
            return;
        }
        tokio::time::sleep(retry_after(attempt)).await;
    }
}

async fn dispatch(client: &Arc<ClientContext>, call: Value) -> Result<Value, CallError> {
    if let Ok(trash::NodeCall::TrashVolume { volume, confirmed, no_trash }) =
        stead_sys::json::from_ref(&call)
    {
        let options = volume::host::DeleteOptions { confirmed, no_trash };
        return Box::pin(volume::host::serve_trash(client, *volume, options)).await;
    }
    match decode(call)? {
        NodeCall::Host(call) => Box::pin(volume::host::serve(client, *call)).await,
        NodeCall::Disk(call) => Box::pin(disk::serve(client, call)).await,
        NodeCall::Csi(call) => Box::pin(volume::csi::serve(client, *call)).await,
    }
}
