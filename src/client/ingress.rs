//! The client's interface to the built-in ingress. The agent implements it.

use std::fmt::Debug;

use futures::future::BoxFuture;
use stead_model::Allocation;

/// Waits that keep allocations and the ingress from disturbing each other. Each has a time limit,
/// and ends at once for an allocation that has no connection with the ingress.
pub trait IngressHooks: Debug + Send + Sync {
    /// Waits until the node's proxy holds none of the ports of a new allocation.
    fn release_ports<'a>(&'a self, alloc: &'a Allocation) -> BoxFuture<'a, ()>;

    /// Waits until the proxies have dropped a deregistered allocation, and its requests have
    /// finished.
    fn drain<'a>(&'a self, alloc: &'a Allocation) -> BoxFuture<'a, ()>;
}
