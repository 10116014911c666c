//! Findings about this node's part in the mesh.

use stead_mesh::LINK;
use stead_network::audit;
use stead_view::MeshNode;

use super::{Finding, bad, good, warning};

pub(super) const CHECK: &str = "mesh";

pub(super) fn findings(node: &MeshNode) -> Vec<Finding> {
    let is_broken = node.status == MeshNode::DEGRADED;
    let mut findings = Vec::new();
    for problem in &node.problems {
        let (found, hint) = (problem.message.as_str(), problem.hint.as_str());
        findings.push(if is_broken {
            bad(CHECK, found, hint)
        } else {
            warning(CHECK, found, hint)
        });
    }
    if node.backend.is_empty() {
        return findings;
    }
    if node.status == MeshNode::READY {
        let connected = node.peers.iter().filter(|peer| peer.connected).count();
        let (all, backend, mtu) = (node.peers.len(), &node.backend, node.mtu);
        let found = format!("{connected} of {all} peers are connected ({backend}, MTU {mtu})");
        findings.insert(0, good(CHECK, found));
    }
    if audit::iptables_listings().iter().any(|listing| ufw_blocks_link(listing)) {
        let hint = format!("run `ufw allow in on {LINK}` and `ufw route allow in on {LINK}`");
        findings.push(warning(CHECK, "ufw has no rule for the traffic of other nodes", &hint));
    }
    findings
}

/// Returns whether the output of `iptables -S` has ufw's chains, and no rule for the mesh's link.
fn ufw_blocks_link(listing: &str) -> bool {
    let has = |wanted: &str| listing.lines().any(|line| line == wanted);
    has("-N ufw-user-input") && has("-P INPUT DROP") && !listing.contains(&format!("-i {LINK} "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ufw_needs_a_rule_for_the_link() {
        let listing = "-P INPUT DROP\n-N ufw-user-input\n";
        assert!(ufw_blocks_link(listing) && !ufw_blocks_link("-P INPUT DROP\n"));
        assert!(!ufw_blocks_link(&format!("{listing}-A ufw-user-input -i {LINK} -j ACCEPT\n")));
    }
}
