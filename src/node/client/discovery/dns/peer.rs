//! Resolves names and addresses among the allocations that share a network.
//!
//! A single label that the client's job defines never leads to another job or to the catalog, even
//! while it has no instance.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use stead_model::endpoint::{DEFAULT_BRIDGE, Names};
use stead_network::endpoint::Assignment;

use super::project::{Member, Rank};

/// A [`Member`] with the settings that only the containers of a project have.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Peer {
    #[serde(flatten)]
    pub(crate) member: Member,
    /// `None` outside a project.
    pub(crate) assigned: Option<Assignment>,
    // The flattened member has a key `names` too.
    #[serde(default, rename = "limited_names")]
    pub(crate) names: Names,
    #[serde(default)]
    pub(crate) is_stopped: bool,
    /// `None` if its queries are forwarded from the host.
    pub(crate) upstream: Option<Upstream>,
}

/// The resolvers that are queried from inside a container's namespace.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Upstream {
    pub(crate) netns: PathBuf,
    /// `None` for the host's.
    pub(crate) servers: Option<Vec<IpAddr>>,
}

impl From<Member> for Peer {
    fn from(member: Member) -> Self {
        Self { member, assigned: None, names: Names::default(), is_stopped: false, upstream: None }
    }
}

/// Returns the peer whose queries come from `address`.
pub(super) fn find(peers: &[Peer], address: IpAddr) -> Option<&Peer> {
    // An address may be reused before its previous member is removed.
    let at_address = peers.iter().filter(|peer| peer.member.address == address);
    // With another of its addresses, an internal container would get the host's upstream.
    let has =
        |peer: &&Peer| peer.assigned.iter().flat_map(Assignment::addresses).any(|it| it == address);
    at_address.min_by_key(|peer| peer.member.rank).or_else(|| peers.iter().find(has))
}

impl Peer {
    fn has_name(&self, name: &str, network: &str) -> bool {
        self.member.names.iter().filter(|own| own.eq_ignore_ascii_case(name)).any(|own| {
            self.names.scopes.get(own).is_none_or(|scope| scope.iter().any(|it| it == network))
        })
    }

    fn sees(&self, other: &Self, network: &str) -> bool {
        other.member.namespace == self.member.namespace
            && other.member.networks.iter().any(|own| own == network)
            && (!other.is_stopped || other.member.alloc_id == self.member.alloc_id)
    }

    fn addresses_in(&self, network: &str) -> Vec<IpAddr> {
        let assigned = self.assigned.as_ref().map(|assigned| assigned.addresses_in(network));
        assigned.unwrap_or_else(|| vec![self.member.address.into()])
    }

    /// Returns the addresses of `name` in the first of this peer's networks that has it, or `None`
    /// if the name is to be resolved elsewhere.
    pub(super) fn resolve(&self, peers: &[Self], name: &str) -> Option<BTreeSet<IpAddr>> {
        let link = self.names.links.iter().find(|(alias, _)| alias.eq_ignore_ascii_case(name));
        let name = link.map_or(name, |(_, target)| target.as_str());
        let is_reserved = self.member.reserved.iter().any(|own| own.eq_ignore_ascii_case(name));
        let networks = self.member.networks.iter();
        for network in networks.filter(|it| link.is_some() || *it != DEFAULT_BRIDGE) {
            let short = name.strip_suffix(&format!(".{}", network.to_ascii_lowercase()));
            let is_match = |peer: &&Self| {
                self.sees(peer, network)
                    && (!is_reserved || peer.member.job_id == self.member.job_id)
                    && short.into_iter().chain([name]).any(|name| peer.has_name(name, network))
            };
            let found = self.fittest(&peers.iter().filter(is_match).collect::<Vec<_>>());
            if !found.is_empty() {
                return Some(found.iter().flat_map(|peer| peer.addresses_in(network)).collect());
            }
        }
        (is_reserved && !name.contains('.')).then(BTreeSet::new)
    }

