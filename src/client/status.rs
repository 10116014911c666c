//! ◇ How allocations are, on the way to the servers: at once when nothing is on the way, folded while something is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use stead_model::{AllocId, Allocation, NodeId};
use stead_sys::error::{self, Kind};
use stead_sys::tasks::Stop;
use tokio::sync::{Notify, watch};

use super::upstream::{self, Upstream};

/// The newest word on each allocation that the servers do not have yet.
#[derive(Debug, Default)]
pub struct StatusBoard {
    /// Locked for moments only.
    unsent: Mutex<Unsent>,
    wake: Notify,
    /// How much of what was said the servers have.
    delivered: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct Unsent {
    allocs: BTreeMap<AllocId, Allocation>,
    /// Those on the way.
    sending: BTreeSet<AllocId>,
    /// How often something was said.
    said: u64,
    /// Set while the node ends its tasks: that they are over is not told, for nobody meant their jobs to end.
    hides_ends: bool,
}

impl StatusBoard {
    /// Says how an allocation is. What was said of it before and not sent yet is of no interest any more.
    pub fn put(&self, alloc: Allocation) {
        let mut unsent = self.lock();
        if unsent.hides_ends && alloc.client_status.is_terminal() {
            return;
        }
        unsent.allocs.insert(alloc.id.clone(), alloc);
        unsent.said += 1;
        drop(unsent);
        self.wake.notify_one();
    }

    /// Whether the servers are still to hear how an allocation is.
    pub fn is_unsent(&self, id: &AllocId) -> bool {
        let unsent = self.lock();
        unsent.allocs.contains_key(id) || unsent.sending.contains(id)
    }

    /// From now on the servers are not told of an allocation that it is over. They go on to want it, so the next agent of
    /// this node runs it again.
    pub fn hide_ends(&self) {
        self.lock().hides_ends = true;
    }

    /// Completes when the servers have everything that was said until now.
    pub async fn delivered(&self) {
        let said = self.lock().said;
        // The sender lives as long as the board.
        drop(self.delivered.subscribe().wait_for(|delivered| *delivered >= said).await);
    }

    fn lock(&self) -> MutexGuard<'_, Unsent> {
        self.unsent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self) -> (Vec<Allocation>, u64) {
        let mut unsent = self.lock();
        unsent.sending = unsent.allocs.keys().cloned().collect();
        (std::mem::take(&mut unsent.allocs).into_values().collect(), unsent.said)
    }

    fn put_back(&self, allocs: Vec<Allocation>) {
        let mut unsent = self.lock();
        for alloc in allocs {
            unsent.allocs.entry(alloc.id.clone()).or_insert(alloc);
        }
    }

    /// Sends until told to stop.
    pub async fn run(self: Arc<Self>, node: NodeId, upstream: Arc<dyn Upstream>, stop: Stop) {
        let mut failures = 0;
        loop {
            let (allocs, said) = self.take();
            if allocs.is_empty() {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    () = self.wake.notified() => continue,
                }
            }
            let sent = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                // Dropped only by the stop: the next agent tells everything again.
                sent = upstream.update(&node, allocs.clone()) => sent,
            };
            let Err(error) = sent else {
                failures = 0;
                self.delivered.send_replace(said);
                continue;
            };
            if error.kind == Kind::Invalid {
                self.delivered.send_replace(said);
                // Nothing will make them accept it; keep the node's other news flowing.
                tracing::error!(error = %error::chain(&error), "servers refuse the state of allocations");
                continue;
            }
            tracing::warn!(error = %error::chain(&error), "state of allocations not delivered yet");
            self.put_back(allocs);
            failures += 1;
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = tokio::time::sleep(upstream::retry_after(failures)) => {}
            }
        }
    }
}
