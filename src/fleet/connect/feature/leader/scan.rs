//! Finds the Connect services and their instances in a state snapshot.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use stead_client::task::env::{self, EnvInputs};
use stead_client::task::interpolate::Interpolator;
use stead_model::connect::{self, Proxy};
use stead_model::handover::HandoverPhase;
use stead_model::{AllocId, Allocation, CheckStatus, ClientStatus, JobStatus, Task, TaskGroup};
use stead_state::{JobClass, State};

use crate::identity::ServiceId;

/// A service with a sidecar or a native task, or an ingress gateway.
#[derive(Debug, Default)]
pub(crate) struct Service {
    /// A job that defines it.
    pub job: String,
    pub has_sidecar: bool,
    pub is_native: bool,
    /// The destinations as written: a namespace, which may be empty, and a name.
    pub upstreams: BTreeSet<(String, String)>,
    pub instances: BTreeMap<AllocId, Instance>,
}

/// A registered instance.
#[derive(Debug)]
pub(crate) struct Instance {
    /// The published port of its sidecar or its native task.
    pub address: Option<SocketAddr>,
    pub is_healthy: bool,
    pub is_native: bool,
}

impl Service {
    /// Returns whether it accepts connections, which a gateway does not.
    pub(super) fn accepts(&self) -> bool {
        self.has_sidecar || self.is_native
    }

    pub(super) fn kind(&self) -> &'static str {
        match (self.has_sidecar, self.is_native) {
            (true, _) => "sidecar",
            (false, true) => "native",
            (false, false) => "gateway",
        }
    }

    fn define_native(&mut self, job: &str) {
        job.clone_into(&mut self.job);
        self.is_native = true;
    }

    fn define(&mut self, job: &str, proxy: &Proxy<'_>, fill: impl Fn(&str) -> String) {
        job.clone_into(&mut self.job);
        self.has_sidecar |= proxy.inbound_label.is_some();
        for upstream in &proxy.upstreams {
            let name = fill(&upstream.destination_name);
            let destination = (upstream.destination_namespace.clone(), name);
            self.upstreams.extend((!destination.1.contains("${")).then_some(destination));
        }
    }
}

/// Returns the services of the jobs that are not stopped, and those that are still registered.
pub(crate) fn services(state: &State) -> BTreeMap<ServiceId, Service> {
    let mut found: BTreeMap<ServiceId, Service> = BTreeMap::new();
    let jobs = state
        .jobs_of_class(JobClass::WithServices)
        .filter(|job| !job.is_stopped() && job.status != JobStatus::Dead);
    for job in jobs {
        let proxies = job.task_groups.iter().flat_map(connect::proxies);
        for proxy in proxies.filter(|proxy| !proxy.service.name.contains("${")) {
            let (namespace, name) = (job.namespace.clone(), proxy.service.name.clone());
            let service = found.entry(ServiceId { namespace, name }).or_default();
            service.define(&job.id, &proxy, str::to_owned);
        }
        let native = job.task_groups.iter().flat_map(connect::native_services);
        for service in native.filter(|service| !service.name.contains("${")) {
            let id = ServiceId { namespace: job.namespace.clone(), name: service.name.clone() };
            found.entry(id).or_default().define_native(&job.id);
        }
    }
    for (key, alloc) in state.services().filter(|(_, alloc)| !alloc.is_client_terminal()) {
        for proxy in alloc.group().map(connect::proxies).unwrap_or_default() {
            let name = interpolate(state, alloc, &proxy.service.name);
            if name != *key.name {
                continue;
            }
            let instance = instance(state, alloc, &proxy, &name);
            let id = ServiceId { namespace: alloc.namespace.clone(), name };
            let service = found.entry(id).or_default();
            service.define(&alloc.job_id, &proxy, |text| interpolate(state, alloc, text));
            service.instances.insert(alloc.id.clone(), instance);
        }
        if has_native(state, alloc, &key.name) {
            let name: &str = &key.name;
            let id = ServiceId { namespace: alloc.namespace.clone(), name: name.to_owned() };
            let service = found.entry(id).or_default();
            service.define_native(&alloc.job_id);
            service.instances.insert(alloc.id.clone(), native_instance(alloc, name));
        }
    }
    found
}