    fn fittest<'a>(&self, found: &[&'a Self]) -> Vec<&'a Self> {
        let rank = |peer: &Self| {
            let id = Some(&peer.member.alloc_id);
            match peer.member.rank {
                // As under Docker, health does not count. A successor has its predecessor's address.
                Rank::Unhealthy | Rank::Standby if peer.assigned.is_some() => Rank::Serving,
                _ if found.iter().any(|new| new.member.replaces.as_ref() == id) => Rank::Leaving,
                rank => rank,
            }
        };
        let best = found.iter().map(|peer| rank(peer)).min();
        // A starting instance that checks or binds its own name must not get its predecessor.
        match found.iter().find(|peer| peer.member.alloc_id == self.member.alloc_id) {
            Some(own) if rank(own) != Rank::Serving => vec![*own],
            _ => found.iter().copied().filter(|peer| Some(rank(peer)) == best).collect(),
        }
    }

    /// Returns `CONTAINER.NETWORK` for an address in this peer's networks.
    pub(super) fn name_of(&self, peers: &[Self], address: IpAddr) -> Option<String> {
        self.member.networks.iter().find_map(|network| {
            let found = peers.iter().filter(|peer| self.sees(peer, network)).find(|peer| {
                peer.member.address == address || peer.addresses_in(network).contains(&address)
            })?;
            Some(format!("{}.{network}", found.member.names.first()?))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(host: u8, job: &str, name: &str, networks: &[&str], rank: Rank) -> Member {
        Member {
            alloc_id: host.to_string(),
            namespace: "default".to_owned(),
            job_id: job.to_owned(),
            address: [10, 0, 0, host].into(),
            networks: networks.iter().map(|name| (*name).to_owned()).collect(),
            names: vec![name.to_owned()],
            reserved: vec!["web".to_owned(), "db".to_owned()],
            rank,
            replaces: None,
        }
    }

    fn hosts(members: &[Member], client: usize, name: &str) -> Option<Vec<u8>> {
        let peers: Vec<Peer> = members.iter().cloned().map(Peer::from).collect();
        let found = peers[client].resolve(&peers, name)?;
        Some((0..10).filter(|host| found.contains(&IpAddr::from([10, 0, 0, *host]))).collect())
    }

    #[test]
    fn a_client_is_known_by_each_of_its_addresses() {
        let assigned = serde_json::json!({
            "replica": {"namespace": "", "job_id": "", "name": ""},
            "node": {"network": "", "subnet": "10.0.0.0/24", "gateway": "10.0.0.254",
                "kept": "10.0.0.2", "own": "10.0.0.1", "tenure": "Held"},
            "sequence": 0, "others": [], "uses_node_subnet": true, "has_own_resolver": true,
        });
        let assigned = serde_json::from_value(assigned).unwrap();
        let peers = [Peer { assigned, ..member(1, "a", "web", &["a"], Rank::Serving).into() }];
        let found = [1, 2, 3].map(|host| find(&peers, [10, 0, 0, host].into()).is_some());
        assert_eq!(found, [true, true, false]);
    }

    #[test]
    fn a_name_stays_in_its_project_and_its_networks() {
        let mut members = vec![
            member(1, "a", "web", &["a", "shared"], Rank::Serving),
            member(2, "b", "db", &["b", "shared"], Rank::Serving),
            member(3, "b", "api", &["shared"], Rank::Serving),
            member(4, "b", "cache", &["b"], Rank::Serving),
        ];
        assert_eq!(hosts(&members, 0, "db"), Some(vec![]));
        assert_eq!(hosts(&members, 0, "API"), Some(vec![3]));
        assert_eq!(hosts(&members, 0, "cache"), None);
        members.push(member(5, "a", "db", &["a"], Rank::Unhealthy));
        assert_eq!(hosts(&members, 0, "db"), Some(vec![5]));
        "other".clone_into(&mut members[2].namespace);
        assert_eq!(hosts(&members, 0, "api"), None);
    }

    #[test]
    fn a_name_follows_the_healthy_instance_through_an_update() {
        let mut members = [
            member(1, "a", "web", &["a"], Rank::Serving),
            member(2, "a", "db", &["a"], Rank::Serving),
            member(3, "a", "db", &["a"], Rank::Standby),
        ];
        assert_eq!(hosts(&members, 0, "db"), Some(vec![2]));
        assert_eq!(hosts(&members, 2, "db"), Some(vec![3]));
        members[2].rank = Rank::Serving;
        assert_eq!(hosts(&members, 0, "db"), Some(vec![2, 3]));
        members[2].replaces = Some("2".to_owned());
        assert_eq!(hosts(&members, 0, "db"), Some(vec![3]));
    }
}
