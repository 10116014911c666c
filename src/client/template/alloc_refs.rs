//! ◇ Whom the files of this node's tasks name: an allocation is not ended while another task is still sent to it.
//!
//! ```text
//! old instance ends:  out of the catalogue ─▶ out of the file ─▶ its reader reloaded ─▶ shutdown_delay ─▶ signal
//!                                                  (forgotten completes here) ┘
//! ```

use std::collections::{BTreeMap, BTreeSet};

use stead_model::AllocId;
use stead_sys::ids;
use tokio::sync::watch;

/// What the files of a task are known to name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Named {
    /// An earlier agent wrote them: it could be anybody.
    Anybody,
    /// The allocations of these instances of services.
    Only(BTreeSet<AllocId>),
}

/// What all files of this node name, by who reads them. Clones are the same.
#[derive(Debug, Clone)]
pub struct Mentions(watch::Sender<BTreeMap<u64, Named>>);

impl Default for Mentions {
    fn default() -> Self {
        Self(watch::channel(BTreeMap::new()).0)
    }
}

impl Mentions {
    /// Completes when no task of this node is sent to `alloc` by its files.
    pub(crate) async fn forgotten(&self, alloc: &AllocId) {
        let names = |named: &Named| match named {
            Named::Anybody => true,
            Named::Only(allocs) => allocs.contains(alloc),
        };
        let mut all = self.0.subscribe();
        // The sender is `self`.
        let _gone = all.wait_for(|all| !all.values().any(names)).await.is_err();
    }

    /// A task with files.
    pub(super) fn reader(&self) -> Reader {
        Reader { mentions: self.clone(), key: ids::random_u64() }
    }
}

/// A task whose files may name allocations, for as long as this lives.
#[derive(Debug)]
pub(super) struct Reader {
    mentions: Mentions,
    key: u64,
}

impl Reader {
    /// Its files name these, and it has been told so.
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
