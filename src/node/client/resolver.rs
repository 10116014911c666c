//! Connects the node's DNS server to its data. Service names are resolved through the servers, and
//! other names are forwarded to the host's resolvers.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use stead_model::consul::Request;
use stead_model::{AllocId, Allocation, ServiceKey, ServiceRegistration};
use stead_network::interim_dns::Bridge;
use stead_network::types::Protocol;
use stead_network::{dns, etc_files, port_owner};
use stead_sys::sort::CollectMap as _;
use stead_sys::tasks::{CancellationToken, TaskSet};

use super::affiliation::Affiliation;
use super::alloc::host_resolv_conf::Rank;
use super::config::ClientConfig;
use super::consul::Consul;
use super::consul::dns_cache::CatalogSnapshot;
use super::host_dns::HostDns;
use super::identity::Identity;
use super::interim_dns::{Services, Snapshot};
use super::query_cache::{QueryCache, Servers};
use super::upstream::{Upstream, WatchQuery, WatchResult};
use crate::discovery::dns::alias::{self, Alias};
use crate::discovery::dns::peer::Peer;
use crate::discovery::dns::{
    CatalogMiss, CatalogResult, Domain, Instance, Listener, ServiceLookup, private_port,
};
use crate::sleep::Lookups;

/// Namespace for queries that do not come from a task.
const DEFAULT_NAMESPACE: &str = "default";

/// Time that a stopping agent waits for each of the two rounds of queries for a snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_millis(500);
const LISTENER_CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of services per namespace whose instances a snapshot has.
const MAX_SNAPSHOT_SERVICES: usize = 500;

/// The node's DNS server. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub(crate) struct Resolver {
    domain: Domain,
    port: u16,
    /// Port of the listener for Consul's names only, if it is enabled.
    consul_port: Option<u16>,
    inner: Arc<Backend>,
    tasks: TaskSet,
}

#[derive(Debug)]
struct Backend {
    cache: QueryCache<Servers>,
    consul: QueryCache<Consul>,
    affiliation: Arc<Affiliation>,
    /// See [`Self::inherited`]. Never held across an await.
    inherited: Mutex<Option<Arc<Snapshot>>>,
    host: HostDns,
    /// Namespace of each allocation address, overwritten when an address is reused. Never held
    /// across an await.
    namespaces: Mutex<HashMap<IpAddr, String>>,
    /// The same for its ID.
    callers: Mutex<HashMap<IpAddr, AllocId>>,
    lookups: Lookups,
    /// Never held across an await.
    aliases: Mutex<Vec<Alias>>,
    /// Never held across an await.
    members: Mutex<Arc<Vec<Peer>>>,
    /// Listeners inside namespaces, by allocation ID. Never held across an await.
    listeners: Mutex<HashMap<String, TaskSet>>,
}

