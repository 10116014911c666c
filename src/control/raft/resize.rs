//! Plans the change from one voter to three, and back.
//!
//! ```text
//!             enough learners have joined, caught up and are healthy
//! one voter ───────────────────────────────────────────────▶ joint change ──▶ three voters
//!    ▲  other servers are learners                                                  │
//!    └───────────────────────────── joint change ◀──────────────────────────────────┘
//! ```
//!
//! The planner is stateless: the next step depends only on the current members, so any leader can
//! resume after a crash. Two voters tolerate no failure, so the cluster never stays at two.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_sys::sort::Order as _;

/// Entries that a server may lag and still count as caught up. The log keeps growing during the
/// check.
const MAX_LAG_ENTRIES: u64 = 256;

/// The leader's current view of a server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServerStatus {
    /// Server ID.
    pub id: u64,
    /// Human-readable name.
    pub name: String,
    /// Whether the server counts towards the quorum.
    pub is_voter: bool,
    /// Whether the server is the leader.
    pub is_leader: bool,
    /// Replication lag in entries. `None` until the server acknowledges an entry.
    pub behind: Option<u64>,
    /// Rows received and total rows, while a snapshot is being sent.
    pub rows: Option<(u64, u64)>,
    /// Reason why the server should not vote, such as being unreachable, a different version or
    /// clock skew.
    pub fault: Option<String>,
}

impl ServerStatus {
    /// Returns the reason why the server cannot vote yet.
    fn obstacle(&self) -> Option<String> {
        if self.is_leader {
            return None;
        }
        match (&self.fault, self.behind) {
            (Some(fault), _) => Some(format!("`{}`: {fault}", self.name)),
            (None, None) => {
                let progress = self.rows.map(|(sent, all)| format!(": {sent} of {all} rows"));
                Some(format!(
                    "`{}` is receiving the state{}",
                    self.name,
                    progress.unwrap_or_default()
                ))
            }
            (None, Some(behind)) if behind > MAX_LAG_ENTRIES => {
                Some(format!("`{}` is {behind} log entries behind", self.name))
            }
            (None, Some(_)) => None,
        }
    }
}

/// The next step of a resize.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Check again soon. Holds the human-readable reason.
    Wait(String),
    /// Make exactly these servers the voters, in one joint change. All others become learners.
    Change(BTreeSet<u64>),
    /// The cluster has the requested number of healthy voters.
    Done,
    /// The requested number is invalid.
    Refuse(String),
}

