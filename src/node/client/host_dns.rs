//! The DNS listener of the tasks in the host's network. It starts with the first such task, answers
//! Consul's names, and forwards all others to the host's resolvers.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use stead_model::AllocId;
use stead_network::host_dns::{self, Redirect, Server};
use stead_sys::tasks::TaskSet;
use tokio::sync::OnceCell;

use crate::alloc::host_resolv_conf::Rank;
use crate::discovery::dns::{Domain, Listener, Scope, ServiceLookup};

/// The listener and its users.
#[derive(Debug)]
pub(crate) struct HostDns {
    pub(crate) nameserver: Ipv4Addr,
    /// Whether the listener could be started.
    is_serving: OnceCell<bool>,
    /// Never held across an await.
    redirect: Mutex<Option<Redirect>>,
    /// Never held across an await.
    allocs: Mutex<BTreeMap<AllocId, Rank>>,
}

impl HostDns {
    pub(crate) fn new(seed: u64) -> Self {
        let nameserver = host_dns::nameserver(seed);
        let (redirect, allocs) = (Mutex::default(), Mutex::default());
        Self { nameserver, is_serving: OnceCell::new(), redirect, allocs }
    }

    fn allocs(&self) -> MutexGuard<'_, BTreeMap<AllocId, Rank>> {
        self.allocs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the listener unless it runs. Returns whether it does.
    pub(crate) async fn start(
        &self,
        port: u16,
        lookup: Arc<dyn ServiceLookup>,
        tasks: &TaskSet,
    ) -> bool {
        let start = || async {
            let started = async {
                let address = Server::Agent.address(self.nameserver, port);
                let listener = Listener::bind_at(address.into()).await?;
                serve(Server::Agent, self.nameserver, listener, lookup, tasks).await
            };
            let warn = |error: &io::Error| {
                tracing::warn!(%error, "dns: failed to redirect the queries of tasks in the host's network; they do not resolve Consul's names");
            };
            let Ok(redirect) = started.await.inspect_err(warn) else { return false };
            *self.redirect.lock().unwrap_or_else(PoisonError::into_inner) = Some(redirect);
            true
        };
        *self.is_serving.get_or_init(start).await
    }

    /// Stops sending queries to the listener.
    pub(crate) fn remove_redirect(&self) {
        *self.redirect.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    pub(crate) fn add(&self, alloc: &AllocId, rank: Rank) {
        self.allocs().insert(alloc.clone(), rank);
    }

    pub(crate) fn remove(&self, alloc: &AllocId) {
        self.allocs().remove(alloc);
    }

    /// Returns whether an allocation has the listener with this rank.
    pub(crate) fn is_used(&self, rank: Rank) -> bool {
        self.allocs().values().any(|own| *own == rank)
    }
}

/// Serves the queries to `nameserver` at `listener` until `tasks` is stopped.
///
/// Drop the redirect first. A closed port makes a task query its next resolver, which returns
/// NXDOMAIN for Consul's names.
pub(crate) async fn serve(
    server: Server,
    nameserver: Ipv4Addr,
    listener: Listener,
    lookup: Arc<dyn ServiceLookup>,
    tasks: &TaskSet,
) -> io::Result<Redirect> {
    let port = listener.port();
    listener.serve_in(Scope::ConsulAndForward, Domain::consul(), lookup, tasks);
    server.redirect(nameserver, port).await
}
