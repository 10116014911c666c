//! Places UDP routers. A datagram has no host name, so an entry point has only one route.
//!
//! Pure: no I/O, clock or randomness.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::candidate::{Candidate, Entry};
use super::variant::Variant;
use super::{Problem, RouteInfo, Routes};
use crate::extensions::ExtendedSettings;
use crate::middleware::Middleware;
use crate::table::EntryPoint;
use crate::tags::{Kind, Router};
use crate::udp::{HTTP3_SUFFIX, UdpEntryPoint, UdpRoute};

const HINT: &str =
    "add an `entry_point` with an address such as `:53/udp` to the agent's `ingress` block";

fn configured(settings: &ExtendedSettings) -> impl Iterator<Item = &EntryPoint> {
    settings.extensions.udp.iter().filter(|it| !it.is_http3()).map(|it| &it.base)
}

/// Resolves a router's entry points. As in Traefik, the default is all that use UDP.
pub(super) fn entry(
    settings: &ExtendedSettings,
    router: &Router,
    warnings: &mut Vec<String>,
) -> Entry {
    let is_named = |entry: &EntryPoint, name: &str| {
        let name = name.to_ascii_lowercase();
        *settings.aliases.get(&name).unwrap_or(&name) == entry.name
    };
    let names = &router.entry_points;
    for name in names.iter().filter(|name| !configured(settings).any(|it| is_named(it, name))) {
        warnings.push(format!("unknown UDP entry point {name:?}; hint: {HINT}"));
    }
    let selected = configured(settings)
        .filter(|it| names.is_empty() || names.iter().any(|name| is_named(it, name)));
    let plain: Vec<String> = selected.map(|it| it.name.clone()).collect();
    if names.is_empty() && plain.is_empty() {
        warnings.push(format!("there is no UDP entry point; hint: {HINT}"));
    }
    Entry { plain, ..Entry::default() }
}

/// Leaves each entry point to one valid route: as in Traefik, to the one whose name sorts last.
pub(super) fn divide(routes: &mut [Candidate<'_>], problems: &mut Vec<Problem>) {
    let is_valid = |it: &&mut Candidate<'_>| it.router.kind == Kind::Udp && it.error.is_none();
    let mut routes: Vec<_> = routes.iter_mut().filter(is_valid).collect();
    routes.sort_by_key(|it| (it.is_demoted, Reverse((it.name(), it.variant.newest))));
    let mut owners = BTreeMap::<String, (String, &Variant<'_>)>::new();
    for route in routes {
        let (name, mut refusal) = (route.router.name.clone(), None);
        for entry in std::mem::take(&mut route.entry.plain) {
            let Some((owner, variant)) = owners.get(&entry) else {
                owners.insert(entry.clone(), (name.clone(), route.variant));
                route.entry.plain.push(entry);
                continue;
            };
            let reason = format!(
                "route {owner:?} has the UDP entry point {entry:?}; hint: give each UDP router its \
                 own entry point"
            );
            let is_update =
                variant.is_same_service(route.variant) && !std::ptr::eq(*variant, route.variant);
            if !is_update {
                let message = format!("route {name:?}: {reason}");
                problems.push(route.variant.problem(&route.name(), message));
            }
            refusal = Some(reason);
        }
        if let Some(reason) = refusal.filter(|_| route.entry.plain.is_empty()) {
            route.refuse(reason);
        }
    }
}

/// Returns the proxy's route, and completes its description.
pub(super) fn route(
    settings: &ExtendedSettings,
    route: &Candidate<'_>,
    info: &mut RouteInfo,
) -> UdpRoute {
    let used: Vec<&EntryPoint> =
        configured(settings).filter(|it| route.entry.plain.contains(&it.name)).collect();
    let ports: Vec<String> = used.iter().map(|it| format!(":{}/udp", it.address.port())).collect();
    info.rule = ports.join(", ");
    info.private =
        route.router.guard.private || !used.is_empty() && used.iter().all(|it| it.private);
    let allow_list = |step: &Middleware| match step {
        Middleware::IpAllowList(ranges) => ranges.clone(),
        _ => Vec::new(),
    };
    UdpRoute {
        name: info.name.clone(),
        entry_points: if route.error.is_none() { route.entry.plain.clone() } else { Vec::new() },
        allow_lists: route.steps.iter().map(allow_list).collect(),
        backends: route.service.backends.clone(),
    }
}

/// Returns the UDP ports that the routes need.
pub(super) fn entry_points(
    settings: &ExtendedSettings,
    routes: &Routes,
    udp: &[UdpRoute],
) -> Vec<UdpEntryPoint> {
    let is_used = |entry: &&UdpEntryPoint| match entry.base.name.strip_suffix(HTTP3_SUFFIX) {
        Some(name) => {
            routes.http.iter().any(|it| it.tls && it.entry_points.iter().any(|it| it == name))
        }
        None => udp.iter().any(|route| route.entry_points.contains(&entry.base.name)),
    };
    settings.extensions.udp.iter().filter(is_used).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::{Source, extended_routes};
    use crate::settings::Traefik;
    use crate::udp::Usage;

    #[test]
    fn a_port_stays_with_its_namespace_and_a_login_closes_it() {
        let mut settings = ExtendedSettings::default();
        settings.base.traefik = Some(Traefik::default());
        let base = EntryPoint { name: "dns".to_owned(), ..settings.entry_points[0].clone() };
        settings.extensions.udp.push(UdpEntryPoint::new(base, Usage::Route { timeout_ms: 1000 }));
        let source = |namespace: &str, index: u64, tag: &str| Source {
            namespace: namespace.to_owned(),
            name: "dns".to_owned(),
            tags: ["traefik.enable=true", "traefik.udp.routers.r.entrypoints=DNS", tag]
                .map(str::to_owned)
                .into(),
            index,
            ..Source::default()
        };
        let routes = extended_routes(&settings, &[source("a", 1, ""), source("z", 2, "")], &[]);
        let served = routes.extensions.udp.iter().filter(|it| !it.entry_points.is_empty());
        assert_eq!(served.map(|it| it.name.as_str()).collect::<Vec<_>>(), ["a/udp:r"]);
        assert!(routes.entry_points.is_empty());
        assert!(routes.problems[0].message.contains("another namespace"));
        let routes = extended_routes(&settings, &[source("a", 1, "ingress.login")], &[]);
        assert!(routes.extensions.udp_entry_points.is_empty() && routes.info[0].error.is_some());
    }
}
