//! Ends the operations that hold the jobs of a failover, and cannot finish without the lost node.
//!
//! Each is cancelled, and cancelled again once its undo is stuck, as an operator would. No pass runs
//! during an operation, so the copy has the data from before it. A planned failover ends only the wait
//! of the previous failover for healthy jobs.

use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_operation::{Cause, Lease};
use stead_state::State;

use super::entry::Entry;
use super::{POLL_INTERVAL, responds};
use crate::feature::journal::{Journal, Step};
use crate::feature::{Moves, conflict};

/// Returns whether a move must no longer wait for its source, or return the jobs to it.
pub(crate) fn has_superseded(state: &State, move_id: &str) -> bool {
    Entry::all(state).iter().any(|entry| entry.superseded.iter().any(|id| id == move_id))
}

/// Returns the moves of the jobs that have not left the source.
fn uncommitted_moves(store: &Store, plan: &Journal) -> NodeApiResult<Vec<Journal>> {
    let mut moves = Journal::list(store)?;
    moves.retain(|it| {
        matches!(it.step, Step::Queued | Step::Copy | Step::Undo | Step::LateUndo | Step::Abort)
            && it.source == plan.source
            && it.overlaps(plan)
    });
    Ok(moves)
}

/// Returns once no other operation holds a part of `wanted`.
pub(super) async fn run(
    cx: &Moves,
    store: &Store,
    entry: &mut Entry,
    wanted: &Lease,
) -> NodeApiResult<()> {
    let cause = Cause::Failed(format!("{} cancelled it", wanted.holder()));

    loop {
        let mut leases = Lease::all(&store.0.state());
        leases.retain(|it| it.id != wanted.id && it.overlap(wanted).is_some());
        let mut moves = uncommitted_moves(store, &entry.plan)?;
        let is_previous = |it: &Lease| {
            Entry::find(&store.0.state(), &it.id).is_some_and(|it| it.set == entry.set)
        };
        let (previous, mut leases): (Vec<_>, Vec<_>) = leases.into_iter().partition(is_previous);
        if entry.view.lossless {
            leases.clear();
            moves.clear();
        }
        if note(entry, &leases, &moves) {
            entry.save(store).await?;
        }
        // The partial copy of a move is in the way only on the standby.
        moves.retain(|it| it.step != Step::Abort || it.target == entry.plan.target);
        let ids: Vec<String> = leases
            .into_iter()
            .chain(previous)
            .map(|it| it.id)
            .chain(moves.into_iter().map(|it| it.view.id))
            .collect();
        if ids.is_empty() {
            return Ok(());
        }
        let expects_silence = !(entry.is_forced || entry.view.lossless || entry.has_disk_fault);
        if expects_silence && responds(cx, store, &entry.plan.source).await {
            return Err(conflict(format!("node {} responds again", entry.view.from)));
        }
        for id in ids {
            if let Err(error) = cx.backups.engine.cancel_with(&id, cause.clone()).await {
                tracing::debug!(%id, %error, "operation cannot be cancelled for a failover yet");
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Adds the operations to the journal. Returns whether one is new.
fn note(entry: &mut Entry, leases: &[Lease], moves: &[Journal]) -> bool {
    let known = entry.cancelled.len() + entry.superseded.len();
    for lease in leases {
        if !entry.cancelled.contains(&lease.id) {
            entry.cancelled.push(lease.id.clone());
            entry.warn(format!("{} was cancelled", lease.holder()));
        }
    }
    for other in moves {
        if !entry.superseded.contains(&other.view.id) {
            entry.superseded.push(other.view.id.clone());
            entry.held.push(other.view.id.clone());
        }
    }
    entry.cancelled.len() + entry.superseded.len() > known
}
