//! Tracks which allocations the rendered templates on this node reference, so that an allocation is
//! not stopped while another task still sends traffic to it.
//!
//! ```text
//! deregistered ─▶ file rendered again ─▶ its task reloaded ─▶ shutdown_delay ─▶ kill signal
//!                           (unreferenced completes here) ┘
//! ```

use std::collections::{BTreeMap, BTreeSet};

use stead_model::AllocId;
use stead_sys::ids;
use tokio::sync::watch;

/// Allocations that the files of one task reference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Named {
    /// The files come from the previous agent and may reference any allocation.
    Anybody,
    /// The allocations of these service instances.
    Only(BTreeSet<AllocId>),
}

/// References of all tasks on this node. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub struct Mentions(watch::Sender<BTreeMap<u64, Named>>);

impl Default for Mentions {
    fn default() -> Self {
        Self(watch::channel(BTreeMap::new()).0)
    }
}

impl Mentions {
    /// Waits until no rendered file on this node references `alloc`.
    pub(crate) async fn forgotten(&self, alloc: &AllocId) {
        let names = |named: &Named| match named {
            Named::Anybody => true,
            Named::Only(allocs) => allocs.contains(alloc),
        };
        let mut all = self.0.subscribe();
        // Cannot fail: `self` holds the sender.
        let _gone = all.wait_for(|all| !all.values().any(names)).await.is_err();
    }

    /// Registers a task that has templates.
    pub(super) fn reader(&self) -> Reader {
        Reader { mentions: self.clone(), key: ids::random_u64() }
    }
}

/// Holds one task's references until it is dropped.
#[derive(Debug)]
pub(super) struct Reader {
    mentions: Mentions,
    key: u64,
}

impl Reader {
    /// Replaces the references. Call it after the task has been notified of the new files.
    pub(super) fn knows(&self, named: Named) {
        self.mentions.0.send_if_modified(|all| {
            let is_new = all.get(&self.key) != Some(&named);
            if is_new {
                all.insert(self.key, named);
            }
            is_new
        });
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.mentions.0.send_modify(|all| drop(all.remove(&self.key)));
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn an_allocation_is_forgotten_when_the_last_reader_is() {
        let mentions = Mentions::default();
        let is_forgotten = |alloc: &str| mentions.forgotten(&alloc.into()).now_or_never().is_some();
        let (first, second) = (mentions.reader(), mentions.reader());
        assert!(is_forgotten("a"));
        first.knows(Named::Only(BTreeSet::from(["a".into()])));
        second.knows(Named::Anybody);
        assert!(!is_forgotten("a") && !is_forgotten("b"));
        second.knows(Named::Only(BTreeSet::new()));
        assert!(!is_forgotten("a") && is_forgotten("b"));
        drop(first);
        assert!(is_forgotten("a"));
    }
}
