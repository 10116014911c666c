//! Decides when servers with `bootstrap_expect` may bootstrap a cluster.
//!
//! Servers exchange the peers they know, so one seed address is enough. The server with the lowest
//! ID bootstraps once all of them know the same set and that set has the expected size. A server's
//! set only grows, so no server is counted in two sets and only one cluster forms.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use stead_raft::Member;

/// A server's description of itself and the peers it knows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PeerHello {
    pub id: u64,
    /// Random per-process ID. Empty on older servers.
    #[serde(default)]
    pub process: String,
    #[serde(rename = "standing")]
    pub state: BootstrapState,
    /// Whether the server is fenced. Its vote then does not count towards any quorum.
    #[serde(default, rename = "is_outcast")]
    pub is_fenced: bool,
    /// Known servers, including this one. For a cluster member, the members of its cluster.
    pub known: BTreeMap<u64, Member>,
}

/// A server's bootstrap mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BootstrapState {
    /// Waiting to bootstrap a cluster of `expect` servers.
    #[serde(rename = "Waits")]
    Expecting { expect: u64 },
    /// Waiting to be added to an existing cluster.
    #[serde(rename = "Joins")]
    Joining,
    /// Member of a cluster.
    #[serde(rename = "Belongs")]
    Member,
    /// A `-dev` server: an in-memory cluster of one.
    #[serde(rename = "KeepsNothing")]
    Ephemeral,
}

/// The servers discovered so far.
#[derive(Debug, Clone)]
pub(crate) struct DiscoveredPeers {
    own: u64,
    expect: u64,
    known: BTreeMap<u64, Member>,
    /// The address that each server last reported itself. In `known`, a peer's outdated copy may
    /// replace it.
    reported: BTreeMap<u64, String>,
}

/// A server's next bootstrap step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BootstrapDecision {
    /// Bootstrap a cluster with these members.
    Bootstrap(BTreeMap<u64, Member>),
    /// Wait, for the given reason.
    Wait(String),
}

impl DiscoveredPeers {
    pub(crate) fn new(own: u64, member: Member, expect: u64) -> Self {
        Self { own, expect, known: BTreeMap::from([(own, member)]), reported: BTreeMap::new() }
    }

    /// Returns every address at which a discovered server may be.
    pub(crate) fn addresses(&self) -> Vec<String> {
        let known = self.known.values().map(|member| &member.address);
        known.chain(self.reported.values()).cloned().collect()
    }

    pub(crate) fn known(&self) -> &BTreeMap<u64, Member> {
        &self.known
    }

    /// Merges the peers that another server knows. A server that returns without its data has a new
    /// ID at the same address.
    pub(crate) fn merge(&mut self, other: &PeerHello) {
        if other.state == BootstrapState::Ephemeral {
            return;
        }
        if let Some(itself) = other.known.get(&other.id) {
            self.known.retain(|id, member| {
                *id == self.own || *id == other.id || member.address != itself.address
            });
            // A server's own record is newer than any copy of it.
            if other.id != self.own {
                self.known.insert(other.id, itself.clone());
                self.reported.insert(other.id, itself.address.clone());
            }
        }
        for (id, member) in &other.known {
            // A second-hand record never replaces the server that responded at that address.
            if self.known.values().all(|known| known.address != member.address) {
                self.known.insert(*id, member.clone());
            }
        }
    }

    /// Returns why the state of `other`, which is named `peer`, rules out a bootstrap.
    fn conflict(&self, other: &PeerHello, peer: &str) -> Option<String> {
        let own = self.expect;
        match other.state {
            BootstrapState::Expecting { .. } | BootstrapState::Joining if own == 0 => None,
            BootstrapState::Expecting { expect } if expect == own => None,
            BootstrapState::Joining => Some(format!(
                "`server.bootstrap_expect` is {own} here, but server `{peer}` is waiting to join \
                 an existing cluster"
            )),
            BootstrapState::Expecting { expect } => Some(format!(
                "`server.bootstrap_expect` is {own} here and {expect} on server `{peer}`"
            )),
            BootstrapState::Member if other.known.contains_key(&self.own) => {
                Some(format!("server `{peer}` already lists this server as a member"))
            }
            BootstrapState::Member => Some(format!(
                "server `{peer}` is already in a cluster, whose leader has not added this server \
                 yet"
            )),
            BootstrapState::Ephemeral => Some(
                "a server started with -dev has no persistent state and cannot be part of a \
                 cluster"
                    .to_owned(),
            ),
        }
    }

