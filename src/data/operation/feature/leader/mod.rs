//! The leader's part of the engine.

#[doc(hidden)]
pub mod holds;
pub mod jobs;
mod leases;
mod runner;

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use serde::de::DeserializeOwned;
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_state::watch::WatchGuard;

pub use self::runner::Request;

/// Delay after a failure to read or delete a journal.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Reads a journal. The result is the latest one, also at the start of a term.
pub async fn load<T: DeserializeOwned>(store: &Store, path: &str) -> NodeApiResult<Option<T>> {
    if !store.contains(path) {
        return Ok(None);
    }
    store.0.propose(stead_state::Operation::Noop).await?;
    store.get(path)
}

/// Runs `drive` for each ID that `unfinished` returns after a change of the journals. Never returns.
pub async fn drive_all<'a>(
    store: &Store,
    unfinished: impl Fn() -> NodeApiResult<Vec<String>> + Send,
    drive: impl Fn(String) -> BoxFuture<'a, NodeApiResult<()>> + Send,
) {
    drive_on(store.changes(), unfinished, drive).await;
}

/// Like [`drive_all`], for operations that depend on other `changes` than those of variables.
pub async fn drive_on<'a>(
    changes: WatchGuard,
    unfinished: impl Fn() -> NodeApiResult<Vec<String>> + Send,
    drive: impl Fn(String) -> BoxFuture<'a, NodeApiResult<()>> + Send,
) {
    let mut ids = BTreeSet::new();
    let mut running = FuturesUnordered::new();
    loop {
        let listed = unfinished();
        if let Err(error) = &listed {
            tracing::warn!(%error, "failed to read the journals of operations");
        }
        for id in listed.as_deref().unwrap_or_default() {
            if ids.insert(id.clone()) {
                let (id, work) = (id.clone(), drive(id.clone()));
                running.push(async move {
                    if let Err(error) = work.await {
                        tracing::warn!(%id, %error, "failed to continue an operation");
                        tokio::time::sleep(RETRY_DELAY).await;
                    }
                    id
                });
            }
        }
        tokio::select! {
            () = changes.changed() => {}
            Some(id) = running.next() => {
                ids.remove(&id);
            }
            () = tokio::time::sleep(RETRY_DELAY), if listed.is_err() => {}
        }
    }
}
