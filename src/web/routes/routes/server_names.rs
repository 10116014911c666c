//! Divides the TLS server names between HTTPS routes and TCP routes.
//!
//! The proxy tries TCP routes first. As in Traefik, a name that an HTTPS route spells out stays with
//! that route, so it is removed from the TCP rules.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use super::Problem;
use super::candidate::Candidate;
use super::claims::{Claims, without};
use crate::rule::{Rule, covers};
use crate::tags::{Kind, Tls};

/// Removes the names of the HTTPS routes from the TCP routes on the same entry points.
pub(super) fn divide(routes: &mut [Candidate<'_>], claims: &Claims, problems: &mut Vec<Problem>) {
    let secure = routes.iter_mut().filter(|route| !route.entry.secure.is_empty());
    let (tcp, https): (Vec<_>, Vec<_>) = secure.partition(|route| route.router.kind == Kind::Tcp);
    for route in tcp {
        let Some(rule) = route.rule.take() else { continue };
        let own = rule.hosts();
        let mut taken = BTreeSet::new();
        for other in &https {
            let shares = other.entry.secure.iter().any(|name| route.entry.secure.contains(name));
            let overlaps = |host: &str| match &own {
                Some(own) => asks_for_tls(other) && own.iter().any(|name| covers(name, host)),
                None => true,
            };
            let hosts = other.rule.iter().filter(|_| shares).flat_map(Rule::named_hosts);
            taken.extend(
                hosts.filter(|host| overlaps(host) && !claims.is_foreign(host, other.namespace())),
            );
        }
        for host in own.iter().flatten().filter(|host| taken.contains(**host)) {
            let message = format!(
                "route {:?} gets no connections for {host:?}, because an HTTPS route has that \
                 name; hint: give it another name or entry point",
                route.router.name
            );
            problems.push(route.variant.problem(&route.name(), message));
        }
        let excluded = taken.into_iter().map(|host| Rule::Host(host.to_owned())).collect();
        route.rule = Some(without(rule, excluded));
    }
}

/// A router with neither `tls` nor `entrypoints` is often the plain companion of a TCP route.
fn asks_for_tls(route: &Candidate<'_>) -> bool {
    let router = route.router;
    router.kind == Kind::Own || router.tls != Tls::Unset || !router.entry_points.is_empty()
}
