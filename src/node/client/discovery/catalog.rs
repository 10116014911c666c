//! Selects the service instances that may receive traffic. Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_model::{Allocation, CheckStatus, ClientStatus, ServiceRegistration};
use stead_sys::sort::Order as _;

/// Returns the registrations whose checks pass, except those on disconnected nodes.
fn usable<'a>(
    allocs: impl IntoIterator<Item = &'a Arc<Allocation>>,
) -> impl Iterator<Item = ServiceRegistration> {
    let is_connected = |alloc: &&Arc<Allocation>| alloc.client_status != ClientStatus::Unknown;
    let allocs = allocs.into_iter().filter(is_connected);
    allocs
        .flat_map(|alloc| alloc.service_registrations())
        .filter(|service| service.status == CheckStatus::Success)
}

/// Returns the healthy instances of service `name`, sorted by ID.
pub fn instances<'a>(
    allocs: impl IntoIterator<Item = &'a Arc<Allocation>>,
    name: &str,
) -> Vec<ServiceRegistration> {
    let mut found: Vec<_> = usable(allocs).filter(|s| s.service_name == name).collect();
    found.order_by(|a, b| a.id.cmp(&b.id));
    found
}

/// Returns the names of all services with healthy instances, each with their tags.
pub fn names<'a>(
    allocs: impl IntoIterator<Item = &'a Arc<Allocation>>,
) -> BTreeMap<String, BTreeSet<String>> {
    let mut names: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for service in usable(allocs) {
        names.entry(service.service_name).or_default().extend(service.tags);
    }
    names
}

#[cfg(test)]
mod tests {
    use stead_model::Registration;

    use super::*;

    fn alloc(
        id: &str,
        is_connected: bool,
        services: &[(&str, &str, CheckStatus)],
    ) -> Arc<Allocation> {
        let service = |(name, tag, status): &(&str, &str, CheckStatus)| Registration {
            id: format!("{id}-{name}"),
            name: (*name).to_owned(),
            tags: vec![(*tag).to_owned()],
            status: *status,
            ..Registration::default()
        };
        let client_status =
            if is_connected { ClientStatus::Running } else { ClientStatus::Unknown };
        let services = services.iter().map(service).collect();
        Arc::new(Allocation { id: id.into(), client_status, services, ..Allocation::default() })
    }

    #[test]
    fn unhealthy_and_disconnected_instances_are_excluded() {
        use CheckStatus::{Failure, Pending, Success};
        let allocs = [
            alloc("b", true, &[("web", "blue", Success), ("admin", "x", Failure)]),
            alloc("c", true, &[("web", "green", Pending)]),
            alloc("d", false, &[("web", "red", Success)]),
            alloc("a", true, &[("web", "white", Success)]),
        ];
        let ids: Vec<_> = instances(&allocs, "web").into_iter().map(|s| s.id).collect();
        assert_eq!(ids, ["a-web", "b-web"]);
        let tags = ["blue", "white"].map(str::to_owned).into();
        assert_eq!(names(&allocs), [("web".to_owned(), tags)].into());
    }
}
