//! Detects that this server's log has diverged from the leader's.
//!
//! Raft assumes that a disk never loses synced data. That assumption breaks when a machine is
//! restored from a VM snapshot or a file backup. The server then lacks entries that it acknowledged
//! and that the leader may have counted. The server that detects a divergence fences itself.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use openraft::raft::AppendEntriesRequest;

use crate::fencing::FenceReason;
use crate::lock;
use crate::log::LogStore;
use crate::types::{LogId, Types, Vote};

/// The last entry that each peer acknowledged to this leader. Never held across an await.
#[derive(Debug, Clone, Default)]
pub(crate) struct AckedLogIds(Arc<Mutex<AckMap>>);

/// By server ID: the leader's vote and the last acknowledged entry.
type AckMap = BTreeMap<u64, (Vote, LogId)>;

impl AckedLogIds {
    /// Returns the last entry that `server` acknowledged to the leader with `vote`.
    pub(super) fn get(&self, server: u64, vote: &Vote) -> Option<LogId> {
        let acked = lock(&self.0);
        acked.get(&server).filter(|(get, _)| get == vote).map(|(_, last)| *last)
    }

    pub(super) fn record(&self, server: u64, vote: &Vote, upto: Option<LogId>) {
        let Some(upto) = upto else { return };
        let mut acked = lock(&self.0);
        let known = acked.entry(server).or_insert((*vote, upto));
        if known.0 != *vote || known.1.index < upto.index {
            *known = (*vote, upto);
        }
    }
}

/// Log positions that a leader sends with each `AppendEntries`. Older servers send neither.
#[derive(Debug, Clone, Copy)]
pub(super) struct LeaderView {
    /// The last entry that the recipient acknowledged to this leader.
    pub(super) acked: Option<LogId>,
    /// The leader's own last entry.
    pub(super) last: Option<LogId>,
}

/// Returns the reason to fence this server, if `request` reveals a rolled-back disk.
pub(super) async fn detect(
    log: &LogStore,
    applied: Option<LogId>,
    leader: LeaderView,
    request: &AppendEntriesRequest<Types>,
) -> io::Result<Option<FenceReason>> {
    let last = log.last();
    let has = |id: LogId| last.is_some_and(|last| last.index >= id.index);
    if leader.acked.is_some_and(|acked| !has(acked)) {
        return Ok(Some(FenceReason::RolledBack));
    }
    // Applied entries are committed, so every later leader must have them.
    if leader.last.zip(applied).is_some_and(|(leader_last, applied)| {
        lacks(request.vote.leader_id.term, leader_last, applied)
    }) {
        return Ok(Some(FenceReason::LeaderRolledBack));
    }
    // If the newest applied entry in the request matches, all earlier ones do too.
    let is_applied = |id: &LogId| applied.is_some_and(|applied| applied.index >= id.index);
    let sent = request.entries.iter().map(|entry| entry.log_id);
    let newest = request.prev_log_id.into_iter().chain(sent).rfind(is_applied);
    let Some(newest) = newest.filter(|newest| last != Some(*newest)) else { return Ok(None) };
    let own = log.id_at(newest.index).await?;
    Ok(own.is_some_and(|own| own != newest).then_some(FenceReason::LeaderRolledBack))
}

/// Returns whether the leader of `term`, whose log ended at `leader_last`, lacks the entry
/// `applied`. Entries of its own term do not count: heartbeats travel separately, so later appends
/// can overtake them.
fn lacks(term: u64, leader_last: LogId, applied: LogId) -> bool {
    applied.leader_id.term < term && leader_last.index < applied.index
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::{StoredLogId, StoredVote};

    fn id(term: u64, index: u64) -> LogId {
        StoredLogId { term, node: 1, index }.into()
    }

    fn vote(term: u64) -> Vote {
        StoredVote { term, node: 1, committed: true }.into()
    }

    #[test]
    fn acks_are_scoped_to_one_leader() {
        let acked = AckedLogIds::default();
        acked.record(2, &vote(3), Some(id(3, 9)));
        acked.record(2, &vote(3), Some(id(3, 7)));
        assert_eq!(acked.get(2, &vote(3)), Some(id(3, 9)));
        assert_eq!((acked.get(2, &vote(4)), acked.get(1, &vote(3))), (None, None));
        acked.record(2, &vote(4), Some(id(4, 5)));
        assert_eq!(acked.get(2, &vote(4)), Some(id(4, 5)));
    }

    #[test]
    fn only_entries_of_earlier_terms_reveal_a_rollback() {
        assert!(lacks(4, id(4, 7), id(3, 9)), "the leader's disk was rolled back");
        assert!(!lacks(4, id(4, 7), id(4, 9)), "the leader appended more after sending this");
        assert!(!lacks(4, id(4, 10), id(3, 9)));
    }
}
