//! Closes the dynamic ports behind restricted routes to hosts outside the cluster, and the ports
//! that a project has only for its routes.
//!
//! The node decides from an allocation's tags and the last feed before it sets up the network, so
//! a start or a reboot has no open interval and needs no leader. Each table then updates the ports
//! and the addresses of the nodes. `open_ports` reports the remaining paths.

pub(super) mod open_ports;
pub(super) mod private_routes;
mod restricted;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use stead_client::ClientEndpoint;
use stead_model::{Allocation, Index, Node};
use stead_network::NetworkError;
use stead_network::protection::ProtectionChange;
use stead_routes::extensions::{ExtendedSettings, ExtendedTable};
use stead_routes::routes::Source;
use stead_sys::sort::CollectMap as _;

use self::restricted::{dynamic_ports, of_own_tags, once_healthy, sources};
pub(super) use self::restricted::{is_candidate, is_published, restricted, route_ports};
use super::Ingress;
use super::feed::{Feed, node_addresses};
use super::node::controller::stored_feed;

#[derive(Debug, Default)]
pub(super) struct Protection {
    is_default: bool,
    /// Whether the agent has a server, and so knows the other nodes without a feed.
    has_state: bool,
    /// Never held across an await.
    cache: Mutex<Cache>,
}

#[derive(Debug, Default)]
struct Cache {
    nodes: BTreeSet<IpAddr>,
    /// The settings that `own` was computed with.
    settings: Option<Arc<ExtendedSettings>>,
    /// By allocation ID and the modify index of its job.
    own: BTreeMap<(String, Index), Own>,
    /// The sources of the last feed. `None` unless ports are protected and Traefik's tags count.
    sources: Option<Arc<[Source]>>,
}

/// The services of an allocation, and the ports that their tags restrict.
#[derive(Debug)]
struct Own {
    sources: Vec<Source>,
    ports: BTreeSet<u16>,
}

impl Own {
    fn of(settings: &ExtendedSettings, alloc: &Allocation, node: &Node) -> Self {
        let sources = sources(settings, alloc, node);
        let mut ports = of_own_tags(settings, &sources);
        ports.extend(route_ports(alloc));
        Self { sources, ports }
    }
}

/// A part of a node's report.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Status {
    is_enabled: bool,
    /// The ports in the installed filter.
    ports: BTreeSet<u16>,
}

impl Protection {
    fn is_enabled(&self, settings: &ExtendedSettings) -> bool {
        (settings.enabled || self.has_state)
            && settings.extensions.protect_ports.unwrap_or(self.is_default)
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the protected ports of each allocation of `client`.
    fn ports(
        &self,
        client: &ClientEndpoint,
        settings: &Arc<ExtendedSettings>,
        table: &ExtendedTable,
    ) -> BTreeMap<String, BTreeSet<u16>> {
        let (node, allocs, mut cache) = (client.node(), client.assigned_allocs(), self.cache());
        let mut known = std::mem::take(&mut cache.own);
        if !cache
            .settings
            .replace(Arc::clone(settings))
            .is_some_and(|it| Arc::ptr_eq(&it, settings))
        {
            known.clear();
        }
        let mut found: BTreeMap<&str, BTreeSet<u16>> = BTreeMap::new();
        for alloc in allocs.iter().filter(|it| self.is_enabled(settings) && is_candidate(it)) {
            let key =
                (alloc.id.to_string(), alloc.job.as_ref().map_or(0, |it| it.job_modify_index));
            let mut own = known.remove(&key).unwrap_or_else(|| Own::of(settings, alloc, &node));
            if alloc.is_client_terminal() {
                own.sources.clear();
            }
            found.insert(alloc.id.as_str(), own.ports.clone());
            cache.own.insert(key, own);
        }
        let own = cache.own.values().flat_map(|it| &it.sources);
        let waiting = once_healthy(settings, cache.sources.as_deref().unwrap_or_default(), own);
        let routes = restricted(settings, &table.http, &table.tcp, &table.extensions);
        for backend in routes.values().flat_map(|route| route.backends).chain(&waiting) {
            if let Some(ports) = found.get_mut(backend.alloc.as_str()) {
                ports.insert(backend.address.port());
            }
        }
        let of_alloc = |alloc: &Arc<Allocation>| {
            let ports = found.get(alloc.id.as_str()).map(|ports| dynamic_ports(alloc, ports));
            (alloc.id.to_string(), ports.unwrap_or_default())
        };
        allocs.iter().map(of_alloc).collect_map()
    }
}

impl Ingress {
    /// Sets the default of `protect_ports`.
    #[must_use]
    pub fn protecting_ports(mut self, is_default: bool) -> Self {
        self.protection.is_default = is_default;
        self.protection.has_state = self.server.is_some();
        self
    }

    /// Protects an allocation whose network is about to be set up.
    pub(super) async fn protect_new(&self, alloc: &Allocation) {
        let settings = self.settings();
        let Some(client) = self.node.as_ref().filter(|_| self.protection.is_enabled(&settings))
        else {
            return;
        };
        let mut known = self.protection.cache().sources.clone();
        if known.is_none() && settings.traefik.is_some() {
            known = Box::pin(stored_feed(self, client)).await.map(|it| it.sources.into());
        }
        let Own { sources, mut ports } = Own::of(&settings, alloc, &client.node());
        let all = once_healthy(&settings, known.as_deref().unwrap_or_default(), sources.iter());
        ports.extend(
            all.iter().filter(|it| it.alloc == alloc.id.as_str()).map(|it| it.address.port()),
        );
        let ports = dynamic_ports(alloc, &ports);
        if !ports.is_empty() {
            let local = self.server.as_ref().filter(|_| !settings.enabled);
            let cached = || self.protection.cache().nodes.clone();
            let nodes = local.map_or_else(cached, |it| node_addresses(&it.state()));
            log_failure(client.protect_ports(alloc, ports, nodes).await);
        }
    }

    /// Updates the protection of all allocations for the node's next `table`.
    pub(super) async fn protect_all(&self, feed: &Feed, table: &ExtendedTable) {
        let Some(client) = &self.node else { return };
        // A leader of version 0.2.0 lists no nodes, which would lock their proxies out.
        let local = self
            .server
            .as_ref()
            .filter(|_| feed.nodes.is_empty() && (!feed.is_empty() || !self.settings().enabled));
        let nodes = local.map_or_else(|| feed.nodes.clone(), |it| node_addresses(&it.state()));
        self.protection.cache().nodes.clone_from(&nodes);
        let settings = self.settings();
        let is_needed = self.protection.is_enabled(&settings) && settings.traefik.is_some();
        self.protection.cache().sources = is_needed.then(|| feed.sources.as_slice().into());
        let mut change = ProtectionChange::default();
        change.replaced = self.protection.ports(client, &settings, table);
        change.nodes = nodes;
        log_failure(client.change_protection(change).await);
    }

    pub(super) async fn protection_status(&self) -> Status {
        let Some(client) = &self.node else { return Status::default() };
        let ports = client.change_protection(ProtectionChange::default()).await.unwrap_or_default();
        Status { is_enabled: self.protection.is_enabled(&self.settings()), ports }
    }
}

fn log_failure<T>(result: Result<T, NetworkError>) {
    if let Err(error) = result {
        let error = stead_sys::error::chain(&error);
        tracing::warn!(%error, "ingress: failed to protect the ports of restricted routes");
    }
}
