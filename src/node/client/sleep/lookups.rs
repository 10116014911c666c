//! Reports the allocations that DNS queries and templates resolve to the ingress, which wakes them.

use std::fmt::Debug;
use std::sync::{Arc, OnceLock, Weak};

use futures::future::{BoxFuture, join_all};
use stead_model::{AllocId, JobKey};

use crate::ClientEndpoint;

/// Wakes an allocation on any node.
#[doc(hidden)]
pub trait Waker: Debug + Send + Sync {
    /// Returns once `caller`, which is on this node, may be given the address of `target`.
    fn looked_up<'a>(
        &'a self,
        caller: Option<&'a AllocId>,
        target: &'a AllocId,
    ) -> BoxFuture<'a, ()>;
}

/// Cheap to clone; clones share state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Lookups(Arc<OnceLock<Weak<dyn Waker>>>);

impl Lookups {
    /// Wakes those of `targets` that sleep, and waits for them for a few seconds at most.
    pub(crate) async fn wake(self, caller: Option<AllocId>, targets: Vec<AllocId>) {
        let Some(waker) = self.0.get().and_then(Weak::upgrade) else { return };
        let wakes: Vec<_> = targets.iter().map(|it| waker.looked_up(caller.as_ref(), it)).collect();
        join_all(wakes).await;
    }
}

impl ClientEndpoint {
    /// Reports all later lookups to `waker`.
    #[doc(hidden)]
    pub fn report_lookups(&self, waker: Weak<dyn Waker>) {
        self.client.lookups.0.get_or_init(|| waker);
    }

    /// Returns the jobs whose running tasks on this node have the address of `alloc` from a template.
    #[doc(hidden)]
    pub fn readers_of(&self, alloc: &AllocId) -> Vec<JobKey> {
        self.client.mentions.readers_of(alloc)
    }
}
