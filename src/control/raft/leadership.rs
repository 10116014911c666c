//! Publishes the current leader. An elected server reports itself as leader only after applying all
//! earlier committed entries, so leader-only code always sees the latest state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use openraft::storage::{RaftLogReader as _, RaftLogStorage as _, RaftStateMachine as _};
use stead_sys::clock;
use stead_sys::tasks::CancellationToken;
use tokio::sync::watch;

use super::fencing::{Fence, FenceNotice};
use super::log::LogStore;
use super::members::{MemberChange, MemberStatus, finish_joint_change, is_changing, list, peer};
use super::state_machine::StateMachine;
use super::types::{Member, Openraft, Vote};

/// Delay before a new leader retries its barrier.
const BARRIER_RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// Timeout of one barrier attempt, which takes several round trips.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(10);

/// 2026-01-01 in Unix nanoseconds, the epoch of clock-derived terms.
const TERM_EPOCH_NS: i64 = 1_767_225_600_000_000_000;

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
/// leader.
pub(crate) async fn follow(
    raft: Openraft,
    own: Peer,
    leadership: watch::Sender<Leadership>,
    members: watch::Sender<Vec<MemberStatus>>,
    fence: Arc<Fence>,
    stop: CancellationToken,
) {
    let mut notices = fence.subscribe();
    let mut metrics = raft.server_metrics();
    loop {
        let notice = *notices.borrow_and_update();
        let (state, leader, term, count, is_readmitted) = {
            let current = metrics.borrow_watched();
            let term = current.vote.leader_id.term;
            let membership = current.membership_config.membership();
            let follows = current.current_leader.is_some_and(|leader| leader != current.id);
            let is_readmitted = notice.is_some_and(|FenceNotice { by, reason }| {
                follows && !reason.is_barred() && membership.get_node(&by).is_none()
            });
            (current.state, current.current_leader, term, membership.nodes().count(), is_readmitted)
        };
        if is_readmitted {
            fence.lift();
        }
        let mut is_settled = true;
        let is_fenced = notice.is_some() && !is_readmitted;
        let now = if is_fenced {
            Leadership::Follower { leader: None }
        } else if state == ServerState::Leader {
            let leading = Leadership::Leader { term };
            let is_known = *leadership.borrow() == leading;
            if !is_known {
                // It may have been leader in an earlier term, with another leader in between.
                publish(&leadership, Leadership::Follower { leader: None });
            }
            // Barrier: once this entry is applied, so are all entries of earlier leaders.
            let ready = async {
                tokio::select! {
                    biased;
                    is_ready = is_ready(&raft, &stop) => is_ready,
                    // Cancel-safe, like the barrier's timeout.
                    () = deposed(&raft) => false,
                }
            };
            if is_known || ready.await {
                if !is_known && count == 1 {
                    update_record(&raft, &own).await;
                }
                leading
            } else {
                is_settled = false;
                Leadership::Follower { leader: None }
            }
        } else {
            Leadership::Follower { leader: leader.and_then(|id| peer(&raft, id)) }
        };
        publish(&leadership, now);
        publish(&members, list(&raft));
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Polls only while a new leader waits for its first quorum.
            () = tokio::time::sleep(BARRIER_RETRY_INTERVAL), if !is_settled => {}
            Ok(()) = notices.changed() => {}
            // Cancel-safe: the next iteration reads the latest metrics.
            changed = metrics.changed() => if changed.is_err() { return },
        }
    }
}

/// Commits a single server's new name or address. Without RPC, it runs no discovery that would.
async fn update_record(raft: &Openraft, own: &Peer) {
    if peer(raft, own.id).is_some_and(|known| known != *own) {
        let update = MemberChange::Update(own.id, own.member.clone()).commit(raft.clone());
        // A timeout leaves the change in flight.
        if let Ok(Err(error)) = tokio::time::timeout(BARRIER_TIMEOUT, Box::pin(update)).await {
            tracing::warn!(%error, "failed to record this server's address");
        }
    }
}

/// Sends `now` only if it differs from the current value.
fn publish<T: PartialEq>(notice: &watch::Sender<T>, now: T) {
    notice.send_if_modified(|before| {
        let changed = *before != now;
        *before = now;
        changed
    });
}

/// Returns whether all earlier entries are applied and no joint change is pending. The previous
/// leader may have crashed between the two steps of a voter change. False until a quorum
/// acknowledges this leader.
async fn is_ready(raft: &Openraft, stop: &CancellationToken) -> bool {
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
        ended = tokio::time::timeout(BARRIER_TIMEOUT, finish_joint_change(raft)) => ended.unwrap_or(false),
    }
}

/// Completes when this server is no longer the elected leader.
async fn deposed(raft: &Openraft) {
    let mut metrics = raft.server_metrics();
    while metrics.borrow_watched().state == ServerState::Leader {
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

async fn is_caught_up(raft: &Openraft, stop: &CancellationToken) -> bool {
    tokio::select! {
        biased;
        () = stop.cancelled() => false,
        // Cancelling leaves a blank entry in flight, which is harmless.
        written = tokio::time::timeout(BARRIER_TIMEOUT, raft.write_blank()) => {
            matches!(written, Ok(Ok(_)))
        }
    }
}

/// Advances the term of a single voter to a value derived from the clock.
///
/// A server restored from an old disk image would otherwise reuse the log IDs of entries it has
/// lost, and a learner that has those entries could not detect the difference. The new term is
/// higher than any earlier one unless the clock went back too.
pub(crate) async fn skip_terms(log: &LogStore, machine: &mut StateMachine) -> std::io::Result<()> {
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
    if let Some(vote) = log.read_vote().await?.filter(|_| is_alone && log.is_durable()) {
        let tenths = clock::unix_nanos().saturating_sub(TERM_EPOCH_NS) / 100_000_000;
        let term = vote.leader_id.term.max(u64::try_from(tenths).unwrap_or_default());
        log.save_vote(&Vote::new(term, log.node())).await?;
    }
    Ok(())
}
