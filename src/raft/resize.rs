//! ◆ How many servers vote: from one to three, and back.
//!
//! ```text
//!              enough others are there, have caught up and are well
//!  one voter ─────────────────────────────────────────────────────▶ one joint change ──▶ three voters
//!     ▲  others learn, and count for nothing                                                  │
//!     └───────────────────────── one joint change ◀───────────────────────────────────────────┘
//! ```
//!
//! Nothing is remembered: what to do follows from the members as they are. So whoever looks next, after any crash, goes on
//! where it was left. Two voters bear the loss of none, so they are never where it rests.

use std::collections::BTreeSet;

/// Entries that a server may lack and still count as caught up: the log goes on while it is looked at.
const CLOSE: u64 = 256;

/// A server, as the leader sees it now.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Seat {
    /// Its identity.
    pub id: u64,
    /// Its name, for people.
    pub name: String,
    /// Whether it counts for a quorum.
    pub is_voter: bool,
    /// Whether it leads.
    pub is_leader: bool,
    /// How many entries of the log it lacks; none when it has told of none yet.
    pub behind: Option<u64>,
    /// Of a snapshot that is on its way to it: the rows it has, and how many there are.
    pub rows: Option<(u64, u64)>,
    /// Why it should not vote: not reached, another version, a wrong clock.
    pub fault: Option<String>,
}

impl Seat {
    /// What keeps it from voting.
    fn obstacle(&self) -> Option<String> {
        if self.is_leader {
            return None;
        }
        match (&self.fault, self.behind) {
            (Some(fault), _) => Some(format!("`{}`: {fault}", self.name)),
            (None, None) => {
                let far = self.rows.map(|(sent, all)| format!(": {sent} of {all} rows"));
                Some(format!("`{}` is given the state{}", self.name, far.unwrap_or_default()))
            }
            (None, Some(behind)) if behind > CLOSE => {
                Some(format!("`{}` lacks {behind} entries of the log", self.name))
            }
            (None, Some(_)) => None,
        }
    }
}

/// What to do now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Look again soon; for people, why.
    Wait(String),
    /// Make exactly these the voters, in one joint change. All others learn.
    Change(BTreeSet<u64>),
    /// It is as it was asked for.
    Done,
    /// That cannot be asked for.
    Refuse(String),
}