fn instance(state: &State, alloc: &Allocation, proxy: &Proxy<'_>, name: &str) -> Instance {
    let mut ports = alloc.allocated_resources.shared.ports.iter();
    let port = proxy.inbound_label.as_ref().and_then(|label| ports.find(|it| it.label == *label));
    let of_node = || -> Option<IpAddr> {
        state.node(&alloc.node_id)?.attributes.get("unique.network.ip-address")?.parse().ok()
    };
    let address = port.and_then(|port| {
        Some(SocketAddr::new(port.host_ip.parse().ok().or_else(of_node)?, port.value))
    });
    Instance { address, is_healthy: is_healthy(alloc, name), is_native: false }
}

fn native_instance(alloc: &Allocation, name: &str) -> Instance {
    let own = alloc.services.iter().find(|it| it.name == name && it.task.is_empty() && it.port > 0);
    let address = own.and_then(|it| Some(SocketAddr::new(it.address.parse().ok()?, it.port)));
    Instance { address, is_healthy: is_healthy(alloc, name), is_native: true }
}

fn is_healthy(alloc: &Allocation, name: &str) -> bool {
    let is_canary = alloc.deployment_status.as_ref().is_some_and(|status| status.canary);
    let is_waiting = alloc.handover_phase() == Some(HandoverPhase::Standby) && !is_canary;
    let mut own = alloc.services.iter().filter(|it| it.name == name && it.task.is_empty());
    let is_passing = own.any(|it| !it.withdrawn && it.status == CheckStatus::Success);
    is_passing && !is_waiting && alloc.client_status != ClientStatus::Unknown
}

fn has_native(state: &State, alloc: &Allocation, name: &str) -> bool {
    let mut services = alloc.group().into_iter().flat_map(connect::native_services);
    services.any(|service| interpolate(state, alloc, &service.name) == name)
}

/// Returns whether `alloc` has a sidecar, a gateway or a native task for the service `name`.
pub(crate) fn runs(state: &State, alloc: &Allocation, name: &str) -> bool {
    let proxies = alloc.group().map(connect::proxies).unwrap_or_default();
    proxies.iter().any(|proxy| interpolate(state, alloc, &proxy.service.name) == name)
        || has_native(state, alloc, name)
}

/// Returns whether a node's proxy serves `alloc`.
pub(super) fn is_proxied(alloc: &Allocation) -> bool {
    let has_proxy = |group: &TaskGroup| group.tasks.iter().any(Task::is_built_in);
    !alloc.is_client_terminal() && alloc.group().is_some_and(has_proxy)
}

/// Returns the service to which an upstream of `source` leads. Consul has one catalog, so a name
/// that the source's namespace lacks may be in another.
pub(super) fn resolve<'a>(
    services: &'a BTreeMap<ServiceId, Service>,
    source: &ServiceId,
    (namespace, name): &(String, String),
) -> Option<(&'a ServiceId, &'a Service)> {
    let named =
        services.iter().filter(|(id, it)| it.accepts() && id.name.eq_ignore_ascii_case(name));
    let selected = named.filter(|(id, _)| namespace.is_empty() || id.namespace == *namespace);
    selected.min_by_key(|(id, _)| (id.namespace != source.namespace, id.namespace != "default"))
}

/// Substitutes the variables in a group's service as its node does.
fn interpolate(state: &State, alloc: &Allocation, text: &str) -> String {
    if !text.contains("${") {
        return text.to_owned();
    }
    let parts = (alloc.job.as_deref(), alloc.group(), state.node(&alloc.node_id));
    let (Some(job), Some(group), Some(node)) = parts else { return text.to_owned() };
    let region = job.region.as_str();
    let env = env::environment(&EnvInputs::public(alloc, job, group, node, region));
    Interpolator { node, region, env: &env }.fill(text)
}
