//! `/v1/moves…`, `/v1/client/moves/…`, `/v1/client/subnets/check` and `/v1/client/docker/…`.

use std::sync::atomic::Ordering;

use stead_feature::{Route, Store, decode, respond, routes};
use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::NodeApiResult;
use stead_model::acl::Capability::{PlanJob, SubmitJob};
use stead_model::acl::Level::Read;
use stead_operation::Lease;
use stead_operation::phases::Phase as _;
use stead_server::gate::Gate;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::text::excerpt;
use stead_view::{Move, MoveRequest};

use super::failover::routes as failovers;
use super::journal::{Journal, Step};
use super::leader::{plan, server};
use super::{Moves, node};
use crate::feature::conflict;

/// Maximum number of moves that are running, or whose old copy is kept.
const MAX_OPEN_MOVES: usize = 64;
/// Number of ended moves that are listed.
const MAX_ENDED_MOVES: usize = 20;
const ID_LENGTH: usize = 8;

pub(super) const ALL: &[Route<Moves>] = routes! { |cx: Moves, r|
    Get "failovers", Operator(Read), Leader
        => respond(&failovers::list(cx, &cx.store()?, r.param("id"))?);
    Put "failovers", Management, Leader
        => respond(&failovers::start(cx, &cx.store()?, decode(r.body)?).await?);
    Get "moves", Operator(Read), Leader => respond(&list(cx, &cx.store()?, r.param("id"))?);
    Put "moves", Management, Leader => respond(&start(cx, &cx.store()?, r).await?);
    Get "moves/server", Management, Leader
        => respond(&server::inventory(cx, &cx.store()?, &decode(r.param("request").as_bytes())?).await?);
    Put "moves/server", Management, Leader
        => respond(&server::begin(cx, &cx.store()?, &decode(r.body)?).await?);
    Put "moves/server/image", Management, Leader
        => respond(&server::copy_image(cx, &cx.store()?, &decode(r.body)?).await?);
    Put "moves/cancel", Management, Leader
        => respond(&cancel(cx, &cx.store()?, r.param("id")).await?);
    Put "moves/discard", Management, Leader
        => respond(&discard(cx, &cx.store()?, r).await?);
    Put "client/moves/call", Management, Node
        => node::call(cx, decode(r.body)?).await.map(FeatureResponse::Json);
    Put "client/moves/pass", Management, Node => {
        let messages = cx.sessions.worker(r.param("id"))?.pass(r.param("final") == "true").await?;
        Ok(FeatureResponse::Stream("application/octet-stream", messages))
    };
    Put "client/moves/write", Management, Node
        => respond(&cx.sessions.worker(r.param("id"))?.write(r.body).await?);
    Get "standby", Namespace(&[stead_model::acl::Capability::ReadJob]), Leader
        => respond(&super::standby::status::list(cx, &cx.store()?, r).await);
    Put "standby/discard", Management, Leader
        => respond(&super::standby::retire::discard(cx, &cx.store()?, r.param("id")).await?);
    Put "client/moves/images", Management, Node => respond(&super::standby::images::serve(cx, r.body)?);
    Put "client/moves/layers", Management, Node
        => node::layers::serve(cx, decode(r.body)?).await.map(FeatureResponse::Json);
    Put "client/moves/clock", Management, Node => respond(&super::standby::age::Stamp::now());
    Put "node-call/fence/leave", Management, Leader
        => respond(&super::failover::departure::may_leave(cx, &cx.store()?.0.state(), &stead_feature::feed::caller(&r)));
    Put "node-call/fence/renew", Management, Leader => respond(&super::fence::renew(cx, r).await?);
    Put "client/moves/replica", Management, Node => super::replica::node::serve(cx, r).await;
    Put "client/subnets/check", Management, Node
        => respond(&node::subnet_conflict(cx, decode(r.body)?).await?);
    Get "client/docker/import", Management, Node => respond(&node::docker::places(cx).await?);
    Put "client/docker/data", Namespace(&[SubmitJob, PlanJob]), Node
        => respond(&node::docker::find(cx, decode(r.body)?).await?);
};

/// Returns the move with this ID, or all moves if it is empty.
fn list(cx: &Moves, store: &Store, id: &str) -> NodeApiResult<Vec<Move>> {
    let journals = if id.is_empty() { Journal::list(store)? } else { vec![find(store, id)?] };
    Ok(journals.iter().map(|journal| view(cx, journal)).collect())
}

