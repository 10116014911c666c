//! Attaches allocations to CNI networks, and journals each step.
//!
//! ```text
//! (no record) ──▶ Adding ──ADD──▶ Added ◀──▶ Remapping
//!      ▲            │               │
//!      └──DEL── Deleting ◀──────────┘   teardown, a failed ADD, a crash during ADD, or a reboot
//! ```
//!
//! The record holds the configuration that ADD used, and outlives its allocation until DEL has
//! succeeded.
//!
//! - `setup` prepares the host and the sandbox of an allocation.
//! - `maintenance` retries DEL, and moves mapped ports to the host's current addresses.
//! - `fingerprint` publishes the networks and follows their files.
//!
//! `stead_network::cni` runs the plugins.

mod fingerprint;
mod maintenance;
mod setup;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub(crate) use fingerprint::describe;
pub(crate) use setup::{own_network, set_up};
use stead_model::{Allocation, MonotonicTime, Nanos};
use stead_network::cni::{Attachment, CniError, Phase, Runtime};
use stead_sys::backoff::Backoff;
use stead_sys::tasks::TaskSet;
use stead_sys::{clock, error};
use tokio::sync::{Notify, watch};

use crate::config::ClientConfig;
use crate::context::{self, ClientContext};
use crate::run::AllocHandles;

/// Kind of the journal records, whose key is the allocation ID.
const KIND: &str = "cni";
/// Plugins can fail when two of them create the same bridge or chain at once.
const MAX_ADD_ATTEMPTS: u32 = 3;
const ADD_RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// An ADD that took longer than this to fail is not repeated.
const MAX_RETRIED_ADD_TIME: Duration = Duration::from_secs(5);
const DEL_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_hours(1));
/// Number of failures, over about an hour, after which DEL of a rejected ADD is abandoned.
const MAX_REJECTED_DEL_FAILURES: u32 = 13;
const DNS_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// CNI state of the node, apart from the journal records.
#[derive(Debug)]
pub(crate) struct Cni {
    /// `None` if the agent cannot create networks.
    runtime: Option<Runtime>,
    /// Allocations for which an operation is in progress.
    busy: watch::Sender<BTreeSet<String>>,
    /// Never held across an await.
    state: Mutex<State>,
    /// Wakes the maintenance loop.
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// Operations that have failed, by allocation.
    retries: BTreeMap<String, Retry>,
    /// The DNS server inside each namespace.
    dns: BTreeMap<String, TaskSet>,
}

#[derive(Debug, Clone, Copy)]
struct Retry {
    failures: u32,
    due: MonotonicTime,
}

impl Cni {
    pub(crate) fn new(config: &ClientConfig) -> Self {
        Self {
            runtime: config.network.as_ref().map(|own| Runtime::new(config.cni.clone(), own)),
            busy: watch::channel(BTreeSet::new()).0,
            state: Mutex::default(),
            changed: Notify::new(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Schedules the next attempt with exponential backoff. Returns the number of failures.
    fn note_failure(&self, alloc_id: &str) -> u32 {
        let mut state = self.state();
        let before = state.retries.get(alloc_id).map_or(0, |retry| retry.failures);
        let delay = Nanos::from_std(DEL_BACKOFF.delay(before));
        let retry = Retry { failures: before + 1, due: context::monotonic_now().plus(delay) };
        state.retries.insert(alloc_id.to_owned(), retry);
        self.changed.notify_one();
        retry.failures
    }
}

/// Returns the CNI network of an allocation, if it has one.
pub(crate) fn network_name(alloc: &Allocation) -> Option<&str> {
    stead_model::cni::network_name(alloc.group()?.network_mode())
}

/// Spawns the loops of this module. Neither wakes up while nothing changes.
pub(crate) fn spawn(
    client: &Arc<ClientContext>,
    allocs: watch::Receiver<AllocHandles>,
    tasks: &TaskSet,
) {
    let (client, stop) = (Arc::clone(client), tasks.stop_token());
    tasks.spawn("cni", async move {
        let Some(runtime) = &client.cni.runtime else { return };
        // Cancel-safe: the next agent fingerprints again.
        let following = stop.run_until_cancelled(fingerprint::follow(&client, runtime.settings()));
        tokio::join!(following, maintenance::run(&client, &allocs, &stop));
        if client.cni.busy.borrow().is_empty() {
            runtime.remove_empty_dirs();
        }
    });
}

/// Detaches an allocation from its network, if it has one. A failed DEL is retried in the
/// background, so it does not keep the allocation from ending. Idempotent.
pub(crate) async fn tear_down(client: &ClientContext, alloc_id: &str) {
    if client.journal.record::<Attachment>(KIND, alloc_id).is_none() {
        return;
    }
    let Some(operation) = Operation::begin(client, alloc_id).await else { return };
    let Some(record) = operation.record() else { return };
    let is_retried = client.cni.state().retries.contains_key(alloc_id);
    if record.phase != Phase::Deleting || !is_retried {
        Box::pin(operation.release(record)).await;
    }
}

/// The exclusive right to run plugins for one allocation.
struct Operation<'a> {
    client: &'a ClientContext,
    runtime: &'a Runtime,
    alloc_id: &'a str,
}

impl Drop for Operation<'_> {
    fn drop(&mut self) {
        self.client.cni.busy.send_if_modified(|busy| busy.remove(self.alloc_id));
    }
}

impl<'a> Operation<'a> {
    /// Returns `None` if another operation is in progress.
    fn try_begin(client: &'a ClientContext, alloc_id: &'a str) -> Option<Self> {
        let runtime = client.cni.runtime.as_ref()?;
        let is_free = client.cni.busy.send_if_modified(|busy| busy.insert(alloc_id.to_owned()));
        is_free.then(|| Self { client, runtime, alloc_id })
    }

