//! Findings about the names under which clients reach a cluster.

use stead_view::{IngressAddress, IngressAddresses, IngressRoute};

use super::{Finding, bad, good, hinted, names, warning};

pub(super) const CHECK: &str = "public address";

pub(super) fn findings(all: &IngressAddresses) -> Vec<Finding> {
    let mut findings: Vec<Finding> = all.addresses.iter().map(of_address).collect();
    if let Some(list) = names(all.fixed_names.iter().cloned()) {
        let verb = if all.fixed_names.len() == 1 { "depends" } else { "depend" };
        let found = format!("{list} {verb} on one node, unless a load balancer is in front");
        let hint = "run `stead ingress address add` with the name, or with a Hetzner floating IP";
        findings.push(warning(CHECK, found, hint));
    }
    findings
}

fn of_address(address: &IngressAddress) -> Finding {
    let IngressAddress { name, node_name, explanation, .. } = address;
    let (cause, hint) = hinted(explanation, "see `stead ingress address list`");
    if address.status == IngressRoute::FAILED {
        return bad(CHECK, format!("{name} cannot follow a healthy node: {cause}"), hint);
    }
    if !cause.is_empty() {
        return warning(CHECK, format!("{name}: {cause}"), hint);
    }
    let Some(spares) = names(address.spares.iter().cloned()) else {
        let found = format!("{name} depends on one node, {node_name}: no other can take it");
        return warning(CHECK, found, "check the other nodes with `stead ingress status`");
    };
    good(CHECK, format!("{name} points to {node_name}, and can move to {spares}"))
}