impl Resolver {
    /// Starts the DNS server if it is configured. If the port is in use, logs a warning and returns
    /// `None`. Tasks then use the host's resolvers.
    pub(crate) async fn start(
        client: &ClientConfig,
        affiliation: &Arc<Affiliation>,
        identity: &Identity,
        consul: &Consul,
    ) -> Option<Self> {
        let config = client.dns.as_ref()?;
        let listener = match Listener::bind(config.port).await {
            Ok(listener) => listener,
            Err(error) => {
                let port = config.port;
                let holder = port_owner::find(Protocol::Udp, Ipv4Addr::LOCALHOST.into(), port);
                tracing::warn!(
                    %error, %holder,
                    "dns: failed to bind 127.0.0.1:{port}, service DNS is disabled; hint: \
                     choose another port with `client {{ dns {{ port = … }} }}`"
                );
                return None;
            }
        };
        // Uses its own stop token: DNS must keep working until task queries are redirected, which
        // happens last in a shutdown.
        let tasks = TaskSet::new("dns", &CancellationToken::new());
        let upstream = Arc::clone(affiliation) as Arc<dyn Upstream>;
        let servers = Servers { upstream, node: identity.id.clone() };
        let inner = Arc::new(Backend {
            cache: QueryCache::new(servers, tasks.clone()),
            consul: QueryCache::new(consul.clone(), tasks.clone()),
            affiliation: Arc::clone(affiliation),
            inherited: Mutex::new(Snapshot::load(&client.state_dir).map(Arc::new)),
            host: HostDns::new(identity.seed()),
            namespaces: Mutex::default(),
            callers: Mutex::default(),
            lookups: Lookups::default(),
            aliases: Mutex::default(),
            members: Mutex::default(),
            listeners: Mutex::default(),
        });
        let (domain, port) = (config.domain.clone(), listener.port());
        listener.serve(domain.clone(), Arc::clone(&inner) as Arc<dyn ServiceLookup>, &tasks);
        let consul_port = client.consul.builtin_dns;
        if let Some(port) = consul_port {
            private_port::serve(port, Arc::clone(&inner) as Arc<dyn ServiceLookup>, &tasks);
        }
        Some(Self { domain, port, consul_port, inner, tasks })
    }

    /// Serves the tasks of `alloc` that use the host's network. Returns their resolver's address,
    /// or `None` if their queries cannot be redirected.
    pub(crate) async fn serve_host(&self, alloc: &AllocId, rank: Rank) -> Option<Ipv4Addr> {
        let (host, lookup) = (&self.inner.host, Arc::clone(&self.inner) as Arc<dyn ServiceLookup>);
        host.start(self.port, lookup, &self.tasks).await.then(|| {
            host.add(alloc, rank);
            host.nameserver
        })
    }

    /// Undoes [`Self::serve_host`].
    pub(crate) fn release_host(&self, alloc: &AllocId) {
        self.inner.host.remove(alloc);
    }

    pub(crate) fn lookups(&self) -> Lookups {
        self.inner.lookups.clone()
    }

    /// Returns the loopback port.
    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    /// Records the namespace of queries from `address`. Returns the allocation's search domains.
    pub(crate) fn register_alloc(
        &self,
        alloc: &Allocation,
        address: Option<Ipv4Addr>,
    ) -> [String; 2] {
        if let Some(address) = address {
            let mut inner = self.inner.namespaces.lock().unwrap_or_else(PoisonError::into_inner);
            inner.insert(address.into(), alloc.namespace.clone());
            let mut callers = self.inner.callers.lock().unwrap_or_else(PoisonError::into_inner);
            callers.insert(address.into(), alloc.id.clone());
        }
        self.domain.searches(&alloc.namespace)
    }

    /// Serves the queries of one allocation at `listener`, until the returned tasks are stopped.
    pub(crate) fn serve_alloc(&self, alloc: &Allocation, listener: Listener) -> TaskSet {
        let tasks = TaskSet::new("allocation dns", &self.tasks.stop_token());
        let (backend, namespace) = (Arc::clone(&self.inner), alloc.namespace.clone());
        let lookup = AllocLookup { backend, namespace, alloc: alloc.id.clone() };
        listener.serve(self.domain.clone(), Arc::new(lookup), &tasks);
        tasks
    }

    /// Replaces the aliases of `alloc` with these names and addresses.
    pub(crate) fn set_aliases(
        &self,
        alloc: &Allocation,
        names: impl Iterator<Item = (String, Ipv4Addr)>,
    ) {
        let mut aliases = self.inner.aliases.lock().unwrap_or_else(PoisonError::into_inner);
        aliases.retain(|alias| alias.alloc_id != alloc.id.as_str());
        aliases.extend(names.map(|(name, address)| {
            let (alloc_id, namespace) = (alloc.id.to_string(), alloc.namespace.clone());
            Alias { alloc_id, namespace, name, address }
        }));
    }

