//! Closes the dynamic ports behind restricted routes to hosts outside the cluster.
//!
//! The node decides from an allocation's own tags before it sets up the network, so a start or a
//! reboot has no open interval and needs no leader. Each table then adds the routes that other
//! services define, and the addresses of the nodes. `open_ports` reports the remaining paths.

pub(super) mod open_ports;
mod restricted;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use stead_client::ClientEndpoint;
use stead_model::{Allocation, Index};
use stead_network::NetworkError;
use stead_network::protection::ProtectionChange;
use stead_routes::extensions::{ExtendedSettings, ExtendedTable};

use self::restricted::{dynamic_ports, of_own_tags};
pub(super) use self::restricted::{is_candidate, is_published, restricted};
use super::Ingress;
use super::catalog::Catalog;

#[derive(Debug, Default)]
pub(super) struct Protection {
    is_default: bool,
    /// Never held across an await.
    cache: Mutex<Cache>,
}

#[derive(Debug, Default)]
struct Cache {
    nodes: BTreeSet<IpAddr>,
    /// The settings that `own` was computed with.
    settings: Option<Arc<ExtendedSettings>>,
    /// The results of [`of_own_tags`], by allocation ID and the modify index of its job.
    own: BTreeMap<(String, Index), BTreeSet<u16>>,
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
        settings.enabled && settings.extensions.protect_ports.unwrap_or(self.is_default)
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
        let mut served: BTreeMap<&str, BTreeSet<u16>> = BTreeMap::new();
        let routes = restricted(settings, &table.http, &table.tcp, &table.extensions);
        for backend in routes.values().flat_map(|route| route.backends) {
            served.entry(&backend.alloc).or_default().insert(backend.address.port());
        }
        let (node, mut cache, mut found) = (client.node(), self.cache(), BTreeMap::new());
        let mut known = std::mem::take(&mut cache.own);
        if !cache
            .settings
            .replace(Arc::clone(settings))
            .is_some_and(|it| Arc::ptr_eq(&it, settings))
        {
            known.clear();
        }
        for alloc in client.assigned_allocs() {
            let mut ports = BTreeSet::new();
            if self.is_enabled(settings) && is_candidate(&alloc) {
                let key =
                    (alloc.id.to_string(), alloc.job.as_ref().map_or(0, |it| it.job_modify_index));
                ports = known.remove(&key).unwrap_or_else(|| of_own_tags(settings, &alloc, &node));
                cache.own.insert(key, ports.clone());
                ports.extend(served.remove(alloc.id.as_str()).unwrap_or_default());
            }
            found.insert(alloc.id.to_string(), dynamic_ports(&alloc, &ports));
        }
        found
    }
}

impl Ingress {
    /// Sets the default of `protect_ports`.
    #[must_use]
    pub fn protecting_ports(mut self, is_default: bool) -> Self {
        self.protection.is_default = is_default;
        self
    }

    /// Protects an allocation whose network is about to be set up.
    pub(super) async fn protect_new(&self, alloc: &Allocation) {
        let settings = self.settings();
        let Some(client) = self.node.as_ref().filter(|_| self.protection.is_enabled(&settings))
        else {
            return;
        };
        let ports = dynamic_ports(alloc, &of_own_tags(&settings, alloc, &client.node()));
        if !ports.is_empty() {
            let nodes = self.protection.cache().nodes.clone();
            log_failure(client.protect_ports(alloc, ports, nodes).await);
        }
    }

    /// Updates the protection of all allocations for the node's next `table`.
    pub(super) async fn protect_all(&self, catalog: &Catalog, table: &ExtendedTable) {
        let Some(client) = &self.node else { return };
        self.protection.cache().nodes.clone_from(&catalog.nodes);
        let mut change = ProtectionChange::default();
        change.replaced = self.protection.ports(client, &self.settings(), table);
        change.nodes.clone_from(&catalog.nodes);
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
