//! Decides which node gets an address, and which records change for that.
//!
//! An address leaves its node only if that is lost or draining, and never returns by itself. A
//! floating IP is treated as a record whose value is the primary address of its server.
//!
//! Pure: no I/O, clock or randomness.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_acme::{Replacement, dns_check};
use stead_model::Index;

/// Time for which every probe of a node must fail. It covers a restart of its agent.
const LOST_AFTER: Duration = Duration::from_secs(10);
/// Time for which a node must be healthy before it gets an address.
const STEADY_AFTER: Duration = Duration::from_secs(3);
/// Nodes that have been healthy for this long rank equally.
const TRUSTED_AFTER: Duration = Duration::from_mins(5);
/// Private addresses with fewer common bits are in different networks.
const MIN_PRIVATE_PREFIX: u32 = 10;

/// A node, as the probes of this term found it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Peer {
    pub id: String,
    pub name: String,
    pub create_index: Index,
    pub is_draining: bool,
    /// The failure of the latest probe.
    pub problem: Option<String>,
    /// Time for which the probes have all failed, or all succeeded.
    pub streak: Duration,
    /// Its last known addresses, the preferred ones first.
    pub addresses: Vec<IpAddr>,
    /// Those of `addresses` on which its proxy does not listen.
    pub closed: Vec<IpAddr>,
    /// The floating IPs on which it accepts connections.
    pub floating: Vec<IpAddr>,
}

impl Peer {
    pub(super) fn is_up(&self) -> bool {
        self.problem.is_none()
    }

    pub(super) fn is_lost(&self) -> bool {
        !self.is_up() && self.streak >= LOST_AFTER
    }

    pub(super) fn is_steady(&self) -> bool {
        self.is_up() && self.streak >= STEADY_AFTER
    }
}

/// Returns the node for an address that has the values `found`, and last pointed to `holder`. A
/// result that is not up means waiting. `fits` returns whether a healthy node can take the address.
pub(super) fn choose<'a>(
    peers: &'a [Peer],
    holder: &str,
    found: &[IpAddr],
    fits: impl Fn(&Peer) -> bool,
) -> Option<&'a Peer> {
    let usable = || peers.iter().filter(|it| if it.is_up() { fits(it) } else { !it.is_lost() });
    let is_target = |peer: &Peer| peer.addresses.iter().any(|it| found.contains(it));
    // The provider's state comes first, so a move by the operator or an earlier leader stands.
    let current = usable().filter(|it| it.id == holder || is_target(it));
    let current = current.max_by_key(|it| (it.is_up(), is_target(it), it.id == holder));
    let spare = usable()
        .filter(|it| it.is_steady())
        .max_by_key(|it| (!it.is_draining, it.streak.min(TRUSTED_AFTER), Reverse(it.create_index)));
    match (current, spare) {
        (Some(current), Some(spare)) if current.is_draining && !spare.is_draining => Some(spare),
        _ => current.or(spare),
    }
}

/// The part of a name's records that the cluster manages.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Ownership {
    /// The values that are, or may be, in the records and were addresses of nodes. It is stored
    /// before each change, because a lost node cannot report its addresses to the next leader.
    pub values: BTreeSet<IpAddr>,
    /// One value of each managed family, IPv4 first. A replacement is from the same kind of network.
    pub samples: BTreeSet<IpAddr>,
}

impl Ownership {
    /// Claims the addresses of nodes among `found`, and returns the other values.
    pub(super) fn claim(&mut self, found: &[IpAddr], peers: &[Peer]) -> Vec<IpAddr> {
        let addresses = || peers.iter().flat_map(|peer| &peer.addresses);
        let is_own =
            |value: &IpAddr| self.values.contains(value) || addresses().any(|it| it == value);
        let (own, foreign): (Vec<IpAddr>, Vec<IpAddr>) = found.iter().copied().partition(is_own);
        for value in &own {
            self.samples.retain(|it| it.is_ipv6() != value.is_ipv6());
            self.samples.insert(*value);
        }
        if self.samples.is_empty() {
            // IPv4 reaches more clients, and its absence behind NAT implies nothing about IPv6.
            self.samples.extend(addresses().min_by_key(|it| (it.is_ipv6(), !is_public(**it))));
        }
        self.values.extend(own);
        foreign
    }

    /// Returns whether all of `found`, or all of a managed family, points to other hosts. The
    /// operator has then moved the name away, and adding a node would split its traffic.
    pub(super) fn is_taken_over(&self, found: &[IpAddr]) -> bool {
        let is_foreign = |value: &IpAddr| !self.values.contains(value);
        let is_lost = |sample: &IpAddr| {
            let mut family = found.iter().filter(|it| it.is_ipv6() == sample.is_ipv6()).peekable();
            family.peek().is_some() && family.all(is_foreign)
        };
        !found.is_empty() && found.iter().all(is_foreign) || self.samples.iter().any(is_lost)
    }

    /// Returns the values that point to `peer`. Empty if it lacks the first family.
    pub(super) fn values_for(&self, peer: &Peer) -> Vec<IpAddr> {
        let mut open = peer.addresses.clone();
        open.retain(|address| !peer.closed.contains(address));
        self.samples.iter().map_while(|sample| counterpart(*sample, &open)).collect()
    }

    /// Returns the changes from `found` to `wanted`. With `rewrites`, correct values are included.
    pub(super) fn changes(
        &self,
        found: &[IpAddr],
        wanted: &[IpAddr],
        rewrites: bool,
    ) -> Vec<Replacement> {
        let of_family = |is_ipv6: bool| {
            let new = wanted.iter().copied().find(|it| it.is_ipv6() == is_ipv6);
            let others =
                found.iter().copied().filter(|it| it.is_ipv6() == is_ipv6 && Some(*it) != new);
            let (old, foreign): (Vec<IpAddr>, Vec<IpAddr>) =
                others.partition(|it| self.values.contains(it));
            let is_due = !old.is_empty() || new.is_some_and(|it| rewrites || !found.contains(&it));
            is_due.then_some(Replacement { is_ipv6, new, old, is_shared: !foreign.is_empty() })
        };
        [false, true].into_iter().filter_map(of_family).collect()
    }
}

fn is_public(address: IpAddr) -> bool {
    !dns_check::public(&BTreeSet::from([address])).is_empty()
}

/// Returns the address that the clients of `sample` can reach too.
fn counterpart(sample: IpAddr, addresses: &[IpAddr]) -> Option<IpAddr> {
    let common = |address: IpAddr| match (sample, address) {
        (IpAddr::V4(a), IpAddr::V4(b)) => Some((a.to_bits() ^ b.to_bits()).leading_zeros()),
        (IpAddr::V6(a), IpAddr::V6(b)) => Some((a.to_bits() ^ b.to_bits()).leading_zeros()),
        _ => None,
    };
    let alike = addresses.iter().copied().filter(|it| is_public(*it) == is_public(sample));
    if is_public(sample) {
        return alike.filter(|it| common(*it).is_some()).min_by_key(|it| *it != sample);
    }
    alike.filter(|it| common(*it) >= Some(MIN_PRIVATE_PREFIX)).max_by_key(|it| common(*it))
}
