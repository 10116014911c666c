//! Finds the service that an upstream names, and orders its instances for a connection.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

use stead_model::connect::virtual_address;
use stead_sys::ids;

use crate::catalog::{Destination, ServiceId};
use crate::plan::Target;

/// Time for which an instance is tried last after a failure, in nanoseconds.
const AVOID_NANOS: i64 = 5_000_000_000;
const DEFAULT_NAMESPACE: &str = "default";

/// The services of the cluster.
#[derive(Debug, Default)]
pub(super) struct Routes {
    /// By lower-case name.
    services: BTreeMap<String, Vec<Service>>,
    /// `None` if two names have the same address.
    virtual_addresses: BTreeMap<Ipv4Addr, Option<Target>>,
    /// The instances without a sidecar.
    pub(super) native: BTreeSet<SocketAddr>,
}

/// A service with its healthy instances.
#[derive(Debug)]
pub(super) struct Service {
    pub(super) id: ServiceId,
    instances: Vec<Instance>,
    turn: AtomicUsize,
}

#[derive(Debug)]
pub(super) struct Instance {
    pub(super) address: SocketAddr,
    avoided_until: AtomicI64,
}

impl Routes {
    pub(super) fn new(destinations: Vec<Destination>) -> Self {
        let mut routes = Self::default();
        for Destination { id, instances } in destinations {
            let name = id.name.to_ascii_lowercase();
            for namespace in [None, Some(id.namespace.clone())] {
                let address = virtual_address::of(namespace.as_deref(), &name);
                let target = Target { namespace, name: name.clone() };
                let entry = routes.virtual_addresses.entry(address);
                entry.or_insert_with(|| Some(target.clone())).take_if(|other| *other != target);
            }
            let instances = instances.into_iter().map(|instance| Instance {
                address: instance.address,
                avoided_until: AtomicI64::new(i64::MIN),
            });
            // Otherwise all nodes would start with the first instance after each change.
            let turn = AtomicUsize::new(usize::try_from(ids::random_u64() >> 40).unwrap_or(0));
            let service = Service { id, instances: instances.collect(), turn };
            routes.services.entry(name).or_default().push(service);
        }
        routes
    }

    /// Returns the service that a job of `own_namespace` means. Consul has one catalog for all
    /// namespaces, so a name that this one lacks is looked up in `default`, and then in the others.
    pub(super) fn find(&self, target: &Target, own_namespace: &str) -> Option<&Service> {
        let named = self.services.get(&target.name.to_ascii_lowercase())?;
        let of = |namespace: &str| named.iter().find(|it| it.id.namespace == namespace);
        match &target.namespace {
            Some(namespace) => of(namespace),
            None => of(own_namespace)
                .or_else(|| of(DEFAULT_NAMESPACE))
                .or_else(|| named.iter().min_by_key(|it| it.id.namespace.as_str())),
        }
    }

    /// Returns the name that a virtual address stands for.
    pub(super) fn target_at(&self, address: Ipv4Addr) -> Option<Target> {
        self.virtual_addresses.get(&address).cloned().flatten()
    }
}

impl Service {
    /// Returns the instances in round-robin order, followed by those that have failed recently.
    /// `now` is in monotonic nanoseconds.
    pub(super) fn candidates(&self, now: i64) -> Vec<&Instance> {
        let is_usable = |it: &&Instance| it.avoided_until.load(Ordering::Relaxed) <= now;
        let (mut usable, avoided): (Vec<_>, Vec<_>) = self.instances.iter().partition(is_usable);
        let turn = self.turn.fetch_add(1, Ordering::Relaxed).checked_rem(usable.len());
        usable.rotate_left(turn.unwrap_or(0));
        usable.extend(avoided);
        usable
    }
}

impl Instance {
    /// Records a failure.
    pub(super) fn avoid(&self, now: i64) {
        self.avoided_until.store(now.saturating_add(AVOID_NANOS), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog;

    fn destination(namespace: &str, name: &str, ports: &[u16]) -> Destination {
        let instance = |port: &u16| catalog::Instance {
            alloc_id: "a".into(),
            address: (Ipv4Addr::LOCALHOST, *port).into(),
        };
        let id = ServiceId { namespace: namespace.to_owned(), name: name.to_owned() };
        Destination { id, instances: ports.iter().map(instance).collect() }
    }

    fn target(namespace: Option<&str>, name: &str) -> Target {
        Target { namespace: namespace.map(str::to_owned), name: name.to_owned() }
    }

    #[test]
    fn a_name_means_the_service_of_the_own_namespace_first() {
        let services = [("apps", "db"), ("default", "DB"), ("z", "cache"), ("b", "cache")];
        let routes = Routes::new(services.map(|it| destination(it.0, it.1, &[])).into());
        for (named, name, own, expected) in [
            (None, "db", "apps", Some("apps")),
            (None, "db", "other", Some("default")),
            (None, "cache", "other", Some("b")),
            (Some("z"), "cache", "b", Some("z")),
            (Some("z"), "db", "apps", None),
            (None, "web", "apps", None),
        ] {
            let found = routes.find(&target(named, name), own);
            assert_eq!(found.map(|it| it.id.namespace.as_str()), expected, "{name} from {own}");
            let at = routes.target_at(virtual_address::of(named, name));
            assert_eq!(at, expected.map(|_| target(named, name)));
        }
    }

    #[test]
    fn instances_take_turns_and_a_failed_one_comes_last_for_a_while() {
        let routes = Routes::new(vec![destination("a", "db", &[1, 2, 3])]);
        let service = routes.find(&target(None, "db"), "a").unwrap();
        let firsts = |now: i64| -> BTreeSet<u16> {
            (0..3).map(|_| service.candidates(now)[0].address.port()).collect()
        };
        assert_eq!(firsts(0), [1, 2, 3].into());
        service.instances[1].avoid(0);
        assert_eq!(firsts(1), [1, 3].into());
        assert_eq!(service.candidates(1)[2].address.port(), 2);
        assert_eq!(firsts(AVOID_NANOS), [1, 2, 3].into());
    }
}
