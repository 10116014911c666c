//! Serves `/v1/moves`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::NodeApiResult;
use stead_sys::error::ErrorKind;
use stead_sys::text::excerpt;
use stead_view::{Move, MoveRequest};

use super::journal::{Journal, Step};
use super::plan;
use crate::agent::features::Store;
use crate::agent::maintenance::{Maintenance, decode, fail, respond, unknown_route};

/// Maximum number of moves that are running, or whose old copy is kept.
const MAX_OPEN_MOVES: usize = 64;
/// Number of ended moves that are listed.
const MAX_ENDED_MOVES: usize = 20;
const ID_LENGTH: usize = 8;

/// Serves a request.
pub(in crate::agent::maintenance) async fn serve(
    cx: &Arc<Maintenance>,
    request: FeatureRequest<'_>,
) -> NodeApiResult<FeatureResponse> {
    let (store, id) = (&cx.store()?, request.param("id"));
    match (request.method.as_str(), request.path) {
        ("GET", "moves") if id.is_empty() => {
            respond(&Journal::list(store)?.iter().map(|it| view(cx, it)).collect::<Vec<_>>())
        }
        ("GET", "moves") => respond(&[view(cx, &find(store, id)?)]),
        ("PUT", "moves") => respond(&start(cx, store, &decode(request.body)?).await?),
        ("PUT", "moves/cancel") => respond(&cancel(cx, store, id)?),
        ("PUT", "moves/discard") => {
            let _lock = cx.moves.requests.lock().await;
            let mut journal = find(store, id)?;
            if journal.step != Step::Kept {
                return Err(fail(ErrorKind::Conflict, format!("move {id} keeps no old copy")));
            }
            journal.step = Step::Discard;
            journal.save(store).await?;
            respond(&view(cx, &journal))
        }
        _ => Err(unknown_route(&request)),
    }
}

/// Undoes a move before its commit, or else stops its wait for a node that was removed.
fn cancel(cx: &Maintenance, store: &Store, id: &str) -> NodeApiResult<Move> {
    let (journal, state) = (find(store, id)?, store.0.state());
    let lacks_node = state.node(&journal.source).is_none() || state.node(&journal.target).is_none();
    if matches!(journal.step, Step::Queued | Step::Copy) {
        cx.moves.live(id).cancel.cancel();
    } else if journal.step.is_active() && lacks_node {
        let live = cx.moves.live(id);
        live.is_abandoned.store(true, Ordering::Relaxed);
        live.update(|progress| progress.is_waiting = false);
    } else {
        let text = format!("move {id} has ended, or its data is already on the destination");
        return Err(fail(ErrorKind::Conflict, text));
    }
    Ok(view(cx, &journal))
}

fn find(store: &Store, id: &str) -> NodeApiResult<Journal> {
    Journal::load(store, id)?.ok_or_else(|| {
        let text =
            format!("no move has the ID `{}`; hint: see `stead volume moves list`", excerpt(id));
        fail(ErrorKind::NotFound, text)
    })
}

/// Adds the progress. A move shows its result early if the cleanup has to wait for a node.
fn view(cx: &Maintenance, journal: &Journal) -> Move {
    let mut view = journal.view.clone();
    if journal.step.is_active() {
        let progress = cx.moves.live(&view.id).update(|progress| progress.clone());
        if !progress.is_waiting {
            Move::RUNNING.clone_into(&mut view.status);
        }
        view.phase = progress.phase;
        (view.done_bytes, view.total_bytes) = (progress.done_bytes, progress.total_bytes);
    }
    view
}

async fn start(
    cx: &Maintenance,
    store: &Store,
    request: &MoveRequest,
) -> NodeApiResult<Option<Move>> {
    let _lock = cx.moves.requests.lock().await;
    let (ended, open): (Vec<_>, Vec<_>) =
        Journal::list(store)?.into_iter().partition(|journal| journal.step == Step::Done);
    let busy = |other: &Journal| {
        let text =
            format!("move {} has not ended; hint: see `stead volume moves list`", other.view.id);
        fail(ErrorKind::Conflict, text)
    };
    let is_active = |journal: &&Journal| journal.step.is_active() && journal.step != Step::Discard;
    let active: Vec<&Journal> = open.iter().filter(is_active).collect();
    // The instances of a running move are on no node, so a drain would overlook them.
    let is_drain = request.job.is_empty() && request.volume.is_empty();
    let drained = plan::find_node(&store.0.state(), &request.from)?.filter(|_| is_drain);
    let is_obstacle = |other: &&&Journal| {
        drained.as_ref().is_some_and(|node| node.id == other.source || node.id == other.target)
            || other.view.jobs.contains(&request.job)
            || other.view.volumes.contains(&request.volume)
    };
    if let Some(other) = active.iter().find(is_obstacle) {
        return Err(busy(other));
    }
    let Some(mut journal) = plan::plan(cx, store, request).await? else { return Ok(None) };
    if let Some(other) = active.iter().find(|other| other.overlaps(&journal)) {
        return Err(busy(other));
    }
    if request.dry_run {
        return Ok(Some(journal.view));
    }
    if open.len() >= MAX_OPEN_MOVES {
        let text = format!(
            "{MAX_OPEN_MOVES} moves are running or keep an old copy; hint: see `stead volume moves list`"
        );
        return Err(fail(ErrorKind::Busy, text));
    }
    for old in &ended[..ended.len().saturating_sub(MAX_ENDED_MOVES - 1)] {
        old.delete(store).await?;
    }
    journal.view.id = stead_sys::ids::uuid().chars().take(ID_LENGTH).collect();
    Move::RUNNING.clone_into(&mut journal.view.status);
    cx.moves.live(&journal.view.id).is_requested.store(true, Ordering::Relaxed);
    journal.save(store).await?;
    Ok(Some(journal.view))
}
