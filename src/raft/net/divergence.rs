//! Whether a leader and this server have one history.
//!
//! Raft trusts that no disk forgets. One does when a machine is put back to a snapshot, or gets the files of a backup: then it lacks
//! what it told others to be safe, and they may have counted on it. Whoever notices takes no part any more.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use openraft::raft::AppendEntriesRequest;

use crate::fencing::Why;
use crate::log::LogStore;
use crate::types::{LogId, Types, Vote};

/// What other servers have for sure, as they told this one since it leads. Locked for moments only.
#[derive(Debug, Clone, Default)]
pub(crate) struct Acked(Arc<Mutex<Known>>);

/// By server, under which leader, and up to which entry.
type Known = BTreeMap<u64, (Vote, LogId)>;

impl Acked {
    /// The last entry that a server told the leader of `vote` to have.
    pub(super) fn by(&self, server: u64, vote: &Vote) -> Option<LogId> {
        let acked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        acked.get(&server).filter(|(by, _)| by == vote).map(|(_, last)| *last)
    }

    pub(super) fn note(&self, server: u64, vote: &Vote, upto: Option<LogId>) {
        let Some(upto) = upto else { return };
        let mut acked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = acked.entry(server).or_insert((*vote, upto));
        if known.0 != *vote || known.1.index < upto.index {
            *known = (*vote, upto);
        }
    }
}

/// What is wrong when a leader sends `request`, who knows that this server has all up to `known` and has all up to `leads` itself.
pub(super) async fn fault(
    log: &LogStore,
    applied: Option<LogId>,
    (known, leads): (Option<LogId>, Option<LogId>),
    request: &AppendEntriesRequest<Types>,
) -> io::Result<Option<Why>> {
    let last = log.last();
    let has = |id: LogId| last.is_some_and(|last| last.index >= id.index);
    if known.is_some_and(|known| !has(known)) {
        return Ok(Some(Why::Older));
    }
    // What is applied was agreed on, so every leader has it …
    if leads
        .zip(applied)
        .is_some_and(|(leads, applied)| lacks(request.vote.leader_id.term, leads, applied))
    {
        return Ok(Some(Why::Newer));
    }
    // … and if the newest of it fits, all before does.
    let is_applied = |id: &LogId| applied.is_some_and(|applied| applied.index >= id.index);
    let sent = request.entries.iter().map(|entry| entry.log_id);
    let newest = request.prev_log_id.into_iter().chain(sent).rfind(is_applied);
    let Some(newest) = newest.filter(|newest| last != Some(*newest)) else { return Ok(None) };
    let own = log.id_at(newest.index).await?;
    Ok(own.is_some_and(|own| own != newest).then_some(Why::Newer))
}

/// ◆ Whether the leader of `term`, who had all up to `leads` when it spoke, lacks what is `applied` here. What it wrote itself since
/// then may have come first: its signs of life go another way.
fn lacks(term: u64, leads: LogId, applied: LogId) -> bool {
    applied.leader_id.term < term && leads.index < applied.index
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::{Ballot, Position};

    fn id(term: u64, index: u64) -> LogId {
        Position { term, node: 1, index }.into()
    }

    fn vote(term: u64) -> Vote {
        Ballot { term, node: 1, committed: true }.into()
    }

    #[test]
    fn a_new_leader_knows_nothing_of_what_others_have() {
        let acked = Acked::default();
        acked.note(2, &vote(3), Some(id(3, 9)));
        acked.note(2, &vote(3), Some(id(3, 7)));
        assert_eq!(acked.by(2, &vote(3)), Some(id(3, 9)));
        assert_eq!((acked.by(2, &vote(4)), acked.by(1, &vote(3))), (None, None));
        acked.note(2, &vote(4), Some(id(4, 5)));
        assert_eq!(acked.by(2, &vote(4)), Some(id(4, 5)));
    }

    #[test]
    fn a_leader_lacks_only_what_others_wrote_before_it() {
        assert!(lacks(4, id(4, 7), id(3, 9)), "its disk is older than it was");
        assert!(!lacks(4, id(4, 7), id(4, 9)), "it has written more since it said this");
        assert!(!lacks(4, id(4, 10), id(3, 9)));
    }
}
