//! Tracks which allocation publishes each port, to detect conflicts.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::types::{BindScope, NetworkPlan, Protocol};

#[derive(Debug, Clone)]
struct Claim {
    scope: BindScope,
    alloc_id: String,
}

/// Published ports of all plans on this node. The same port number on different addresses or
/// protocols is not a conflict.
#[derive(Debug, Clone, Default)]
pub struct Ports {
    claims: BTreeMap<(Protocol, u16), Vec<Claim>>,
}

impl Ports {
    /// Returns the allocation that publishes `port` on any address in `scope`.
    pub fn owner(&self, protocol: Protocol, port: u16, scope: &BindScope) -> Option<&str> {
        self.claims
            .get(&(protocol, port))?
            .iter()
            .find(|claim| overlap(&claim.scope, scope))
            .map(|claim| claim.alloc_id.as_str())
    }

    /// Records all ports of `plan`.
    pub fn claim(&mut self, plan: &NetworkPlan) {
        for port in &plan.ports {
            for protocol in port.protocols.each() {
                let claim = Claim { scope: port.scope.clone(), alloc_id: plan.alloc_id.clone() };
                self.claims.entry((*protocol, port.host_port)).or_default().push(claim);
            }
        }
    }

    /// Releases all ports of the allocation.
    pub fn release(&mut self, alloc_id: &str) {
        self.claims.retain(|_, claims| {
            claims.retain(|claim| claim.alloc_id != alloc_id);
            !claims.is_empty()
        });
    }
}

fn overlap(one: &BindScope, other: &BindScope) -> bool {
    match (one, other) {
        (BindScope::Every, _) | (_, BindScope::Every) => true,
        (BindScope::At(one), BindScope::At(other)) => {
            one.iter().any(|a: &IpAddr| other.contains(a))
        }
    }
}
