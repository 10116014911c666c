//! Converts nodes and the registrations of tasks to the form that they have in Consul when Nomad
//! registers them. Pure: no I/O, clock or randomness.

use std::net::IpAddr;

use stead_model::consul::{
    AgentService, CatalogNode, CheckDetails, HealthCheck, HealthStatus, ServiceAddress,
    ServiceDetails, ServiceEntry,
};
use stead_model::service::Weights;
use stead_model::{Allocation, CheckStatus, Node, NodeStatus, Registration};

/// Number of hexadecimal digits in the ID that Nomad gives a check.
const CHECK_ID_DIGITS: usize = 40;

/// Whether the allocation's services belong in Consul. A group has only one provider.
pub(super) fn uses_consul(alloc: &Allocation) -> bool {
    alloc.group().is_some_and(|group| group.all_services().any(|one| one.provider != "nomad"))
}

/// Returns a node with the addresses and metadata that a Consul agent would register.
pub(super) fn agent_node(name: &str, address: &str, datacenter: &str) -> CatalogNode {
    let tags = ["lan", "wan"].map(str::to_owned).into_iter().chain(family_tags(address));
    CatalogNode {
        node: name.to_owned(),
        address: address.to_owned(),
        datacenter: datacenter.to_owned(),
        tagged_addresses: tags.map(|tag| (tag, address.to_owned())).collect(),
        meta: [("consul-network-segment".to_owned(), String::new())].into(),
        create_index: 1,
        modify_index: 1,
        ..CatalogNode::default()
    }
}

/// Converts a node of the cluster. Its modify index is left out, because it moves with attributes
/// and events that the catalog does not show.
pub(super) fn node(node: &Node) -> CatalogNode {
    let address = node.attributes.get("unique.network.ip-address").map_or("", String::as_str);
    let mut converted = agent_node(&node.name, address, &node.datacenter);
    // Consul's rule for keys. It also leaves out the `connect.*` defaults.
    let is_valid = |key: &str| key.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    let meta = node.meta.iter().filter(|(key, _)| is_valid(key));
    converted.meta.extend(meta.map(|(key, value)| (key.clone(), value.clone())));
    let (id, create_index) = (node.id.to_string(), node.create_index);
    CatalogNode { id, create_index, modify_index: create_index, ..converted }
}

/// Returns the check by which Consul reports whether a node's agent is alive.
pub(super) fn serf_health(node: &CatalogNode, status: NodeStatus) -> HealthCheck {
    let (status, output) = match status {
        NodeStatus::Ready | NodeStatus::Initializing => {
            (HealthStatus::Passing, "Agent alive and reachable")
        }
        NodeStatus::Down | NodeStatus::Disconnected => {
            (HealthStatus::Critical, "Agent not live or unreachable")
        }
    };
    HealthCheck {
        node: node.node.clone(),
        check_id: "serfHealth".to_owned(),
        name: "Serf Health Status".to_owned(),
        status,
        output: output.to_owned(),
        create_index: node.create_index,
        modify_index: node.modify_index,
        ..HealthCheck::default()
    }
}

/// Returns an instance with Consul's defaults.
pub(super) fn agent_service(id: String, name: &str, at: &ServiceAddress) -> AgentService {
    AgentService {
        id,
        service: name.to_owned(),
        address: at.address.clone(),
        port: at.port,
        tagged_addresses: family_tags(&at.address).map(|tag| (tag, at.clone())).collect(),
        weights: Weights { passing: 1, warning: 1 },
        create_index: 1,
        modify_index: 1,
        ..AgentService::default()
    }
}

/// Converts a registration. A node of 0.1.0 reports no `details`.
pub(super) fn service(
    registration: &Registration,
    details: Option<&ServiceDetails>,
) -> AgentService {
    let Registration { id, name, tags, address, port, create_index, modify_index, .. } =
        registration;
    let at = ServiceAddress { address: address.clone(), port: *port };
    let mut service = AgentService {
        tags: tags.clone(),
        create_index: *create_index,
        modify_index: *modify_index,
        ..agent_service(id.clone(), name, &at)
    };
    if let Some(details) = details {
        service.meta.clone_from(&details.meta);
        service.enable_tag_override = details.enable_tag_override;
        if let Some(weights) = details.weights.as_ref().filter(|weights| weights.passing > 0) {
            service.weights = weights.clone();
        }
        for (tag, tagged) in &details.tagged_addresses {
            let port = if tagged.port == 0 { *port } else { tagged.port };
            service.tagged_addresses.insert(tag.clone(), ServiceAddress { port, ..tagged.clone() });
        }
    }
    service.meta.insert("external-source".to_owned(), "nomad".to_owned());
    service
}

/// Converts the registrations of an allocation on `host`.
pub fn entries_without_checks(alloc: &Allocation, host: &Node) -> Vec<ServiceEntry> {
    let entry = |it: &Registration| ServiceEntry {
        node: node(host),
        service: service(it, alloc.service_details.get(&it.id)),
        checks: Vec::new(),
    };
    alloc.services.iter().map(entry).collect()
}

/// Returns the checks of a registration, without the fields that [`of_service`] sets.
pub(super) fn checks(
    registration: &Registration,
    details: Option<&ServiceDetails>,
) -> Vec<HealthCheck> {
    let check = |check_id: String, name: String, status| HealthCheck {
        check_id,
        name,
        // In Consul, a check is critical until its first result.
        status: match status {
            CheckStatus::Success => HealthStatus::Passing,
            CheckStatus::Pending | CheckStatus::Failure => HealthStatus::Critical,
        },
        create_index: registration.create_index,
        modify_index: registration.modify_index,
        ..HealthCheck::default()
    };
    let detailed = |one: &CheckDetails| {
        let id = format!("_nomad-check-{}", one.id.get(..CHECK_ID_DIGITS).unwrap_or(&one.id));
        let (notes, kind) = (one.notes.clone(), one.kind.clone());
        HealthCheck { notes, kind, ..check(id, one.name.clone(), one.status) }
    };
    let mut checks: Vec<_> = details.iter().flat_map(|it| &it.checks).map(detailed).collect();
    let is_explained = checks.iter().any(|check| check.status != HealthStatus::Passing);
    if registration.status != CheckStatus::Success && !is_explained {
        let name = format!("service: \"{}\" check", registration.name);
        checks.push(check(format!("service:{}", registration.id), name, registration.status));
    }
    checks
}

/// Sets the fields of a check that name its node and service.
pub(super) fn of_service(check: HealthCheck, node: &str, service: &AgentService) -> HealthCheck {
    HealthCheck {
        node: node.to_owned(),
        service_id: service.id.clone(),
        service_name: service.service.clone(),
        service_tags: service.tags.clone(),
        ..check
    }
}

/// Returns the tags under which Consul repeats an IP address.
fn family_tags(address: &str) -> impl Iterator<Item = String> {
    let family = address.parse::<IpAddr>().ok().map(|ip| if ip.is_ipv4() { 4 } else { 6 });
    family.into_iter().flat_map(|family| ["lan", "wan"].map(|tag| format!("{tag}_ipv{family}")))
}
