//! Publishes the current leader. An elected server reports itself as leader only after applying all
//! earlier committed entries, so leader-only code always sees the latest state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use openraft::storage::{RaftLogReader as _, RaftLogStorage as _, RaftStateMachine as _};
use stead_sys::clock;
use stead_sys::tasks::Stop;
use tokio::sync::watch;

use super::fencing::{Outcast, Told};
use super::log::LogStore;
use super::members::{MemberStatus, end_change, is_changing, list, peer};
use super::state_machine::Machine;
use super::types::{Member, Openraft, Vote};

/// Delay before a new leader retries its barrier.
const AGAIN: Duration = Duration::from_millis(10);
/// Timeout of one barrier attempt.
const BARRIER: Duration = Duration::from_secs(2);

/// 2026-01-01 in Unix nanoseconds, the epoch of clock-derived terms.
const YEAR_2026: i64 = 1_767_225_600_000_000_000;

/// This server's view of the leadership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Leadership {
    /// This server is the leader and has applied its log.
    Leader {
        /// The leader's term. Of two servers that both claim leadership, the higher term wins.
        term: u64,
    },
    /// Another server is the leader, or none is known.
    Follower {
        /// The leader, if known.
        leader: Option<Peer>,
    },
}

impl Leadership {
    /// Returns whether this server is the leader.
    pub fn is_leader(&self) -> bool {
        self.term().is_some()
    }

    /// Returns the term if this server is the leader.
    pub fn term(&self) -> Option<u64> {
        match self {
            Self::Leader { term } => Some(*term),
            Self::Follower { .. } => None,
        }
    }
}

/// A cluster member and its ID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// Server ID.
    pub id: u64,
    /// The server's record in the membership.
    pub member: Member,
}

/// Publishes openraft's leader and membership until `stop`. A fenced server never reports itself as
/// leader, and stops its heartbeats so that its followers notice.
pub(crate) async fn follow(
    raft: Openraft,
    (leads, members): (watch::Sender<Leadership>, watch::Sender<Vec<MemberStatus>>),
    outcast: Arc<Outcast>,
    stop: Stop,
) {
    let mut given_up = outcast.follow();
    let mut metrics = raft.server_metrics();
    loop {
        let told = *given_up.borrow_and_update();
        let (state, leader, term, count, is_had) = {
            let seen = metrics.borrow_watched();
            let term = seen.vote.leader_id.term;
            let membership = seen.membership_config.membership();
            let follows = seen.current_leader.is_some_and(|leader| leader != seen.id);
            let is_had = told.is_some_and(|Told { by, why }| {
                follows && !why.is_barred() && membership.get_node(&by).is_none()
            });
            (seen.state, seen.current_leader, term, membership.nodes().count(), is_had)
        };
        if is_had {
            outcast.take_back();
        }
        // A single server needs no heartbeat or election timer.
        let is_alone = count == 1 && state == ServerState::Leader;
        raft.runtime_config().tick(!is_alone);
        let mut is_settled = true;
        let is_given_up = told.is_some() && !is_had;
        if told.is_some() {
            raft.runtime_config().heartbeat(!is_given_up);
            raft.runtime_config().elect(!is_given_up);
        }
        let now = if is_given_up {
            Leadership::Follower { leader: None }
        } else if state == ServerState::Leader {
            let leading = Leadership::Leader { term };
            let is_known = *leads.borrow() == leading;
            if !is_known {
                // It may have been leader in an earlier term, with another leader in between.
                tell(&leads, Leadership::Follower { leader: None });
            }
            // Barrier: once this entry is applied, so are all entries of earlier leaders.
            if is_known || is_ready(&raft, &stop).await {
                leading
            } else {
                is_settled = false;
                Leadership::Follower { leader: None }
            }
        } else {
            Leadership::Follower { leader: leader.and_then(|id| peer(&raft, id)) }
        };
        tell(&leads, now);
        tell(&members, list(&raft));
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Polls only while a new leader waits for its first quorum.
            () = tokio::time::sleep(AGAIN), if !is_settled => {}
            Ok(()) = given_up.changed() => {}
            // Cancel-safe: the next iteration reads the latest metrics.
            changed = metrics.changed() => if changed.is_err() { return },
        }
    }
}

/// Sends `now` only if it differs from the current value.
fn tell<T: PartialEq>(told: &watch::Sender<T>, now: T) {
    told.send_if_modified(|before| {
        let changed = *before != now;
        *before = now;
        changed
    });
}

/// Returns whether all earlier entries are applied and no joint change is pending. The previous
/// leader may have crashed between the two steps of a voter change. False until a quorum
/// acknowledges this leader.
async fn is_ready(raft: &Openraft, stop: &Stop) -> bool {
    if !is_caught_up(raft, stop).await {
        return false;
    }
    if !is_changing(raft) {
        return true;
    }
    tracing::info!("completing an interrupted voter change");
    tokio::select! {
        biased;
        () = stop.cancelled() => false,
        // Cancelling leaves the change in flight. The next iteration checks its progress.
        ended = tokio::time::timeout(BARRIER, end_change(raft)) => ended.unwrap_or(false),
    }
}

async fn is_caught_up(raft: &Openraft, stop: &Stop) -> bool {
    tokio::select! {
        biased;
        () = stop.cancelled() => false,
        // Cancelling leaves a blank entry in flight, which is harmless.
        written = tokio::time::timeout(BARRIER, raft.write_blank()) => {
            matches!(written, Ok(Ok(_)))
        }
    }
}

/// Advances the term of a single voter to a value derived from the clock.
///
/// A server restored from an old disk image would otherwise reuse the log IDs of entries it has
/// lost, and a learner that has those entries could not detect the difference. The new term is
/// higher than any earlier one unless the clock went back too.
pub(crate) async fn skip_terms(log: &LogStore, machine: &mut Machine) -> std::io::Result<()> {
    let (_, membership) = machine.applied_state().await?;
    let applied_at = membership.log_id().map_or(0, |id| id.index);
    // The log is ahead of the state, unless it was reset by a snapshot.
    let logged = log.voters()?.filter(|(index, _)| *index >= applied_at);
    let voters = logged.map_or_else(
        || membership.membership().voter_ids().collect::<BTreeSet<u64>>(),
        |(_, voters)| voters,
    );
    let is_alone = voters == BTreeSet::from([log.node()]);
    let mut log = log.clone();
    if let Some(vote) = log.read_vote().await?.filter(|_| is_alone && log.is_kept()) {
        let tenths = clock::unix_nanos().saturating_sub(YEAR_2026) / 100_000_000;
        let term = vote.leader_id.term.max(u64::try_from(tenths).unwrap_or_default());
        log.save_vote(&Vote::new(term, log.node())).await?;
    }
    Ok(())
}
