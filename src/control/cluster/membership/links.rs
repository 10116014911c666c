//! Decides, from the connections that fail between servers, which server should lead.
//!
//! Raft keeps a leader that has any majority, although the nodes and servers that cannot reach it
//! would be declared lost. Leadership moves only to a server with fewer broken links, so it does not
//! move back and forth.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

/// For each server that has reported, the members to which it cannot connect.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Links(pub BTreeMap<u64, BTreeSet<u64>>);

impl Links {
    /// Returns the servers that cannot connect to `id`.
    fn blocked(&self, id: u64) -> impl Iterator<Item = u64> {
        self.0.iter().filter(move |(_, failed)| failed.contains(&id)).map(|(from, _)| *from)
    }

    /// Counts the broken links from and to `id`. `None` if that server has not reported.
    fn broken(&self, id: u64) -> Option<usize> {
        Some(self.0.get(&id)?.len() + self.blocked(id).count())
    }

    /// Returns whether `candidate` is better connected than `leader`.
    pub(super) fn is_better(&self, candidate: u64, leader: u64) -> bool {
        self.broken(candidate).zip(self.broken(leader)).is_some_and(|(new, old)| new < old)
    }

    /// Returns the servers that cannot connect to `id` although it is running.
    pub(super) fn cut_off_from(&self, id: u64) -> Vec<u64> {
        if self.0.contains_key(&id) { self.blocked(id).collect() } else { Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn links(reports: &[(u64, &[u64])]) -> Links {
        Links(reports.iter().map(|(id, failed)| (*id, failed.iter().copied().collect())).collect())
    }

    fn successors(links: &Links, leader: u64) -> Vec<u64> {
        (1..=3).filter(|id| links.is_better(*id, leader)).collect()
    }

    #[test]
    fn a_leader_with_a_closed_port_steps_down_for_good() {
        let closed = links(&[(1, &[]), (2, &[1]), (3, &[1])]);
        assert_eq!(successors(&closed, 1), [2, 3]);
        assert!(successors(&closed, 2).is_empty());
        assert_eq!(closed.cut_off_from(1), [2, 3]);
    }

    #[test]
    fn the_server_that_reaches_both_others_leads() {
        assert_eq!(successors(&links(&[(1, &[2]), (3, &[])]), 1), [3]);
        assert!(successors(&links(&[(1, &[2]), (2, &[1]), (3, &[])]), 3).is_empty());
    }

    #[test]
    fn a_stopped_server_changes_nothing() {
        let stopped = links(&[(1, &[3]), (2, &[3])]);
        assert!(successors(&stopped, 1).is_empty() && stopped.cut_off_from(3).is_empty());
    }
}
