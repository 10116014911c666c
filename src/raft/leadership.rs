//! Who leads. A server that won an election says so only after it has applied all that was agreed on before
//! it: whoever acts as the leader's hand sees the newest state.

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

/// How soon a new leader tries again to catch up …
const AGAIN: Duration = Duration::from_millis(10);
/// … and how long one try may take.
const BARRIER: Duration = Duration::from_secs(2);

/// Its beginning, in nanoseconds since the Unix epoch: from there on terms are counted that the clock gives.
const YEAR_2026: i64 = 1_767_225_600_000_000_000;

/// Whether this server leads, or who does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Leadership {
    /// It leads and has caught up with its own log.
    Leader {
        /// In which term: of two that both believe so, the one with the greater term is right.
        term: u64,
    },
    /// Another does, or nobody is known to.
    Follower {
        /// Who does.
        leader: Option<Peer>,
    },
}

impl Leadership {
    /// Whether this server leads.
    pub fn is_leader(&self) -> bool {
        self.term().is_some()
    }

    /// In which term this server leads, if it does.
    pub fn term(&self) -> Option<u64> {
        match self {
            Self::Leader { term } => Some(*term),
            Self::Follower { .. } => None,
        }
    }
}

/// Another server, or this one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// Its identity.
    pub id: u64,
    /// What the cluster knows of it.
    pub member: Member,
}

/// Follows openraft's view of who leads and of who there is, and tells both, until it stops. A server that was given up leads
/// nobody, and lets those that follow it find out, too.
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
        // A server that is alone has nobody to hear from: no timer wakes it.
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
                // It may have led before, and another in between.
                tell(&leads, Leadership::Follower { leader: None });
            }
            // The barrier: what earlier leaders left is applied when this is.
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
            // Only a new leader whose followers have not answered yet is in this.
            () = tokio::time::sleep(AGAIN), if !is_settled => {}
            Ok(()) = given_up.changed() => {}
            // Dropping it loses nothing: the next look sees the newest.
            changed = metrics.changed() => if changed.is_err() { return },
        }
    }
}

/// Tells what is news only.
fn tell<T: PartialEq>(told: &watch::Sender<T>, now: T) {
    told.send_if_modified(|before| {
        let changed = *before != now;
        *before = now;
        changed
    });
}

/// Whether all that was agreed on before is applied, and nothing is half done: a leader may have died between the two steps in
/// which voters change. Not while no quorum has acknowledged this leader yet.
async fn is_ready(raft: &Openraft, stop: &Stop) -> bool {
    if !is_caught_up(raft, stop).await {
        return false;
    }
    if !is_changing(raft) {
        return true;
    }
    tracing::info!("ending a change of the voting servers that was left half done");
    tokio::select! {
        biased;
        () = stop.cancelled() => false,
        // Dropping it leaves the change on its way; the next look sees how far it came.
        ended = tokio::time::timeout(BARRIER, end_change(raft)) => ended.unwrap_or(false),
    }
}

async fn is_caught_up(raft: &Openraft, stop: &Stop) -> bool {
    tokio::select! {
        biased;
        () = stop.cancelled() => false,
        // Dropping it leaves an empty entry on its way, which changes nothing.
        written = tokio::time::timeout(BARRIER, raft.write_blank()) => {
            matches!(written, Ok(Ok(_)))
        }
    }
}

/// A server whose disk was put back to what it was would write other entries in the place and under the name of those that it forgot,
/// and one that learned them could not tell. So one that elects itself takes a term by the clock: unless that went back, too, it had
/// none so high before.
pub(crate) async fn skip_terms(log: &LogStore, machine: &mut Machine) -> std::io::Result<()> {
    let (_, membership) = machine.applied_state().await?;
    let applied_at = membership.log_id().map_or(0, |id| id.index);
    // The log is ahead of the state, unless it began anew behind a snapshot.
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