/// What to do for `to` servers to vote. While members are changed `is_changing`.
pub fn next(seats: &[Seat], is_changing: bool, to: usize) -> Step {
    if to == 0 {
        return Step::Refuse("a cluster has at least one voting server".to_owned());
    }
    if to.is_multiple_of(2) {
        let (fewer, borne) = (to - 1, (to - 1) / 2);
        let text = format!(
            "{to} voting servers go on without {borne} of them at most, as {fewer} would; ask for an odd number"
        );
        return Step::Refuse(text);
    }
    if is_changing {
        return Step::Wait("the voters are being changed".to_owned());
    }
    // The leader first, for it stays; then those who vote already.
    let mut fit: Vec<&Seat> = seats.iter().filter(|seat| seat.obstacle().is_none()).collect();
    fit.sort_by_key(|seat| (!seat.is_leader, !seat.is_voter, seat.id));
    let voters = seats.iter().filter(|seat| seat.is_voter).count();
    let fit_voters = fit.iter().filter(|seat| seat.is_voter).count();
    // One that is lost keeps its vote until it is back or another takes it over. Until then no further one may be lost: that is not done.
    if voters == to && fit_voters == to {
        return Step::Done;
    }
    if fit.len() >= to {
        return Step::Change(fit.into_iter().take(to).map(|seat| seat.id).collect());
    }
    let mut reasons: Vec<String> = seats.iter().filter_map(Seat::obstacle).collect();
    if seats.len() < to {
        let missing = to - seats.len();
        let noun = if missing == 1 { "server has" } else { "servers have" };
        reasons.insert(0, format!("{missing} more {noun} to join"));
    }
    Step::Wait(reasons.join("; "))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn seat(id: u64, is_voter: bool) -> Seat {
        let (name, behind) = (format!("s{id}"), Some(0));
        Seat { id, name, is_voter, is_leader: id == 1, behind, ..Seat::default() }
    }

    #[test]
    fn one_becomes_three_when_both_others_are_well() {
        let alone = [seat(1, true)];
        assert_eq!(next(&alone, false, 3), Step::Wait("2 more servers have to join".into()));
        let mut three = [seat(1, true), seat(2, false), seat(3, false)];
        three[1].behind = None;
        three[2].fault = Some("its clock is 9 s ahead".into());
        let text = "`s2` is given the state; `s3`: its clock is 9 s ahead";
        assert_eq!(next(&three, false, 3), Step::Wait(text.into()));
        let three = [seat(1, true), seat(2, false), seat(3, false)];
        assert_eq!(next(&three, false, 3), Step::Change([1, 2, 3].into()));
        assert_eq!(next(&three, false, 1), Step::Done);
        assert!(matches!(next(&three, false, 2), Step::Refuse(why) if why.contains("odd")));
        let mut lost = vec![seat(1, true), seat(2, true), seat(3, true)];
        lost[1].fault = Some("not reached".into());
        assert_eq!(next(&lost, false, 3), Step::Wait("`s2`: not reached".into()));
        lost.push(Seat { behind: None, ..seat(4, false) });
        assert!(
            matches!(next(&lost, false, 3), Step::Wait(why) if why.contains("given the state"))
        );
        lost[3].behind = Some(0);
        assert_eq!(next(&lost, false, 3), Step::Change([1, 3, 4].into()));
        let grown = [seat(1, true), seat(2, true), seat(3, true)];
        assert_eq!(next(&grown, false, 1), Step::Change([1].into()));
    }

    /// Servers that may crash at any moment, and messages that may get lost.
    #[derive(Debug)]
    struct World {
        /// Two sets while they change.
        voters: Vec<BTreeSet<u64>>,
        joined: BTreeSet<u64>,
        down: BTreeSet<u64>,
        leader: u64,
    }

    #[derive(Debug, Clone, Copy)]
    enum Fate {
        /// The command looks, and what it asks for happens.
        Done,
        /// What it asks for gets lost.
        Lost,
        /// The leader dies when the change is half done.
        Half,
        Join(u64),
        Crash(u64),
        Start(u64),
        /// Somebody asks for another number.
        Ask(usize),
    }

    fn fate() -> impl Strategy<Value = Fate> {
        prop_oneof![
            4 => Just(Fate::Done),
            1 => Just(Fate::Lost),
            2 => Just(Fate::Half),
            2 => (2..=4_u64).prop_map(Fate::Join),
            2 => (1..=4_u64).prop_map(Fate::Crash),
            3 => (1..=4_u64).prop_map(Fate::Start),
            1 => prop_oneof![Just(1), Just(3)].prop_map(Fate::Ask),
        ]
    }

    impl World {
        fn has_quorum(&self) -> bool {
            let lives = |set: &BTreeSet<u64>| set.difference(&self.down).count() * 2 > set.len();
            self.voters.iter().all(lives)
        }

        /// As raft does: a live voter leads when a quorum lives, and ends a change that was left half done.
        fn elect(&mut self) {
            if !self.has_quorum() {
                return;
            }
            let voters: BTreeSet<u64> = self.voters.iter().flatten().copied().collect();
            if self.down.contains(&self.leader) || !voters.contains(&self.leader) {
                self.leader = *voters.difference(&self.down).next().unwrap();
            }
            self.voters = vec![self.voters.last().unwrap().clone()];
            if !self.voters[0].contains(&self.leader) {
                self.leader = *self.voters[0].difference(&self.down).next().unwrap();
            }
        }

        fn look(&self, to: usize) -> Step {
            let seats: Vec<Seat> = self
                .joined
                .iter()
                .map(|id| {
                    let is_down = self.down.contains(id);
                    let fault = is_down.then(|| "not reached".to_owned());
                    let is_leader = *id == self.leader;
                    Seat { is_leader, fault, ..seat(*id, self.voters[0].contains(id)) }
                })
                .collect();
            next(&seats, self.voters.len() > 1, to)
        }

        fn meet(&mut self, fate: Fate, to: &mut usize) {
            match fate {
                Fate::Join(id) => drop(self.joined.insert(id)),
                Fate::Crash(id) => drop(self.down.insert(id)),
                Fate::Start(id) => drop(self.down.remove(&id)),
                Fate::Ask(other) => *to = other,
                Fate::Lost => {}
                Fate::Done | Fate::Half => {
                    if !self.has_quorum() || self.down.contains(&self.leader) {
                        return;
                    }
                    let Step::Change(voters) = self.look(*to) else { return };
                    assert!(voters.contains(&self.leader) && voters.is_subset(&self.joined));
                    self.voters.push(voters);
                    if matches!(fate, Fate::Half) {
                        self.down.insert(self.leader);
                    }
                }
            }
            self.elect();
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(10_000))]
        #[test]
        fn it_rests_at_one_or_three_whatever_dies(fates in proptest::collection::vec(fate(), 0..40)) {
            let joined = BTreeSet::from([1]);
            let mut world = World { voters: vec![joined.clone()], joined, down: BTreeSet::new(), leader: 1 };
            let mut to = 3;
            for fate in fates {
                world.meet(fate, &mut to);
                for set in &world.voters {
                    prop_assert!([1, 3].contains(&set.len()), "{world:?}");
                }
                let has_way = world.voters.len() == 1 || !world.has_quorum();
                prop_assert!(has_way, "it rests half way although it could go on: {world:?}");
            }
            // Once everybody is there, the command gets to its end.
            world.down.clear();
            world.elect();
            for fate in [Fate::Join(2), Fate::Join(3), Fate::Done] {
                world.meet(fate, &mut to);
            }
            prop_assert_eq!((world.voters.len(), world.voters[0].len()), (1, to));
            prop_assert_eq!(world.look(to), Step::Done);
        }
    }
}
