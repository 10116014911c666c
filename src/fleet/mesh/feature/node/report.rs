//! Explains the state of this node's tunnel. Pure: no I/O, clock or randomness.

use stead_model::Node;
use stead_view::{MeshNode, MeshPeer, MeshProblem};

use super::state::NodeState;
use crate::plan::{Member, Problem};
use crate::{PeerStatus, TunnelStatus};

/// Returns the report of a node without a tunnel.
pub(crate) fn outside(node: &Node) -> MeshNode {
    MeshNode {
        node_id: node.id.to_string(),
        node_name: node.name.clone(),
        status: MeshNode::OUTSIDE.to_owned(),
        ..MeshNode::default()
    }
}

pub(crate) fn problem(Problem { message, hint }: Problem) -> MeshProblem {
    MeshProblem { message, hint }
}

/// The desired and the observed state of the tunnel.
pub(crate) struct Observation<'a> {
    pub state: &'a NodeState,
    pub status: Option<&'a TunnelStatus>,
    /// The reason why the last change failed.
    pub error: Option<&'a str>,
    /// The node's UDP port.
    pub port: u16,
}

impl Observation<'_> {
    fn peers(&self) -> impl Iterator<Item = (&Member, &PeerStatus)> {
        let observed = self.status.map_or(&[][..], |status| &status.peers);
        self.state.feed.members.iter().filter_map(move |member| {
            Some((member, observed.iter().find(|peer| peer.public_key == member.public_key)?))
        })
    }

    /// Returns the faults that interrupt traffic.
    pub(super) fn faults(&self) -> Vec<Problem> {
        let hint = "fix the cause, or set `mesh { enabled = false }` on this node";
        let mut faults: Vec<_> =
            self.error.iter().map(|error| Problem::new(*error, hint)).collect();
        for (member, _) in self.peers().filter(|(it, peer)| !it.is_down && !peer.is_connected()) {
            let (name, port) = (&member.name, self.port);
            let endpoints: Vec<String> = member.endpoints.iter().map(ToString::to_string).collect();
            faults.push(Problem::new(
                format!("no handshake with node {name}, so tasks cannot reach it"),
                format!(
                    "allow UDP to {} or to port {port} of this node; behind NAT, forward that port \
                     and set `mesh.advertise`",
                    endpoints.join(" or ")
                ),
            ));
        }
        faults
    }

    /// Completes the report of a node. `now` is in Unix nanoseconds.
    pub(crate) fn describe(&self, report: &mut MeshNode, now: i64) {
        let faults = self.faults();
        if !faults.is_empty() {
            MeshNode::DEGRADED.clone_into(&mut report.status);
        } else if self.status.is_some() {
            MeshNode::READY.clone_into(&mut report.status);
        }
        let conflicts = self.state.feed.problems.iter().cloned();
        report.problems = faults.into_iter().chain(conflicts).map(problem).collect();
        let Some((status, key)) = self.status.zip(self.state.keys.current()) else { return };
        (report.backend, report.mtu) = (status.backend.to_string(), status.mtu);
        report.public_key = key.secret.public_key().to_string();
        report.key_created_at = key.created_at.saturating_mul(1_000_000_000);
        report.addresses = self.state.feed.member(&self.state.node).map_or_else(Vec::new, owned);
        let peer = |(member, peer): (&Member, &PeerStatus)| {
            let age = peer.handshake_age.and_then(|age| i64::try_from(age.as_nanos()).ok());
            MeshPeer {
                node_name: member.name.clone(),
                public_key: peer.public_key.to_string(),
                endpoint: peer.endpoint.map(|endpoint| endpoint.to_string()).unwrap_or_default(),
                connected: peer.is_connected() && !member.is_down,
                last_handshake: age.map_or(0, |age| now.saturating_sub(age)),
                received_bytes: peer.rx_bytes,
                sent_bytes: peer.tx_bytes,
            }
        };
        report.peers = self.peers().map(peer).collect();
    }
}

/// Returns the addresses and subnets of a member.
pub(crate) fn owned(member: &Member) -> Vec<String> {
    let addresses = member.addresses.iter().map(ToString::to_string);
    addresses.chain(member.subnets.iter().map(ToString::to_string)).collect()
}
