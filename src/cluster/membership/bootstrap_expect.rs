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
pub(crate) struct Introduction {
    pub id: u64,
    /// Random per-process ID. Empty on older servers.
    #[serde(default)]
    pub process: String,
    pub standing: Standing,
    /// Whether the server is fenced. Its vote then does not count towards any quorum.
    #[serde(default)]
    pub is_outcast: bool,
    /// Known servers, including this one. For a cluster member, the members of its cluster.
    pub known: BTreeMap<u64, Member>,
}

/// A server's bootstrap mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Standing {
    /// Waiting to bootstrap a cluster of `expect` servers.
    Waits { expect: u64 },
    /// Waiting to be added to an existing cluster.
    Joins,
    /// Member of a cluster.
    Belongs,
    /// A `-dev` server: an in-memory cluster of one.
    KeepsNothing,
}

/// The servers discovered so far.
#[derive(Debug, Clone)]
pub(in crate::cluster) struct Circle {
    own: u64,
    expect: u64,
    known: BTreeMap<u64, Member>,
}

/// A server's next bootstrap step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::cluster) enum Verdict {
    /// Bootstrap a cluster with these members.
    Found(BTreeMap<u64, Member>),
    /// Wait, for the given reason.
    Wait(String),
}

impl Circle {
    pub(in crate::cluster) fn new(own: u64, member: Member, expect: u64) -> Self {
        Self { own, expect, known: BTreeMap::from([(own, member)]) }
    }

    pub(in crate::cluster) fn known(&self) -> &BTreeMap<u64, Member> {
        &self.known
    }

    /// Merges the peers that another server knows. A server that returns without its data has a new
    /// ID at the same address.
    pub(in crate::cluster) fn meet(&mut self, other: &Introduction) {
        if other.standing == Standing::KeepsNothing {
            return;
        }
        if let Some(itself) = other.known.get(&other.id) {
            self.known.retain(|id, member| {
                *id == self.own || *id == other.id || member.address != itself.address
            });
            // A server's own record is newer than any copy of it.
            if other.id != self.own {
                self.known.insert(other.id, itself.clone());
            }
        }
        for (id, member) in &other.known {
            // A second-hand record never replaces the server that responded at that address.
            if self.known.values().all(|known| known.address != member.address) {
                self.known.insert(*id, member.clone());
            }
        }
    }

