//! The services of the allocations that are meant to run, whatever their health and the state of
//! their tasks. They change only when the scheduler acts, or a new instance gets its verdict.
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use stead_model::consul::ServiceEntry;
use stead_model::task_network::TaskNetwork;
use stead_model::{
    AllocId, Allocation, CheckStatus, ClientStatus, Node, Registration, Service,
    ServiceRegistration,
};

use crate::alloc::registration::{RegistrationContext, resolve_with_details};
use crate::alloc::{handover, network};

/// A selection of services.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PlacedQuery {
    /// A namespace of the native catalog, or `None` for Consul's catalog.
    pub namespace: Option<String>,
    /// `None` selects all names.
    pub name: Option<String>,
    /// The allocation with the template. Version 0.4.0 sends none.
    #[serde(default)]
    pub reader: Option<AllocId>,
}

/// The result of a [`PlacedQuery`]. Lists are sorted by ID.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PlacedServices {
    /// The instances in the native catalog.
    pub native: Vec<ServiceRegistration>,
    /// The instances in Consul's catalog, without checks.
    pub consul: Vec<ServiceEntry>,
    /// The allocations among them that have registered a selected service.
    pub registered: BTreeSet<AllocId>,
}

impl PlacedQuery {
    /// Whether a service of this name is selected. Consul ignores case.
    pub fn selects(&self, name: &str) -> bool {
        let is_consul = self.namespace.is_none();
        self.name
            .as_ref()
            .is_none_or(|own| own == name || (is_consul && own.eq_ignore_ascii_case(name)))
    }

    /// Returns the `service` blocks of `alloc` that may be selected.
    fn candidates<'a>(&'a self, alloc: &'a Allocation) -> impl Iterator<Item = &'a Service> {
        let all = alloc.group().into_iter().flat_map(stead_model::TaskGroup::all_services);
        all.filter(|it| {
            self.namespace.as_ref().map_or(it.provider != "nomad", |own| *own == alloc.namespace)
                && (it.name.contains("${") || self.selects(&it.name))
        })
    }

    /// Whether `alloc` fills a place of its job, and may have a selected service. A successor does so
    /// once its predecessor is stopped. The caller decides about allocations that have ended.
    pub fn concerns(&self, alloc: &Allocation) -> bool {
        let is_replaced =
            alloc.client_status == ClientStatus::Unknown && !alloc.next_allocation.is_empty();
        !alloc.is_server_terminal()
            && !is_replaced
            && (alloc.standby_for().is_none() || handover::is_canary(alloc))
            && self.candidates(alloc).next().is_some()
    }

    /// Whether the address of a selected service is known only once `alloc` has its network.
    pub fn awaits_network(&self, alloc: &Allocation) -> bool {
        let is_inside =
            |it: &Service| matches!(it.address_mode.as_str(), "alloc" | "alloc_ipv6" | "driver");
        alloc.client_status == ClientStatus::Pending
            && alloc.network_status.is_none()
            && self.candidates(alloc).any(is_inside)
            && alloc.group().is_some_and(|group| {
                group.tasks.iter().any(|task| group.task_network(task) == TaskNetwork::Group)
            })
    }

    /// Returns `alloc` with the selected services that it has while all its tasks are healthy.
    pub fn resolve(&self, alloc: &Arc<Allocation>, node: &Node) -> Allocation {
        let alloc = network::with_node_addresses(Arc::clone(alloc), node);
        let region = alloc.job.as_ref().map_or("", |job| &job.region);
        let inside = alloc.network_status.as_ref();
        let context = RegistrationContext { alloc: &alloc, node, region, inside };
        let mut service_details = BTreeMap::new();
        let (mut resolved, _) = resolve_with_details(context, &mut service_details);
        handover::redirect(&mut resolved, context);
        let is_listed = |service: &Registration| {
            let hook = alloc.group().and_then(|it| it.task(&service.task)?.lifecycle.as_ref());
            let stored = alloc.services.iter().find(|it| it.id == service.id);
            // A task that runs only once has its services only meanwhile.
            stored.map_or_else(|| hook.is_none_or(|it| it.sidecar), |it| !it.withdrawn)
        };
        let all = resolved
            .into_iter()
            .map(|it| Registration { status: CheckStatus::Success, ..it.registration });
        let services = all.filter(|it| self.selects(&it.name) && is_listed(it)).collect();
        Allocation { services, service_details, ..Allocation::clone(&alloc) }
    }
}
