//! The client's interface to the built-in ingress. The agent implements it.

use std::fmt::Debug;

use futures::future::BoxFuture;
use stead_model::Allocation;

/// Waits that keep allocations and the ingress from disturbing each other. Each ends
/// at once for an allocation that has no connection with the ingress.
pub trait IngressHooks: Debug + Send + Sync {
    /// Waits until the node's proxy holds none of the ports of a new allocation.
    fn release_ports<'a>(&'a self, alloc: &'a Allocation) -> BoxFuture<'a, ()>;

    /// Closes the ports through which other hosts would bypass the allocation's routes. It precedes
    /// each setup of the network, also after a reboot, and needs no server.
    fn protect_ports<'a>(&'a self, _alloc: &'a Allocation) -> BoxFuture<'a, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Waits until the proxies have dropped a deregistered allocation, and its requests have
    /// finished.
    fn drain<'a>(&'a self, alloc: &'a Allocation) -> BoxFuture<'a, ()>;
}