    /// Decides on the next step from the responses of all known peers. With `expect` = 0 it never
    /// bootstraps.
    pub(in crate::cluster) fn verdict(&self, answers: &[Introduction]) -> Verdict {
        let name = |id: u64| self.known.get(&id).map_or("?", |member| member.name.as_str());
        for other in answers {
            let told = name(other.id);
            match other.standing {
                Standing::Waits { .. } | Standing::Joins if self.expect == 0 => {}
                Standing::Waits { expect } if expect == self.expect => {}
                Standing::Joins => {
                    return Verdict::Wait(format!(
                        "`server.bootstrap_expect` is {} here, but server `{told}` is waiting \
                         to join an existing cluster",
                        self.expect
                    ));
                }
                Standing::Waits { expect } => {
                    return Verdict::Wait(format!(
                        "`server.bootstrap_expect` is {} here and {expect} on server `{told}`",
                        self.expect
                    ));
                }
                Standing::Belongs if other.known.contains_key(&self.own) => {
                    return Verdict::Wait(format!("server `{told}` already lists this server as a member"));
                }
                Standing::Belongs => {
                    return Verdict::Wait(format!(
                        "server `{told}` is already in a cluster, whose leader has not added \
                         this server yet"
                    ));
                }
                Standing::KeepsNothing => {
                    return Verdict::Wait(
                        "a server started with -dev has no persistent state and cannot be \
                         part of a cluster"
                            .to_owned(),
                    );
                }
            }
        }
        if self.expect == 0 {
            let text = "no contacted server is in a cluster; hint: to bootstrap one, set the number of \
             servers on each, such as `bootstrap_expect = 3`";
            return Verdict::Wait(text.to_owned());
        }
        let count = self.known.len() as u64;
        if count != self.expect {
            let names: Vec<&str> = self.known.values().map(|member| member.name.as_str()).collect();
            let names = names.join(", ");
            return Verdict::Wait(format!("discovered {count} of {} servers: {names}", self.expect));
        }
        let mut names = BTreeSet::new();
        if let Some(twice) = self.known.values().find(|member| !names.insert(&member.name)) {
            return Verdict::Wait(format!(
                "two servers are named `{}`; hint: give each a unique `name` in its configuration",
                twice.name
            ));
        }
        let ids: BTreeSet<&u64> = self.known.keys().collect();
        let agrees = |id: &u64| {
            let answer = answers.iter().find(|answer| answer.id == *id);
            answer.is_some_and(|answer| answer.known.keys().collect::<BTreeSet<_>>() == ids)
        };
        if let Some(silent) = self.known.keys().find(|id| **id != self.own && !agrees(id)) {
            return Verdict::Wait(format!(
                "server `{}` has not discovered all peers yet",
                name(*silent)
            ));
        }
        match self.known.first_key_value() {
            Some((first, _)) if *first != self.own => {
                Verdict::Wait(format!("waiting for server `{}` to bootstrap the cluster", name(*first)))
            }
            _ => Verdict::Found(self.known.clone()),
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

    fn circle(id: u64) -> Circle {
        Circle::new(id, member(id), 3)
    }

    fn introduction(circle: &Circle) -> Introduction {
        let standing = Standing::Waits { expect: circle.expect };
        let process = String::new();
        Introduction {
            id: circle.own,
            process,
            standing,
            is_outcast: false,
            known: circle.known.clone(),
        }
    }

    #[test]
    fn one_of_three_founds_once_all_know_all() {
        let mut three = [circle(7), circle(2), circle(5)];
        // Each server starts with only the second one's address.
        for other in [0, 2] {
            let (told, asked) = (introduction(&three[other]), introduction(&three[1]));
            three[1].meet(&told);
            three[other].meet(&asked);
        }
        let answers: Vec<_> = three.iter().map(introduction).collect();
        let early = three[1].verdict(&[answers[0].clone(), answers[2].clone()]);
        assert_eq!(early, Verdict::Wait("server `s7` has not discovered all peers yet".to_owned()));
        three[0].meet(&answers[1]);
        let answers: Vec<_> = three.iter().map(introduction).collect();
        let of_others = |own: usize| -> Vec<_> {
            let others = answers.iter().enumerate().filter(|(place, _)| *place != own);
            others.map(|(_, answer)| answer.clone()).collect()
        };
        assert!(matches!(three[1].verdict(&of_others(1)), Verdict::Found(all) if all.len() == 3));
        let waits = Verdict::Wait("waiting for server `s2` to bootstrap the cluster".to_owned());
        assert_eq!(three[0].verdict(&of_others(0)), waits);
    }

    #[test]
    fn whoever_belongs_elsewhere_or_keeps_nothing_is_no_founder() {
        let mut own = circle(1);
        for (standing, said) in [
            (Standing::Belongs, "is already in a cluster"),
            (Standing::KeepsNothing, "-dev has no persistent state"),
            (Standing::Waits { expect: 5 }, "is 3 here and 5 on server `s2`"),
        ] {
            let known = BTreeMap::from([(2, member(2))]);
            let other =
                Introduction { id: 2, process: String::new(), standing, is_outcast: false, known };
            own.meet(&other);
            let Verdict::Wait(why) = own.verdict(&[other]) else { panic!("{standing:?}") };
            assert!(why.contains(said), "{why}");
        }
        let old = introduction(&own);
        own.meet(&introduction(&Circle::new(9, member(2), 3)));
        own.meet(&old);
        assert_eq!(own.known.keys().collect::<Vec<_>>(), [&1, &9], "server 9 replaces server 2, which lost its data");
    }

    #[test]
    fn who_joins_founds_nothing_and_waits_until_it_is_known() {
        let own = Circle::new(1, member(1), 0);
        let other = |standing, ids: &[u64]| {
            let known = ids.iter().map(|id| (*id, member(*id))).collect();
            Introduction { id: 2, process: String::new(), standing, is_outcast: false, known }
        };
        for (answers, said) in [
            (vec![], "no contacted server is in a cluster"),
            (vec![other(Standing::Joins, &[2])], "no contacted server is in a cluster"),
            (vec![other(Standing::Belongs, &[2])], "has not added this server yet"),
            (vec![other(Standing::Belongs, &[1, 2])], "server `?` already lists this server"),
        ] {
            let Verdict::Wait(why) = own.verdict(&answers) else { panic!("{answers:?}") };
            assert!(why.contains(said), "{why}");
        }
        let founds = circle(3).verdict(&[other(Standing::Joins, &[2])]);
        assert!(matches!(founds, Verdict::Wait(why) if why.contains("is waiting to join")));
    }

    proptest! {
        /// Five servers that each expect three never bootstrap overlapping clusters, in any
        /// discovery order.
        #[test]
        fn no_server_is_in_two_clusters(meetings in proptest::collection::vec((0usize..5, 0usize..5), 0..40)) {
            let mut servers: Vec<Circle> = (1..=5).map(circle).collect();
            let mut founded: Vec<BTreeSet<u64>> = Vec::new();
            for (a, b) in meetings {
                let (told, asked) = (introduction(&servers[a]), introduction(&servers[b]));
                servers[b].meet(&told);
                servers[a].meet(&asked);
                let others = servers[a].known.keys().filter(|id| **id != servers[a].own);
                let answers: Vec<_> =
                    others.map(|id| introduction(&servers[usize::try_from(*id).unwrap() - 1])).collect();
                if let Verdict::Found(all) = servers[a].verdict(&answers) {
                    let all: BTreeSet<u64> = all.into_keys().collect();
                    prop_assert!(founded.iter().all(|known| *known == all || known.is_disjoint(&all)));
                    founded.push(all);
                }
            }
        }
    }

    #[test]
    fn a_server_that_was_given_another_name_is_called_so() {
        let mut circle = Circle::new(1, member(1), 2);
        let say = |name: &str| {
            let itself = Member { name: name.to_owned(), ..member(2) };
            let (process, known) = (String::new(), [(2, itself)].into());
            Introduction {
                id: 2,
                process,
                standing: Standing::Waits { expect: 2 },
                is_outcast: false,
                known,
            }
        };
        circle.meet(&say(&member(1).name));
        let verdict = circle.verdict(&[]);
        assert!(
            matches!(&verdict, Verdict::Wait(why) if why.contains("a unique `name`")),
            "{verdict:?}"
        );
        circle.meet(&say("other"));
        assert_eq!(circle.known()[&2].name, "other");
    }
}