/// Returns the next step towards `to` voters. `is_changing` is true during a joint membership
/// change.
pub fn next(servers: &[ServerStatus], is_changing: bool, to: usize) -> Step {
    if to == 0 {
        return Step::Refuse("a cluster needs at least one voter".to_owned());
    }
    if to.is_multiple_of(2) {
        let (fewer, tolerated) = (to - 1, (to - 1) / 2);
        let text = format!(
            "{to} voters tolerate {tolerated} failures, the same as {fewer}; hint: choose an odd \
             number"
        );
        return Step::Refuse(text);
    }
    if is_changing {
        return Step::Wait("a voter change is in progress".to_owned());
    }
    // Prefer the leader, which stays, and then the current voters.
    let mut fit: Vec<&ServerStatus> =
        servers.iter().filter(|server| server.obstacle().is_none()).collect();
    fit.order_by_key(|server| (!server.is_leader, !server.is_voter, server.id));
    let voters = servers.iter().filter(|server| server.is_voter).count();
    let fit_voters = fit.iter().filter(|server| server.is_voter).count();
    // A lost voter keeps its vote until it returns or is replaced. Until then the cluster tolerates
    // fewer failures, so the resize is not done.
    if voters == to && fit_voters == to {
        return Step::Done;
    }
    if fit.len() >= to {
        return Step::Change(fit.into_iter().take(to).map(|server| server.id).collect());
    }
    let mut reasons: Vec<String> = servers.iter().filter_map(ServerStatus::obstacle).collect();
    if servers.len() < to {
        let missing = to - servers.len();
        let noun = if missing == 1 { "server" } else { "servers" };
        reasons.insert(0, format!("{missing} more {noun} must join"));
    }
    Step::Wait(reasons.join("; "))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn server(id: u64, is_voter: bool) -> ServerStatus {
        let (name, behind) = (format!("s{id}"), Some(0));
        ServerStatus { id, name, is_voter, is_leader: id == 1, behind, ..ServerStatus::default() }
    }

    #[test]
    fn grows_to_three_once_both_learners_are_healthy() {
        let alone = [server(1, true)];
        assert_eq!(next(&alone, false, 3), Step::Wait("2 more servers must join".into()));
        let mut three = [server(1, true), server(2, false), server(3, false)];
        three[1].behind = None;
        three[2].fault = Some("its clock is 9 s ahead".into());
        let text = "`s2` is receiving the state; `s3`: its clock is 9 s ahead";
        assert_eq!(next(&three, false, 3), Step::Wait(text.into()));
        let three = [server(1, true), server(2, false), server(3, false)];
        assert_eq!(next(&three, false, 3), Step::Change([1, 2, 3].into()));
        assert_eq!(next(&three, false, 1), Step::Done);
        assert!(matches!(next(&three, false, 2), Step::Refuse(reason) if reason.contains("odd")));
        let mut lost = vec![server(1, true), server(2, true), server(3, true)];
        lost[1].fault = Some("unreachable".into());
        assert_eq!(next(&lost, false, 3), Step::Wait("`s2`: unreachable".into()));
        lost.push(ServerStatus { behind: None, ..server(4, false) });
        assert!(
            matches!(next(&lost, false, 3), Step::Wait(reason) if reason.contains("receiving the state"))
        );
        lost[3].behind = Some(0);
        assert_eq!(next(&lost, false, 3), Step::Change([1, 3, 4].into()));
        let grown = [server(1, true), server(2, true), server(3, true)];
        assert_eq!(next(&grown, false, 1), Step::Change([1].into()));
    }

    /// Model of a cluster whose servers can crash and whose messages can be lost.
    #[derive(Debug)]
    struct Model {
        /// Two sets during a joint change.
        voters: Vec<BTreeSet<u64>>,
        joined: BTreeSet<u64>,
        down: BTreeSet<u64>,
        leader: u64,
    }

    #[derive(Debug, Clone, Copy)]
    enum Event {
        /// The command runs one step, which takes effect.
        Done,
        /// The command's request is lost.
        Lost,
        /// The leader crashes in the middle of the joint change.
        Half,
        Join(u64),
        Crash(u64),
        Start(u64),
        /// The operator requests a different number of voters.
        Request(usize),
    }

    fn event() -> impl Strategy<Value = Event> {
        prop_oneof![
            4 => Just(Event::Done),
            1 => Just(Event::Lost),
            2 => Just(Event::Half),
            2 => (2..=4_u64).prop_map(Event::Join),
            2 => (1..=4_u64).prop_map(Event::Crash),
            3 => (1..=4_u64).prop_map(Event::Start),
            1 => prop_oneof![Just(1), Just(3)].prop_map(Event::Request),
        ]
    }

    impl Model {
        fn has_quorum(&self) -> bool {
            let has_majority =
                |set: &BTreeSet<u64>| set.difference(&self.down).count() * 2 > set.len();
            self.voters.iter().all(has_majority)
        }

        /// Models Raft: with a quorum, a live voter becomes leader and completes any joint change.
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

        fn plan(&self, to: usize) -> Step {
            let servers: Vec<ServerStatus> = self
                .joined
                .iter()
                .map(|id| {
                    let is_down = self.down.contains(id);
                    let fault = is_down.then(|| "unreachable".to_owned());
                    let is_leader = *id == self.leader;
                    ServerStatus { is_leader, fault, ..server(*id, self.voters[0].contains(id)) }
                })
                .collect();
            next(&servers, self.voters.len() > 1, to)
        }

        fn apply(&mut self, event: Event, to: &mut usize) {
            match event {
                Event::Join(id) => drop(self.joined.insert(id)),
                Event::Crash(id) => drop(self.down.insert(id)),
                Event::Start(id) => drop(self.down.remove(&id)),
                Event::Request(other) => *to = other,
                Event::Lost => {}
                Event::Done | Event::Half => {
                    if !self.has_quorum() || self.down.contains(&self.leader) {
                        return;
                    }
                    let Step::Change(voters) = self.plan(*to) else { return };
                    assert!(voters.contains(&self.leader) && voters.is_subset(&self.joined));
                    self.voters.push(voters);
                    if matches!(event, Event::Half) {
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
        fn settles_at_one_or_three_voters_under_any_crashes(events in proptest::collection::vec(event(), 0..40)) {
            let joined = BTreeSet::from([1]);
            let mut world = Model { voters: vec![joined.clone()], joined, down: BTreeSet::new(), leader: 1 };
            let mut to = 3;
            for event in events {
                world.apply(event, &mut to);
                for set in &world.voters {
                    prop_assert!([1, 3].contains(&set.len()), "{world:?}");
                }
                let is_consistent = world.voters.len() == 1 || !world.has_quorum();
                prop_assert!(is_consistent, "a joint change is stuck despite a quorum: {world:?}");
            }
            // Once all servers are up, the command completes.
            world.down.clear();
            world.elect();
            for event in [Event::Join(2), Event::Join(3), Event::Done] {
                world.apply(event, &mut to);
            }
            prop_assert_eq!((world.voters.len(), world.voters[0].len()), (1, to));
            prop_assert_eq!(world.plan(to), Step::Done);
        }
    }
}