    /// Replaces or removes the membership of an allocation in the networks of projects.
    pub(crate) fn set_member(&self, alloc_id: &str, member: Option<Peer>) {
        let mut members = self.inner.members.lock().unwrap_or_else(PoisonError::into_inner);
        let members = Arc::make_mut(&mut members);
        members.retain(|peer| peer.member.alloc_id != alloc_id);
        members.extend(member);
    }

    /// Starts the listener inside a member's namespace, if it needs one.
    pub(crate) async fn serve_peer(&self, alloc_id: &str) -> std::io::Result<()> {
        let is_wanted = |peer: &&Peer| peer.member.alloc_id == alloc_id && peer.upstream.is_some();
        let Some(peer) = self.inner.peers().iter().find(is_wanted).cloned() else { return Ok(()) };
        let tasks = TaskSet::new("container dns", &self.tasks.stop_token());
        let lookup = Arc::clone(&self.inner) as Arc<dyn ServiceLookup>;
        Listener::serve_peer(&peer, self.domain.clone(), lookup, &tasks).await?;
        self.release_peer(alloc_id).await;
        let mut listeners = self.inner.listeners.lock().unwrap_or_else(PoisonError::into_inner);
        listeners.insert(alloc_id.to_owned(), tasks);
        Ok(())
    }

    /// Undoes [`Self::serve_peer`]. The sockets would keep the namespace alive.
    pub(crate) async fn release_peer(&self, alloc_id: &str) {
        let tasks =
            self.inner.listeners.lock().unwrap_or_else(PoisonError::into_inner).remove(alloc_id);
        if let Some(tasks) = tasks {
            tasks.shutdown(LISTENER_CLOSE_TIMEOUT).await;
        }
    }

    /// Returns the services of the namespaces that tasks run in or have queried, and Consul's
    /// catalog. `bridge` is `None` if no task uses it. Returns `None` if no name would be missed.
    pub(crate) async fn snapshot(&self, bridge: Option<Bridge>) -> Option<Snapshot> {
        let known = self.inner.namespaces.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let namespaces: BTreeMap<IpAddr, String> = known.into_iter().collect_map();
        let bridge = bridge.filter(|_| !namespaces.is_empty());
        let queried = self.inner.cache.queries().into_iter().filter_map(|query| match query {
            WatchQuery::Services { namespace } => Some(namespace),
            _ => None,
        });
        let wanted: BTreeSet<String> = namespaces.values().cloned().chain(queried).collect();
        let wanted = wanted.into_iter().filter(|_| bridge.is_some());
        let services = join_all(wanted.map(|one| self.inner.services(one))).await;
        let services: BTreeMap<_, _> = services.into_iter().flatten().collect_map();
        let (domain, port) = (self.domain.as_str().to_owned(), self.port);
        let has_services = services.values().any(|services| !services.is_empty());
        let aliases = self.inner.aliases.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let (host, uses_consul) = (&self.inner.host, !self.inner.consul.queries().is_empty());
        let members = self.inner.peers();
        let has_names = has_services || !aliases.is_empty() || !members.is_empty();
        let bridge = bridge.filter(|_| has_names || uses_consul);
        let serves_host = host.is_used(Rank::Only) || (uses_consul && host.is_used(Rank::First));
        let consul_port = self.consul_port.filter(|_| uses_consul);
        if bridge.is_none() && !serves_host && consul_port.is_none() {
            return None;
        }
        Some(Snapshot {
            domain,
            port,
            bridge,
            host_nameserver: serves_host.then_some(host.nameserver),
            consul_port,
            namespaces,
            services,
            aliases,
            members,
            consul: match self.inner.inherited() {
                Some(inherited) => inherited.consul.clone(),
                None => CatalogSnapshot::take(&self.inner.consul).await,
            },
        })
    }

    pub(crate) async fn shutdown(&self, grace: Duration) {
        self.inner.host.remove_redirect();
        if !self.tasks.shutdown(grace).await {
            tracing::warn!("dns: timed out waiting for queries to finish");
        }
    }
}

