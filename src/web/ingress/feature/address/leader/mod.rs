//! The leader's part: it probes the nodes, and runs a worker for each address. A slow provider
//! delays neither the probes nor another address.

mod probe;
mod worker;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{AbortHandle, abortable};
use futures::stream::FuturesUnordered;
use stead_feature::Store;
use stead_model::VariableKey;
use stead_model::acl::MAINTENANCE_NAMESPACE;
use stead_state::watch::WatchGuard;
use stead_state::{RowKey, Topic};
use tokio::sync::watch;

pub(super) use self::probe::Prober;
use self::probe::Round;
use super::record::{self, PATH};
use crate::feature::Ingress;

const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The state of one address.
#[derive(Debug, Clone, Default)]
pub(super) struct Condition {
    pub status: &'static str,
    pub explanation: String,
    pub spares: Vec<String>,
}

fn changes(store: &Store) -> WatchGuard {
    let key = VariableKey::new(MAINTENANCE_NAMESPACE, PATH);
    store.0.watch().wait_for(&[Topic::Row(RowKey::Variable(key))])
}

/// Does the leader's work during one term.
pub(crate) async fn lead(it: &Ingress, store: &Store) {
    let (changes, stop) = (changes(store), it.tasks.stop_token());
    while !stop.is_cancelled() {
        it.addresses.conditions().clear();
        if store.contains(PATH) {
            let (sender, rounds) = watch::channel(Arc::<Round>::default());
            tokio::select! {
                () = Box::pin(probe_nodes(it, store, &sender)) => {}
                () = Box::pin(run_workers(it, store, &rounds)) => {}
            }
        } else {
            changes.changed().await;
        }
    }
}

/// Returns when no address is left, and no node has a floating IP.
async fn probe_nodes(it: &Ingress, store: &Store, rounds: &watch::Sender<Arc<Round>>) {
    let mut prober = Prober::default();
    while store.contains(PATH) {
        let pause = tokio::time::sleep(PROBE_INTERVAL);
        // The status reports a record that cannot be read.
        if let Ok(entries) = record::read(store) {
            let round = prober.round(it, store, record::floating_ips(&entries)).await;
            if entries.is_empty() && round.is_complete {
                let _turn = it.addresses.changing.lock().await;
                if record::read(store).is_ok_and(|entries| entries.is_empty()) {
                    drop(store.delete(PATH).await);
                }
            }
            rounds.send_replace(Arc::new(round));
        }
        pause.await;
    }
}

async fn run_workers(it: &Ingress, store: &Store, rounds: &watch::Receiver<Arc<Round>>) {
    let (changes, mut workers) = (changes(store), FuturesUnordered::new());
    let (mut handles, mut ticks) = (BTreeMap::<String, AbortHandle>::new(), rounds.clone());
    while store.contains(PATH) {
        let mut earlier = std::mem::take(&mut handles);
        for (name, entry) in record::read(store).unwrap_or_default() {
            let id = entry.id.clone();
            let handle = earlier.remove(&id).unwrap_or_else(|| {
                let (worker, handle) =
                    abortable(worker::run(it, store, name, entry, rounds.clone()));
                workers.push(worker);
                handle
            });
            handles.insert(id, handle);
        }
        for (id, handle) in earlier {
            handle.abort();
            it.addresses.conditions().remove(&id);
        }
        tokio::select! {
            biased;
            () = changes.changed() => {}
            Some(_) = workers.next() => {}
            Ok(()) = ticks.changed() => {}
        }
    }
}
