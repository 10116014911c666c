//! The client's calls to the ingress: before an allocation binds its ports, and before it stops.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use stead_client::ingress::IngressHooks;
use stead_model::Allocation;
use tokio::sync::watch;

use crate::feature::{Ingress, protection};

/// Maximum wait for the agent to create the ingress, which follows the client's start at once.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum wait for the proxy to release a port. The allocation then reports the port's owner.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// Connects a client to the ingress, which is created after it and holds it.
#[derive(Debug, Default)]
pub struct ClientLink(watch::Sender<Option<Weak<Ingress>>>);

impl ClientLink {
    pub fn connect(&self, ingress: &Arc<Ingress>) {
        self.0.send_replace(Some(Arc::downgrade(ingress)));
    }

    async fn ingress(&self) -> Option<Arc<Ingress>> {
        tokio::time::timeout(START_TIMEOUT, self.connected()).await.ok()?
    }

    async fn connected(&self) -> Option<Arc<Ingress>> {
        let mut receiver = self.0.subscribe();
        receiver.wait_for(Option::is_some).await.ok()?.as_ref()?.upgrade()
    }
}

impl IngressHooks for ClientLink {
    fn release_ports<'a>(&'a self, alloc: &'a Allocation) -> BoxFuture<'a, ()> {
        async move {
            let Some(ingress) = self.ingress().await else { return };
            let settings = ingress.settings();
            let is_entry_point = |port: u16| settings.ports().any(|it| it == port);
            let mut ports = alloc.allocated_resources.shared.ports.iter();
            if ports.any(|port| is_entry_point(port.value)) {
                // Every feed from that index on lists the allocation's ports.
                ingress.wait_until_applied(alloc.create_index, RELEASE_TIMEOUT).await;
            }
        }
        .boxed()
    }

    fn protect_ports<'a>(&'a self, alloc: &'a Allocation) -> BoxFuture<'a, ()> {
        async move {
            // A timeout would start the tasks with open ports.
            if protection::is_candidate(alloc)
                && let Some(ingress) = self.connected().await
            {
                ingress.protect_new(alloc).await;
            }
        }
        .boxed()
    }

    fn drain<'a>(&'a self, alloc: &'a Allocation) -> BoxFuture<'a, ()> {
        async move {
            if let Some(ingress) = self.ingress().await {
                ingress.drain_own(alloc).await;
            }
        }
        .boxed()
    }
}
