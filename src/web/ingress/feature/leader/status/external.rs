//! Describes the hosts outside the cluster that a route leads to, from the nodes' reports.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_routes::external::{Host, failure_key};
use stead_routes::table::Backend;
use stead_view::IngressBackend;

use crate::feature::report::{NodeReport, Report};

/// Returns the one backend of an external route. It is healthy unless every node reports a fault.
pub(super) fn backend<'a>(
    route: &str,
    host: &Host,
    declared: &[Backend],
    proxies: impl Iterator<Item = (&'a NodeReport, &'a Report)>,
) -> IngressBackend {
    let address = |backend: &Backend| match &host.name {
        Some(name) => format!("{name}:{}", backend.address.port()),
        None => backend.address.to_string(),
    };
    let addresses: BTreeSet<String> = declared.iter().map(address).collect();
    let of_node = |(node, report): (&NodeReport, &Report)| {
        fault(route, report).map(|text| format!("node {}: {text}", node.node.name))
    };
    let faults: Vec<Option<String>> = proxies.map(of_node).collect();
    IngressBackend {
        address: Vec::from_iter(addresses).join(", "),
        healthy: faults.is_empty() || faults.contains(&None),
        note: faults.into_iter().flatten().next().unwrap_or_default(),
        ..IngressBackend::default()
    }
}

fn fault(route: &str, report: &Report) -> Option<String> {
    match report.external.get(route) {
        Some(Err(reason)) => Some(reason.clone()),
        Some(Ok(backends)) if !backends.is_empty() => {
            let failure = report.proxy.problems.get(&failure_key(route))?;
            Some(format!("{failure}; hint: check the URL, and that the host is running"))
        }
        _ => Some("it lacks the route; hint: give all agents the same `ingress` block".to_owned()),
    }
}