    /// Decides on the next step from the responses of all known peers. With `expect` = 0 it never
    /// bootstraps.
    pub(crate) fn decide(&self, hellos: &[PeerHello]) -> BootstrapDecision {
        let name = |id: u64| self.known.get(&id).map_or("?", |member| member.name.as_str());
        if let Some(reason) = hellos.iter().find_map(|other| self.conflict(other, name(other.id))) {
            return BootstrapDecision::Wait(reason);
        }
        if self.expect == 0 {
            let text = "no contacted server is in a cluster; hint: to bootstrap one, set the number of \
             servers on each, such as `bootstrap_expect = 3`, or 1 for a single server";
            return BootstrapDecision::Wait(text.to_owned());
        }
        let count = self.known.len() as u64;
        if count != self.expect {
            let names: Vec<&str> = self.known.values().map(|member| member.name.as_str()).collect();
            let names = names.join(", ");
            return BootstrapDecision::Wait(format!(
                "discovered {count} of {} servers: {names}",
                self.expect
            ));
        }
        let mut names = BTreeSet::new();
        if let Some(duplicate) = self.known.values().find(|member| !names.insert(&member.name)) {
            return BootstrapDecision::Wait(format!(
                "two servers are named `{}`; hint: give each a unique `name` in its configuration",
                duplicate.name
            ));
        }
        let ids: BTreeSet<&u64> = self.known.keys().collect();
        let agrees = |id: &u64| {
            let hello = hellos.iter().find(|hello| hello.id == *id);
            hello.is_some_and(|hello| hello.known.keys().collect::<BTreeSet<_>>() == ids)
        };
        if let Some(lagging) = self.known.keys().find(|id| **id != self.own && !agrees(id)) {
            return BootstrapDecision::Wait(format!(
                "server `{}` has not discovered all peers yet",
                name(*lagging)
            ));
        }
        match self.known.first_key_value() {
            Some((first, _)) if *first != self.own => BootstrapDecision::Wait(format!(
                "waiting for server `{}` to bootstrap the cluster",
                name(*first)
            )),
            _ => BootstrapDecision::Bootstrap(self.known.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn member(id: u64) -> Member {
        let (name, address) = (format!("s{id}"), format!("10.0.0.{id}:4647"));
        Member { name, address, ..Member::default() }
    }

    fn discovered(id: u64) -> DiscoveredPeers {
        DiscoveredPeers::new(id, member(id), 3)
    }

    fn hello_from(discovered: &DiscoveredPeers) -> PeerHello {
        let state = BootstrapState::Expecting { expect: discovered.expect };
        let process = String::new();
        PeerHello {
            id: discovered.own,
            process,
            state,
            is_fenced: false,
            known: discovered.known.clone(),
        }
    }

    #[test]
    fn lowest_id_bootstraps_once_all_peers_agree() {
        let mut three = [discovered(7), discovered(2), discovered(5)];
        // Each server starts with only the second one's address.
        for other in [0, 2] {
            let (peer, reply) = (hello_from(&three[other]), hello_from(&three[1]));
            three[1].merge(&peer);
            three[other].merge(&reply);
        }
        let hellos: Vec<_> = three.iter().map(hello_from).collect();
        let early = three[1].decide(&[hellos[0].clone(), hellos[2].clone()]);
        assert_eq!(
            early,
            BootstrapDecision::Wait("server `s7` has not discovered all peers yet".to_owned())
        );
        three[0].merge(&hellos[1]);
        let hellos: Vec<_> = three.iter().map(hello_from).collect();
        let of_others = |own: usize| -> Vec<_> {
            let others = hellos.iter().enumerate().filter(|(place, _)| *place != own);
            others.map(|(_, hello)| hello.clone()).collect()
        };
        assert!(
            matches!(three[1].decide(&of_others(1)), BootstrapDecision::Bootstrap(all) if all.len() == 3)
        );
        let waits =
            BootstrapDecision::Wait("waiting for server `s2` to bootstrap the cluster".to_owned());
        assert_eq!(three[0].decide(&of_others(0)), waits);
    }

    #[test]
    fn cluster_members_and_dev_servers_block_bootstrap() {
        let mut own = discovered(1);
        for (state, expected) in [
            (BootstrapState::Member, "is already in a cluster"),
            (BootstrapState::Ephemeral, "-dev has no persistent state"),
            (BootstrapState::Expecting { expect: 5 }, "is 3 here and 5 on server `s2`"),
        ] {
            let known = BTreeMap::from([(2, member(2))]);
            let other = PeerHello { id: 2, process: String::new(), state, is_fenced: false, known };
            own.merge(&other);
            let BootstrapDecision::Wait(reason) = own.decide(&[other]) else { panic!("{state:?}") };
            assert!(reason.contains(expected), "{reason}");
        }
        let old = hello_from(&own);
        own.merge(&hello_from(&DiscoveredPeers::new(9, member(2), 3)));
        own.merge(&old);
        assert_eq!(
            own.known.keys().collect::<Vec<_>>(),
            [&1, &9],
            "server 9 replaces server 2, which lost its data"
        );
    }

    #[test]
    fn joining_server_waits_and_never_bootstraps() {
        let own = DiscoveredPeers::new(1, member(1), 0);
        let other = |state, ids: &[u64]| {
            let known = ids.iter().map(|id| (*id, member(*id))).collect();
            PeerHello { id: 2, process: String::new(), state, is_fenced: false, known }
        };
        for (hellos, expected) in [
            (vec![], "no contacted server is in a cluster"),
            (vec![other(BootstrapState::Joining, &[2])], "no contacted server is in a cluster"),
            (vec![other(BootstrapState::Member, &[2])], "has not added this server yet"),
            (vec![other(BootstrapState::Member, &[1, 2])], "server `?` already lists this server"),
        ] {
            let BootstrapDecision::Wait(reason) = own.decide(&hellos) else { panic!("{hellos:?}") };
            assert!(reason.contains(expected), "{reason}");
        }
        let decision = discovered(3).decide(&[other(BootstrapState::Joining, &[2])]);
        assert!(
            matches!(decision, BootstrapDecision::Wait(reason) if reason.contains("is waiting to join"))
        );
    }

    #[test]
    fn hello_keeps_the_wire_format_of_version_0_1() {
        for (state, encoded) in [
            (BootstrapState::Expecting { expect: 3 }, r#"{"Waits":{"expect":3}}"#),
            (BootstrapState::Joining, r#""Joins""#),
            (BootstrapState::Member, r#""Belongs""#),
            (BootstrapState::Ephemeral, r#""KeepsNothing""#),
        ] {
            let (process, known) = ("p".to_owned(), BTreeMap::new());
            let hello = PeerHello { id: 7, process, state, is_fenced: true, known };
            let json = format!(
                r#"{{"id":7,"process":"p","standing":{encoded},"is_outcast":true,"known":{{}}}}"#
            );
            assert_eq!(serde_json::to_string(&hello).unwrap(), json);
            assert_eq!(serde_json::from_str::<PeerHello>(&json).unwrap(), hello);
        }
    }

    proptest! {
        /// Five servers that each expect three never bootstrap overlapping clusters, in any
        /// discovery order.
        #[test]
        fn no_server_is_in_two_clusters(exchanges in proptest::collection::vec((0usize..5, 0usize..5), 0..40)) {
            let mut servers: Vec<DiscoveredPeers> = (1..=5).map(discovered).collect();
            let mut bootstrapped: Vec<BTreeSet<u64>> = Vec::new();
            for (a, b) in exchanges {
                let (peer, reply) = (hello_from(&servers[a]), hello_from(&servers[b]));
                servers[b].merge(&peer);
                servers[a].merge(&reply);
                let others = servers[a].known.keys().filter(|id| **id != servers[a].own);
                let hellos: Vec<_> =
                    others.map(|id| hello_from(&servers[usize::try_from(*id).unwrap() - 1])).collect();
                if let BootstrapDecision::Bootstrap(all) = servers[a].decide(&hellos) {
                    let all: BTreeSet<u64> = all.into_keys().collect();
                    prop_assert!(bootstrapped.iter().all(|known| *known == all || known.is_disjoint(&all)));
                    bootstrapped.push(all);
                }
            }
        }
    }

    #[test]
    fn renamed_server_replaces_its_old_record() {
        let mut discovered = DiscoveredPeers::new(1, member(1), 2);
        let hello_named = |name: &str| {
            let itself = Member { name: name.to_owned(), ..member(2) };
            let (process, known) = (String::new(), [(2, itself)].into());
            PeerHello {
                id: 2,
                process,
                state: BootstrapState::Expecting { expect: 2 },
                is_fenced: false,
                known,
            }
        };
        discovered.merge(&hello_named(&member(1).name));
        let decide = discovered.decide(&[]);
        assert!(
            matches!(&decide, BootstrapDecision::Wait(reason) if reason.contains("a unique `name`")),
            "{decide:?}"
        );
        discovered.merge(&hello_named("other"));
        assert_eq!(discovered.known()[&2].name, "other");
    }
}
