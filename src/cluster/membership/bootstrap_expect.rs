//! ◆ Servers that are to found a cluster together, and when one of them may.
//!
//! Each has the others' addresses, or of one that has them; whom one knows all soon know. The one with the lowest id
//! founds, once all of them know the same servers and these are as many as expected. Whom a server knows only grows, so
//! no server can be counted in two circles, and there is never a second cluster.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use stead_raft::Member;

/// What a server tells of itself and of whom it knows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Introduction {
    pub id: u64,
    /// Its process, by a name that no other has; servers of an earlier version do not say it.
    #[serde(default)]
    pub process: String,
    pub standing: Standing,
    /// Whether its cluster goes on without it: it has no vote that helps anybody.
    #[serde(default)]
    pub is_outcast: bool,
    /// Itself too; of a server that belongs to a cluster, those in it.
    pub known: BTreeMap<u64, Member>,
}

/// What a server is before it is asked to found anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Standing {
    /// It waits for a cluster of so many servers.
    Waits { expect: u64 },
    /// It waits to be taken into a cluster that is there.
    Joins,
    /// It belongs to a cluster.
    Belongs,
    /// It is a cluster of its own that ends with its process.
    KeepsNothing,
}

/// The servers that one knows.
#[derive(Debug, Clone)]
pub(in crate::cluster) struct Circle {
    own: u64,
    expect: u64,
    known: BTreeMap<u64, Member>,
}

/// What a server does now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::cluster) enum Verdict {
    /// It founds a cluster of these.
    Found(BTreeMap<u64, Member>),
    /// It waits, and this is why.
    Wait(String),
}

impl Circle {
    pub(in crate::cluster) fn new(own: u64, member: Member, expect: u64) -> Self {
        Self { own, expect, known: BTreeMap::from([(own, member)]) }
    }

    pub(in crate::cluster) fn known(&self) -> &BTreeMap<u64, Member> {
        &self.known
    }

    /// Takes in whom another server knows. One that comes back without its data is another server at the same address.
    pub(in crate::cluster) fn meet(&mut self, other: &Introduction) {
        if other.standing == Standing::KeepsNothing {
            return;
        }
        if let Some(itself) = other.known.get(&other.id) {
            self.known.retain(|id, member| {
                *id == self.own || *id == other.id || member.address != itself.address
            });
            // What it says of itself is newer than what anybody remembers.
            if other.id != self.own {
                self.known.insert(other.id, itself.clone());
            }
        }
        for (id, member) in &other.known {
            // What others remember of an address is older than who answered there.
            if self.known.values().all(|known| known.address != member.address) {
                self.known.insert(*id, member.clone());
            }
        }
    }

    /// What to do after everybody known was asked. One that expects nobody founds nothing.
    pub(in crate::cluster) fn verdict(&self, answers: &[Introduction]) -> Verdict {
        let name = |id: u64| self.known.get(&id).map_or("?", |member| member.name.as_str());
        for other in answers {
            let told = name(other.id);
            match other.standing {
                Standing::Waits { .. } | Standing::Joins if self.expect == 0 => {}
                Standing::Waits { expect } if expect == self.expect => {}
                Standing::Joins => {
                    return Verdict::Wait(format!(
                        "`server.bootstrap_expect` is {} here, and server `{told}` waits to be taken in",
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
                    return Verdict::Wait(format!("server `{told}` knows this one"));
                }
                Standing::Belongs => {
                    return Verdict::Wait(format!(
                        "server `{told}` belongs to one already, whose leader has not taken this one in yet"
                    ));
                }
                Standing::KeepsNothing => {
                    return Verdict::Wait(
                        "a server that was started with -dev keeps nothing and takes part in no cluster"
                            .to_owned(),
                    );
                }
            }
        }
        if self.expect == 0 {
            let text = "no server that was asked belongs to one; to found one, say on each how many, as in `bootstrap_expect = 3`";
            return Verdict::Wait(text.to_owned());
        }
        let count = self.known.len() as u64;
        if count != self.expect {
            let names: Vec<&str> = self.known.values().map(|member| member.name.as_str()).collect();
            let names = names.join(", ");
            return Verdict::Wait(format!("{count} of {} servers are there: {names}", self.expect));
        }
        let mut names = BTreeSet::new();
        if let Some(twice) = self.known.values().find(|member| !names.insert(&member.name)) {
            return Verdict::Wait(format!(
                "two of them are called `{}`: give each another `name` in its configuration",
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
                "server `{}` does not know the others yet",
                name(*silent)
            ));
        }
        match self.known.first_key_value() {
            Some((first, _)) if *first != self.own => {
                Verdict::Wait(format!("server `{}` is to found it", name(*first)))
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
        // Everybody knows the second only.
        for other in [0, 2] {
            let (told, asked) = (introduction(&three[other]), introduction(&three[1]));
            three[1].meet(&told);
            three[other].meet(&asked);
        }
        let answers: Vec<_> = three.iter().map(introduction).collect();
        let early = three[1].verdict(&[answers[0].clone(), answers[2].clone()]);
        assert_eq!(early, Verdict::Wait("server `s7` does not know the others yet".to_owned()));
        three[0].meet(&answers[1]);
        let answers: Vec<_> = three.iter().map(introduction).collect();
        let of_others = |own: usize| -> Vec<_> {
            let others = answers.iter().enumerate().filter(|(place, _)| *place != own);
            others.map(|(_, answer)| answer.clone()).collect()
        };
        assert!(matches!(three[1].verdict(&of_others(1)), Verdict::Found(all) if all.len() == 3));
        let waits = Verdict::Wait("server `s2` is to found it".to_owned());
        assert_eq!(three[0].verdict(&of_others(0)), waits);
    }

    #[test]
    fn whoever_belongs_elsewhere_or_keeps_nothing_is_no_founder() {
        let mut own = circle(1);
        for (standing, said) in [
            (Standing::Belongs, "belongs to one already"),
            (Standing::KeepsNothing, "-dev keeps nothing"),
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
        assert_eq!(own.known.keys().collect::<Vec<_>>(), [&1, &9], "it lost its data");
    }

    #[test]
    fn who_joins_founds_nothing_and_waits_until_it_is_known() {
        let own = Circle::new(1, member(1), 0);
        let other = |standing, ids: &[u64]| {
            let known = ids.iter().map(|id| (*id, member(*id))).collect();
            Introduction { id: 2, process: String::new(), standing, is_outcast: false, known }
        };
        for (answers, said) in [
            (vec![], "no server that was asked belongs to one"),
            (vec![other(Standing::Joins, &[2])], "no server that was asked belongs to one"),
            (vec![other(Standing::Belongs, &[2])], "has not taken this one in yet"),
            (vec![other(Standing::Belongs, &[1, 2])], "server `?` knows this one"),
        ] {
            let Verdict::Wait(why) = own.verdict(&answers) else { panic!("{answers:?}") };
            assert!(why.contains(said), "{why}");
        }
        let founds = circle(3).verdict(&[other(Standing::Joins, &[2])]);
        assert!(matches!(founds, Verdict::Wait(why) if why.contains("waits to be taken in")));
    }

    proptest! {
        /// Whatever order five servers meet in, with three expected: no two found clusters that share a server.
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
            matches!(&verdict, Verdict::Wait(why) if why.contains("another `name`")),
            "{verdict:?}"
        );
        circle.meet(&say("other"));
        assert_eq!(circle.known()[&2].name, "other");
    }
}
