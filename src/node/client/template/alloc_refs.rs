//! Tracks which allocations the rendered templates on this node reference, so that an allocation is
//! not stopped while another task still sends traffic to it.
//!
//! ```text
//! deregistered ─▶ file rendered again ─▶ its task reloaded ─▶ shutdown_delay ─▶ kill signal
//!                           (unreferenced completes here) ┘
//! ```

use std::collections::{BTreeMap, BTreeSet};

use stead_model::{AllocId, JobKey};
use stead_sys::ids;
use tokio::sync::watch;

/// Allocations that the files of one task reference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ReferencedAllocs {
    /// The files come from the previous agent and may reference any allocation.
    Unknown,
    /// The allocations of these service instances.
    Only(BTreeSet<AllocId>),
}

/// References of all tasks on this node. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub struct AllocRefs(watch::Sender<BTreeMap<(JobKey, u64), ReferencedAllocs>>);

impl Default for AllocRefs {
    fn default() -> Self {
        Self(watch::channel(BTreeMap::new()).0)
    }
}

impl AllocRefs {
    /// Waits until no rendered file on this node references `alloc`.
    pub(crate) async fn unreferenced(&self, alloc: &AllocId) {
        let references = |referenced: &ReferencedAllocs| match referenced {
            ReferencedAllocs::Unknown => true,
            ReferencedAllocs::Only(allocs) => allocs.contains(alloc),
        };
        let mut all = self.0.subscribe();
        // Cannot fail: `self` holds the sender.
        let _gone = all.wait_for(|all| !all.values().any(references)).await.is_err();
    }

    /// Returns the jobs whose files are known to reference `alloc`.
    pub(crate) fn readers_of(&self, alloc: &AllocId) -> Vec<JobKey> {
        let all = self.0.borrow();
        let readers = all
            .iter()
            .filter(|(_, it)| matches!(it, ReferencedAllocs::Only(ids) if ids.contains(alloc)));
        readers.map(|((job, _), _)| job.clone()).collect()
    }

    /// Registers a task of `job` that has templates.
    pub(super) fn register(&self, job: JobKey) -> AllocRefGuard {
        AllocRefGuard { refs: self.clone(), key: (job, ids::random_u64()) }
    }
}

/// Holds one task's references until it is dropped.
#[derive(Debug)]
pub(super) struct AllocRefGuard {
    refs: AllocRefs,
    key: (JobKey, u64),
}

impl AllocRefGuard {
    /// Replaces the references. Call it after the task has been notified of the new files.
    pub(super) fn set(&self, referenced: ReferencedAllocs) {
        self.refs.0.send_if_modified(|all| {
            let is_new = all.get(&self.key) != Some(&referenced);
            if is_new {
                all.insert(self.key.clone(), referenced);
            }
            is_new
        });
    }
}

impl Drop for AllocRefGuard {
    fn drop(&mut self) {
        self.refs.0.send_modify(|all| drop(all.remove(&self.key)));
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn allocation_is_unreferenced_once_no_task_references_it() {
        let refs = AllocRefs::default();
        let is_unreferenced =
            |alloc: &str| refs.unreferenced(&alloc.into()).now_or_never().is_some();
        let (first, second) = (
            refs.register(JobKey::new("default", "job")),
            refs.register(JobKey::new("default", "job")),
        );
        assert!(is_unreferenced("a"));
        first.set(ReferencedAllocs::Only(BTreeSet::from(["a".into()])));
        second.set(ReferencedAllocs::Unknown);
        assert!(!is_unreferenced("a") && !is_unreferenced("b"));
        second.set(ReferencedAllocs::Only(BTreeSet::new()));
        assert!(!is_unreferenced("a") && is_unreferenced("b"));
        drop(first);
        assert!(is_unreferenced("a"));
    }
}