impl Backend {
    /// Returns the names that the previous agent left, until the node follows its servers.
    fn inherited(&self) -> Option<Arc<Snapshot>> {
        let mut inherited = self.inherited.lock().unwrap_or_else(PoisonError::into_inner);
        inherited.take_if(|_| self.affiliation.is_following());
        inherited.clone()
    }

    /// Returns the instances of a service, and wakes them for the listener and the client in
    /// `query`. Checks the service list first, so that nonexistent names cause no server load.
    async fn find(
        &self,
        service: String,
        namespace: String,
        query: Option<(&dyn ServiceLookup, IpAddr)>,
    ) -> Option<Vec<Instance>> {
        if let Some(inherited) = self.inherited() {
            return inherited.instances(service, namespace).await;
        }
        let all = WatchQuery::Services { namespace: namespace.clone() };
        let all = self.cache.get(all).await?;
        let WatchResult::Services(all) = &*all else { return None };
        let Some(name) = all.keys().find(|name| name.eq_ignore_ascii_case(&service)) else {
            return Some(Vec::new());
        };
        let one = WatchQuery::Service(ServiceKey::new(namespace, name.as_str()));
        let one = self.cache.get(one).await?;
        let WatchResult::Service(instances) = &*one else { return None };
        if let Some((lookup, client)) = query {
            let allocs = instances.iter().map(|it| it.alloc_id.clone()).collect();
            lookup.wake(client, allocs).await;
        }
        let to_instance =
            |one: &ServiceRegistration| Instance { address: one.address.clone(), port: one.port };
        Some(instances.iter().map(to_instance).collect())
    }

    /// Returns `namespace` with its services, or `None` if the servers do not respond in time.
    async fn services(&self, namespace: String) -> Option<(String, Services)> {
        if let Some(inherited) = self.inherited() {
            return inherited.services.get(&namespace).map(|all| (namespace, all.clone()));
        }
        let all = self.cache.get(WatchQuery::Services { namespace: namespace.clone() });
        let all = tokio::time::timeout(SNAPSHOT_TIMEOUT, all).await.ok()??;
        let WatchResult::Services(all) = &*all else { return None };
        let mut fetches = Vec::new();
        for name in all.keys().take(MAX_SNAPSHOT_SERVICES) {
            let found = self.instances(name.clone(), namespace.clone());
            fetches.push(async move {
                let found = tokio::time::timeout(SNAPSHOT_TIMEOUT, found).await.ok()??;
                Some(found.into_iter().map(|one| (one.address, one.port)).collect::<Vec<_>>())
            });
        }
        let found = join_all(fetches).await;
        let found = found.into_iter().chain(std::iter::repeat(None));
        let services = all.keys().cloned().zip(found).collect();
        Some((namespace, services))
    }
}

impl ServiceLookup for Backend {
    fn namespace(&self, client: IpAddr) -> String {
        let inner = self.namespaces.lock().unwrap_or_else(PoisonError::into_inner);
        inner.get(&client).map_or(DEFAULT_NAMESPACE, String::as_str).to_owned()
    }