    /// Waits for any other operation. Returns `None` if the agent cannot create networks.
    async fn begin(client: &'a ClientContext, alloc_id: &'a str) -> Option<Self> {
        client.cni.runtime.as_ref()?;
        let mut busy = client.cni.busy.subscribe();
        loop {
            if let Some(operation) = Self::try_begin(client, alloc_id) {
                return Some(operation);
            }
            drop(busy.wait_for(|busy| !busy.contains(alloc_id)).await);
        }
    }

    fn record(&self) -> Option<Attachment> {
        self.client.journal.record(KIND, self.alloc_id)
    }

    /// Queues the record without waiting for the disk.
    fn note(&self, record: &Attachment) {
        // This fails only once the agent is stopping, and the previous record is then sufficient.
        self.client.journal.note_record(KIND, self.alloc_id, record).unwrap_or_default();
    }

    async fn commit(&self, record: &Attachment) -> Result<(), String> {
        let written = self.client.journal.put_record(KIND, self.alloc_id, record).await;
        written.map_err(|error| error::chain(&error))?;
        let stored = self.runtime.store_copy(record);
        stored.map_err(|error| format!("failed to write to the runtime directory: {error}"))
    }

    /// Records `new`, unless another allocation has one of its fixed addresses. Plugins without a
    /// database of addresses would assign it twice.
    fn claim(&self, new: &Attachment) -> Result<(), String> {
        let wanted = new.fixed_addresses();
        let _exclusive = self.client.cni.state();
        if !wanted.is_empty() {
            let mut others = self.client.journal.records::<Attachment>(KIND);
            others.retain(|id, other| {
                id != self.alloc_id
                    && other.phase != Phase::Deleting
                    && other.config.name == new.config.name
            });
            for (id, other) in others {
                if let Some(address) = other.fixed_addresses().intersection(&wanted).next() {
                    return Err(format!(
                        "address {address} is in use by allocation {id}; hint: give each \
                         allocation its own address"
                    ));
                }
            }
        }
        self.note(new);
        Ok(())
    }

    /// Runs ADD. After a failure, the record remains for the teardown.
    async fn add(&self, mut record: Attachment) -> Result<Attachment, String> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            (record.phase, record.result, record.is_rejected) = (Phase::Adding, None, false);
            self.claim(&record)?;
            self.commit(&record).await?;
            let started = clock::monotonic();
            let Err(failure) = self.runtime.add(&mut record, |partial| self.note(partial)).await
            else {
                record.phase = Phase::Added;
                return self.commit(&record).await.map(|()| record);
            };
            record.is_rejected = matches!(failure, CniError::Plugin { .. });
            self.note(&record);
            let may_retry = record.is_rejected
                && attempts < MAX_ADD_ATTEMPTS
                && clock::monotonic().saturating_duration_since(started) < MAX_RETRIED_ADD_TIME;
            if !may_retry || self.runtime.delete(&record).await.is_err() {
                return Err(error::chain(&failure));
            }
            tokio::time::sleep(ADD_RETRY_INTERVAL).await;
        }
    }

    /// Runs DEL, and removes the record if it succeeds.
    async fn delete(&self, mut record: Attachment) -> Result<(), String> {
        let dns = self.client.cni.state().dns.remove(self.alloc_id);
        if let Some(tasks) = dns {
            // Its sockets would keep the namespace alive.
            tasks.shutdown(DNS_SHUTDOWN_TIMEOUT).await;
        }
        if std::mem::replace(&mut record.phase, Phase::Deleting) != Phase::Added {
            Runtime::await_orphans(self.alloc_id).await;
        }
        // A full disk must not prevent the cleanup, and the older record also leads to DEL.
        if let Err(error) = self.client.journal.put_record(KIND, self.alloc_id, &record).await {
            tracing::warn!(alloc = self.alloc_id, error = %error::chain(&error), "failed to journal a CNI DEL");
        }
        self.runtime.delete(&record).await.map_err(|error| error::chain(&error))?;
        self.remove_record().await;
        Ok(())
    }

    async fn remove_record(&self) {
        self.client.cni.state().retries.remove(self.alloc_id);
        // A record that remains only makes the next agent repeat DEL.
        self.runtime.remove_copy(self.alloc_id).unwrap_or_default();
        self.client.journal.remove_record(KIND, self.alloc_id).await.unwrap_or_default();
    }

    /// Like [`Self::delete`], but reports a failure and schedules a retry.
    async fn release(&self, record: Attachment) {
        let (network, is_rejected) = (record.config.name.clone(), record.is_rejected);
        let Err(reason) = self.delete(record).await else { return };
        let failure =
            format!("Failed to remove allocation {} from CNI network `{network}`", self.alloc_id);
        match self.client.cni.note_failure(self.alloc_id) {
            1 => self.client.emit_node_event(&format!("{failure}, retrying: {reason}")),
            failures if is_rejected && failures >= MAX_REJECTED_DEL_FAILURES => {
                self.client.emit_node_event(&format!("{failure}, which it never joined: {reason}"));
                self.remove_record().await;
            }
            _ => tracing::warn!(alloc = self.alloc_id, %network, %reason, "CNI DEL failed again"),
        }
    }
}
