//! The fencing leases of the allocations whose jobs have automatic failover.
//!
//! A task of such an allocation starts only under a lease, and [`stead_driver::fence`] kills it at
//! the deadline. The feature of moves requests the leases from the leader.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use stead_driver::fence::Fence;
use stead_model::{AllocId, Allocation, standby};
use stead_sys::clock::boot_time;
use stead_sys::tasks::blocking;
use tokio::sync::{Notify, watch};

use crate::ClientEndpoint;
use crate::alloc::lifecycle::LifecycleHook;
use crate::task::event::TaskEventKind;
use crate::task::prepare::{PrepareError, TaskRef};

/// The attribute of a node whose agent enforces leases.
pub const NODE_ATTRIBUTE: &str = "stead.fencing";
/// Remaining time that a lease needs for a start.
const MIN_REMAINING: Duration = Duration::from_secs(5);
/// Time after which a waiting task gets an event.
const EVENT_DELAY: Duration = Duration::from_secs(3);

#[derive(Debug, Clone)]
struct Entry {
    fence: Arc<Fence>,
    deadline: Duration,
    /// Whether the leader's last response did not extend the lease.
    is_refused: bool,
}

/// The leases of a node.
#[derive(Debug, Default)]
pub(crate) struct Fences {
    entries: watch::Sender<BTreeMap<AllocId, Entry>>,
    wanted: Notify,
    pub(crate) disks: crate::disk_probe::Probes,
}

/// Returns whether the allocation runs only under a lease.
pub fn needs_lease(alloc: &Allocation) -> bool {
    alloc.job.as_deref().is_some_and(standby::is_automatic)
}

impl Fences {
    /// Waits until the task may start. A poststop task fails if the lease is refused, because it
    /// would keep its allocation from ending.
    pub(crate) async fn admit(
        &self,
        task_ref: TaskRef<'_>,
        emit: impl Fn(TaskEventKind),
    ) -> Result<(), PrepareError> {
        if !needs_lease(task_ref.alloc) {
            return Ok(());
        }
        if let Ok(result) = tokio::time::timeout(EVENT_DELAY, self.wait(task_ref)).await {
            return result;
        }
        let text =
            "Waiting for a fencing lease from the leader, because the job has automatic failover";
        emit(TaskEventKind::Driver(text.to_owned()));
        self.wait(task_ref).await
    }

    async fn wait(&self, task_ref: TaskRef<'_>) -> Result<(), PrepareError> {
        let is_poststop = LifecycleHook::of(task_ref.task) == LifecycleHook::Poststop;
        let mut entries = self.entries.subscribe();
        loop {
            let entry = entries.borrow_and_update().get(&task_ref.alloc.id).cloned();
            match entry {
                Some(entry) if boot_time() + MIN_REMAINING < entry.deadline => return Ok(()),
                Some(entry) if entry.is_refused && is_poststop => {
                    let text = "the allocation has lost its fencing lease";
                    return Err(PrepareError::Secret(text.to_owned()));
                }
                Some(_) => {}
                None => self.wanted.notify_one(),
            }
            // The sender is in `self`, so this cannot fail.
            entries.changed().await.unwrap_or_default();
        }
    }

    fn edit(&self, id: &AllocId, change: impl FnOnce(&mut Entry)) {
        self.entries.send_modify(|entries| {
            if let Some(entry) = entries.get_mut(id) {
                change(entry);
            }
        });
    }
}

/// Only one task may call these methods.
impl ClientEndpoint {
    pub(crate) fn allocs_to_fence(&self) -> Vec<Arc<Allocation>> {
        let handles = self.handles.borrow().clone();
        let snapshots = handles.values().map(|handle| handle.snapshot.borrow());
        let fenced = snapshots.filter(|it| !it.ended && !it.gone && needs_lease(&it.alloc));
        fenced.map(|it| Arc::clone(&it.alloc)).collect()
    }

    /// Waits for an allocation that [`Self::enforce_leases`] has not returned yet. Cancel-safe.
    pub async fn lease_wanted(&self) {
        let (fences, mut handles) = (&self.client.fences, self.handles.clone());
        let is_known = |alloc: &Arc<Allocation>| fences.entries.borrow().contains_key(&alloc.id);
        while self.allocs_to_fence().iter().all(is_known) {
            tokio::select! {
                Ok(()) = handles.changed() => {}
                () = fences.wanted.notified() => {}
            }
        }
    }

    /// Returns the allocations that need a lease, makes sure that their deadlines are enforced, and
    /// deletes the leases of all others.
    pub async fn enforce_leases(&self) -> Vec<Arc<Allocation>> {
        let (client, allocs) = (&self.client, self.allocs_to_fence());
        let (mut old, mut new) = (client.fences.entries.borrow().clone(), BTreeMap::new());
        for alloc in &allocs {
            let mut entry = old.remove(&alloc.id).unwrap_or_else(|| {
                let parent = &client.settings.cgroup_parent;
                let fence = Arc::new(Fence::new(&client.drivers, parent, alloc.id.as_str()));
                Entry { fence, deadline: Duration::ZERO, is_refused: false }
            });
            let fence = Arc::clone(&entry.fence);
            let enforced = blocking(move || fence.enforce()).await;
            entry.deadline = enforced.inspect_err(|it| self.report_fault(it)).unwrap_or_default();
            new.insert(alloc.id.clone(), entry);
        }
        client.fences.entries.send_replace(new);
        for Entry { fence, .. } in old.into_values() {
            // A remaining file has no effect, and the next boot removes it.
            drop(blocking(move || fence.remove()).await);
        }
        allocs
    }

    /// Applies a response of the leader. `decide` maps the current deadline to the new one.
    pub async fn extend_lease(
        &self,
        id: &AllocId,
        decide: impl FnOnce(Duration) -> Option<Duration>,
    ) {
        let fences = &self.client.fences;
        let entry = fences.entries.borrow().get(id).cloned();
        let Some(Entry { fence, deadline, .. }) = entry else { return };
        let Some(deadline) = decide(deadline) else {
            return fences.edit(id, |entry| entry.is_refused = true);
        };
        match blocking(move || fence.extend(deadline)).await {
            Ok(()) => fences.edit(id, |it| (it.deadline, it.is_refused) = (deadline, false)),
            Err(error) => self.report_fault(&error),
        }
    }

    /// Lets a lease that would last beyond `limit` end at `end`.
    #[doc(hidden)]
    pub async fn limit_lease(&self, id: &AllocId, limit: Duration, end: Duration) {
        if self.client.fences.entries.borrow().get(id).is_some_and(|it| it.deadline > limit) {
            self.extend_lease(id, |_| Some(end)).await;
        }
    }

    /// Sets or removes one of the flags of [`stead_model::fencing`]. Any task may call it.
    #[doc(hidden)]
    pub fn announce(&self, flag: &str, is_set: bool) {
        crate::exposure::set_attribute(&self.client, flag, if is_set { "true" } else { "" });
    }

    fn report_fault(&self, error: &io::Error) {
        self.report_node_event(&format!("Failed to enforce a fencing lease: {error}"));
    }
}
