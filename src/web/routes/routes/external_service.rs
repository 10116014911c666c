//! Directs a route to a host outside the cluster.
//!
//! Each backend keeps the allocation whose tags name the host, so that the agent can check that the
//! job may reach the address.
//!
//! Pure: no I/O, clock or randomness.

use super::variant::Variant;
use crate::extensions::ExtendedSettings;
use crate::external::{NAMESPACE, Server, Service};
use crate::table::Backend;
use crate::tags::{Target, Upstream};

/// Fills in the URLs of the agent's `service` blocks: for their own tags, and for `NAME@file`.
pub(super) fn complete(settings: &ExtendedSettings, variant: &mut Variant<'_>) {
    let (services, source) = (&settings.extensions.services, variant.source);
    if let Some(own) = services.get(&source.name).filter(|_| source.namespace == NAMESPACE) {
        for upstream in variant.tags.services.values_mut().flatten() {
            direct(upstream, own);
        }
        for router in &mut variant.tags.routers {
            if let Target::Own(upstream) = &mut router.target {
                direct(upstream, own);
            }
        }
    }
    for router in &mut variant.tags.routers {
        if let Target::Agent(name) = &router.target
            && let Some(service) = services.get(name)
        {
            let mut upstream = Upstream::default();
            direct(&mut upstream, service);
            router.target = Target::Own(upstream);
        }
    }
}

fn direct(upstream: &mut Upstream, to: &Service) {
    let server = upstream.server.get_or_insert_with(|| to.server.clone());
    server.address.set_port(upstream.port.unwrap_or_else(|| server.address.port()));
    upstream.protocol = server.protocol;
    upstream.rewrite_host |= to.rewrite_host;
}

/// Returns the backends through which the instances of `variant` provide `upstream`.
pub(super) fn backends(variant: &Variant<'_>, upstream: &Upstream) -> Vec<Backend> {
    let Some(Server { address, .. }) = upstream.server else {
        return variant.backends(upstream.port);
    };
    let healthy = variant.instances.iter().filter(|instance| instance.healthy);
    healthy.map(|instance| Backend { address, alloc: instance.alloc.clone() }).collect()
}