    fn consul(&self, request: Request) -> BoxFuture<'_, CatalogResult> {
        Box::pin(async move {
            if let Some(inherited) = self.inherited().filter(|_| !self.consul.source().is_remote())
            {
                return inherited.consul.get(&request);
            }
            self.consul.get(request).await.unwrap_or(Err(CatalogMiss::Unavailable))
        })
    }

    fn peers(&self) -> Arc<Vec<Peer>> {
        Arc::clone(&self.members.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn aliases(&self, client: IpAddr) -> Vec<Alias> {
        let namespaces = self.namespaces.lock().unwrap_or_else(PoisonError::into_inner);
        let aliases = self.aliases.lock().unwrap_or_else(PoisonError::into_inner);
        alias::visible(&aliases, namespaces.get(&client))
    }

    fn instances(
        &self,
        service: String,
        namespace: String,
    ) -> BoxFuture<'_, Option<Vec<Instance>>> {
        Box::pin(self.find(service, namespace, None))
    }

    fn instances_for(
        &self,
        client: IpAddr,
        service: String,
        namespace: String,
    ) -> BoxFuture<'_, Option<Vec<Instance>>> {
        Box::pin(self.find(service, namespace, Some((self, client))))
    }

    fn wake(&self, client: IpAddr, allocs: Vec<AllocId>) -> BoxFuture<'_, ()> {
        let callers = self.callers.lock().unwrap_or_else(PoisonError::into_inner);
        Box::pin(self.lookups.clone().wake(callers.get(&client).cloned(), allocs))
    }

    fn resolvers(&self) -> Vec<SocketAddr> {
        host_resolvers(Ipv4Addr::LOCALHOST.into())
    }

    fn resolvers_for(&self, client: IpAddr) -> Vec<SocketAddr> {
        host_resolvers(client)
    }
}

/// The data of a listener that only one allocation reaches. Its address need not be unique.
#[derive(Debug)]
struct AllocLookup {
    backend: Arc<Backend>,
    namespace: String,
    alloc: AllocId,
}

impl ServiceLookup for AllocLookup {
    fn namespace(&self, _client: IpAddr) -> String {
        self.namespace.clone()
    }

    fn instances(
        &self,
        service: String,
        namespace: String,
    ) -> BoxFuture<'_, Option<Vec<Instance>>> {
        self.backend.instances(service, namespace)
    }

    fn instances_for(
        &self,
        client: IpAddr,
        service: String,
        namespace: String,
    ) -> BoxFuture<'_, Option<Vec<Instance>>> {
        Box::pin(self.backend.find(service, namespace, Some((self, client))))
    }

    fn wake(&self, _client: IpAddr, allocs: Vec<AllocId>) -> BoxFuture<'_, ()> {
        Box::pin(self.backend.lookups.clone().wake(Some(self.alloc.clone()), allocs))
    }

    fn consul(&self, request: Request) -> BoxFuture<'_, CatalogResult> {
        self.backend.consul(request)
    }

    fn resolvers(&self) -> Vec<SocketAddr> {
        host_resolvers(Ipv4Addr::UNSPECIFIED.into())
    }
}

/// Returns the upstream resolvers for a query from `client`. Rereads `resolv.conf` each time, which
/// takes microseconds and is never stale.
pub(crate) fn host_resolvers(client: IpAddr) -> Vec<SocketAddr> {
    let host =
        etc_files::HOST_RESOLV_CONFS.map(|path| std::fs::read_to_string(path).unwrap_or_default());
    let host = host.each_ref().map(String::as_str);
    // A query from the host may come from systemd-resolved itself, and must not return there.
    let servers = if client.is_loopback() {
        etc_files::nameservers(&host)
    } else {
        etc_files::nameservers_for_tasks(&host)
    };
    servers.into_iter().filter_map(parse_nameserver).collect()
}

/// Parses a nameserver address, which may have a zone: `fe80::1%eth0`.
fn parse_nameserver(text: &str) -> Option<SocketAddr> {
    let (address, link) = text.split_once('%').unwrap_or((text, ""));
    Some(match address.parse().ok()? {
        IpAddr::V4(v4) => SocketAddr::from((v4, dns::PORT)),
        IpAddr::V6(v6) => {
            let link = nix::net::if_::if_nametoindex(link).unwrap_or(0);
            SocketAddrV6::new(v6, dns::PORT, 0, link).into()
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nameserver_address_may_have_a_zone() {
        let read = |text| parse_nameserver(text).map(|found| found.to_string());
        assert_eq!(read("192.168.1.1").as_deref(), Some("192.168.1.1:53"));
        assert_eq!(read("fe80::1%lo").as_deref(), Some("[fe80::1%1]:53"));
        assert_eq!(read("router"), None);
    }
}