/// Discards the old copy that a move has kept.
async fn discard(cx: &Moves, store: &Store, http: FeatureRequest<'_>) -> NodeApiResult<Move> {
    let id = http.param("id");
    let _lock = cx.requests.lock().await;
    let mut journal = find(store, id)?;
    if journal.step != Step::Kept {
        return Err(conflict(format!("move {id} keeps no old copy")));
    }
    (journal.step, journal.no_trash) = (Step::Discard, http.param("no_trash") == "true");
    journal.save(store).await?;
    Ok(view(cx, &journal))
}

/// Undoes a move before its commit, stops its wait for a node that was removed, or unlocks its jobs
/// while it is stuck.
async fn cancel(cx: &Moves, store: &Store, id: &str) -> NodeApiResult<Move> {
    let (journal, state) = (find(store, id)?, store.0.state());
    let lacks_node = state.node(&journal.source).is_none() || state.node(&journal.target).is_none();
    // A request during the write of the commit would otherwise cancel `Observe`.
    let entered = if journal.step.is_active() { *cx.live(id).step.borrow() } else { None };
    let step = entered.unwrap_or(journal.step);
    if matches!(step, Step::Queued | Step::Copy) {
        cx.live(id).cancel.cancel();
    } else if journal.step.is_active() && lacks_node {
        cx.live(id).is_abandoned.store(true, Ordering::Relaxed);
    } else if matches!(step, Step::Switch | Step::Undo) {
        cx.backups.engine.cancel(id).await?;
    } else {
        let text = format!("move {id} has ended, or its data is already on the destination");
        return Err(conflict(text));
    }
    Ok(view(cx, &journal))
}

fn find(store: &Store, id: &str) -> NodeApiResult<Journal> {
    Journal::load(store, id)?.ok_or_else(|| {
        let text = format!("no move has the ID `{}`", excerpt(id));
        Error::not_found(text).hint("see `stead volume moves list`").into()
    })
}

/// Adds the progress. A move shows its result early if the cleanup has to wait for a node.
fn view(cx: &Moves, journal: &Journal) -> Move {
    let mut view = journal.view.clone();
    let is_locked = cx.server().is_ok_and(|it| Lease::find(&it.state(), &view.id).is_some());
    if !journal.step.is_active() && !is_locked {
        return view;
    }
    let (live, status) =
        (cx.live(&view.id), cx.backups.engine.status(&view.id).unwrap_or_default());
    let progress = live.update(|progress| progress.clone());
    (view.done_bytes, view.total_bytes) = (progress.done_bytes, progress.total_bytes);
    view.phase = if progress.phase.is_empty() { status.phase } else { progress.phase };
    if !status.error.is_empty() {
        view.phase = format!("{}; retrying after: {}", view.phase, status.error);
    }
    if status.error.is_empty() || live.is_abandoned.load(Ordering::Relaxed) {
        Move::RUNNING.clone_into(&mut view.status);
    }
    view
}

async fn start(cx: &Moves, store: &Store, http: FeatureRequest<'_>) -> NodeApiResult<Option<Move>> {
    let request: &MoveRequest = &decode(http.body)?;
    let _lock = cx.requests.lock().await;
    let open = Journal::list(store)?;
    let busy = |other: &Journal| {
        let text = format!("move {} has not ended", other.view.id);
        Error::conflict(text).hint("see `stead volume moves list`").into()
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
    store.require(Gate::DATA_OPERATIONS)?;
    if let Some(other) = active.iter().find(|other| other.overlaps(&journal)) {
        return Err(busy(other));
    }
    if request.dry_run {
        return Ok(Some(journal.view));
    }
    journal.no_trash = http.param("no_trash") == "true";
    submit(cx, store, journal).await.map(Some)
}

/// Stores a planned move, which the leader then runs. The caller holds `requests`.
pub(super) async fn submit(cx: &Moves, store: &Store, mut journal: Journal) -> NodeApiResult<Move> {
    let (ended, open): (Vec<_>, Vec<_>) =
        Journal::list(store)?.into_iter().partition(|journal| journal.step == Step::Done);
    if open.len() >= MAX_OPEN_MOVES {
        let text = format!("{MAX_OPEN_MOVES} moves are running or keep an old copy");
        let hint = "see `stead volume moves list`";
        return Err(Error::new(ErrorKind::Busy, text).hint(hint).into());
    }
    for old in &ended[..ended.len().saturating_sub(MAX_ENDED_MOVES - 1)] {
        old.delete(store).await?;
    }
    journal.view.id = stead_sys::ids::uuid().chars().take(ID_LENGTH).collect();
    Move::RUNNING.clone_into(&mut journal.view.status);
    cx.live(&journal.view.id).is_requested.store(true, Ordering::Relaxed);
    journal.save(store).await?;
    Ok(journal.view)
}
