//! The last phase: the outdated data goes to the trash, and its node can become the standby.
//!
//! That data is the source's, or the standby's after an undo. It stays in place while the node with
//! the current data is down, because it may then be the only copy, unless it can become the standby
//! copy.

use std::convert::Infallible;

use stead_alert::{Alert, Event};
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::NodeId;
use stead_model::fencing::{DISK_FAULT, LEAVING};
use stead_model::trash::{RETENTION_DAYS, names};
use stead_operation::feature::Operation as _;
use stead_operation::feature::jobs::stop_allocs;
use stead_operation::phases::FailoverPhase;
use stead_server::{OutdatedVolumes, ServerError};
use stead_state::State;
use stead_sys::error::ErrorKind;
use stead_view::TrashEntry;

use super::back::{self, OldData};
use super::entry::{Entry, Reach};
use super::run::Run;
use super::{POLL_INTERVAL, PROBE_TIMEOUT, allocs, is_up, responds};
use crate::feature::journal::Item;
use crate::feature::leader::jobs;
use crate::feature::leader::remote::Remote;
use crate::feature::protocol::Action;
use crate::feature::standby::record::Set;

/// Keeps the outdated volumes from becoming current when their node reports them.
pub(super) async fn mark(store: &Store, entry: &Entry) -> NodeApiResult<()> {
    let Some(node) = entry.outdated().cloned() else { return Ok(()) };
    let volumes =
        entry.plan.items.iter().filter_map(Item::volume).map(|it| it.id.clone()).collect();
    let record = OutdatedVolumes { node, volumes };
    Ok(store.0.put_record(&entry.view.id, &record, None).await.map(drop)?)
}

/// Returns the node that has the current data, unless it was removed.
fn owner(state: &State, entry: &Entry) -> Option<NodeId> {
    let plan = &entry.plan;
    let decided = if entry.reach == Reach::Committed { &plan.target } else { &plan.source };
    let mut volumes = plan.items.iter().filter_map(Item::volume);
    let recorded = volumes.find_map(|it| Some(state.host_volume(&it.namespace, &it.id)?.node_id));
    let known = recorded.or_else(|| Some(Set::find(state, &entry.set)?.source));
    let id = known.unwrap_or_else(|| decided.clone());
    state.node(&id).is_some().then_some(id)
}

/// Returns whether the old data becomes the copy even if the new node is lost. An operator who has
/// given up writes by a command also decides on a return to them.
fn stands_in(state: &State, entry: &Entry) -> bool {
    (entry.view.lossless || entry.view.automatic) && back::is_usable(state, entry)
}

/// Returns the nodes that the next step needs.
fn needed(state: &State, entry: &Entry) -> Vec<NodeId> {
    let is_gone = state.node(&entry.plan.source).is_none() && entry.reach == Reach::Promoted;
    if !entry.held.is_empty() && !is_gone {
        return vec![entry.plan.source.clone()];
    }
    match entry.outdated().cloned() {
        Some(node) if stands_in(state, entry) => vec![node],
        Some(node) => std::iter::once(node).chain(owner(state, entry)).collect(),
        None if back::is_due(state, entry) => {
            vec![entry.plan.source.clone(), entry.plan.target.clone()]
        }
        None => Vec::new(),
    }
}

/// Returns a node that is needed and down or without its disk, or that the jobs cannot return
/// to while it departs. A removed node can register again.
pub(super) fn awaited(state: &State, entry: &Entry) -> Option<NodeId> {
    let is_closed = |node: &NodeId| {
        let is_return = entry.back.old == OldData::Retired && *node == entry.plan.source;
        // The data of a stopping agent stays in place, because it may exit at any moment.
        state.node(node).is_some_and(|it| {
            (is_return && it.drain_strategy.is_some())
                || it.attributes.contains_key(LEAVING)
                || it.attributes.contains_key(DISK_FAULT)
        })
    };
    needed(state, entry).into_iter().find(|node| !is_up(state, node) || is_closed(node))
}

/// Returns whether the needed nodes respond, or else are marked down.
async fn reach_nodes(run: &Run<'_>) -> bool {
    for node in needed(&run.store.0.state(), &run.entry) {
        while is_up(&run.store.0.state(), &node) && !responds(run.cx, run.store, &node).await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    awaited(&run.store.0.state(), &run.entry).is_none()
}

/// Opens the way back while the jobs are observed. [`run`] repeats the work, and reports a failure.
pub(super) async fn early(run: &mut Run<'_>) -> Infallible {
    while !matches!(clear(run).await, Ok(FailoverPhase::Done)) {
        tokio::time::sleep(PROBE_TIMEOUT).await;
    }
    std::future::pending().await
}

pub(super) async fn run(run: &mut Run<'_>) -> NodeApiResult<FailoverPhase> {
    if clear(run).await? == FailoverPhase::Waiting || !reach_nodes(run).await {
        return Ok(FailoverPhase::Waiting);
    }
    if run.entry.back.is_due {
        Box::pin(run.fail_back()).await?;
    }
    // An undo that has lost a node is repeated when the node returns.
    Ok(if reach_nodes(run).await { FailoverPhase::Done } else { FailoverPhase::Waiting })
}

/// Takes the outdated data out of use, unless a needed node is down.
async fn clear(run: &mut Run<'_>) -> NodeApiResult<FailoverPhase> {
    let store = run.store;
    if !reach_nodes(run).await {
        return Ok(FailoverPhase::Waiting);
    }
    if !run.entry.held.is_empty() && is_up(&store.0.state(), &run.entry.plan.source) {
        for move_id in &run.entry.held {
            let source = Remote { move_id, ..run.remote(&run.entry.plan.source) };
            source.call::<Vec<String>>(Action::Resume).await?;
        }
        run.entry.held.clear();
        if !reach_nodes(run).await {
            return Ok(FailoverPhase::Waiting);
        }
    }
    let Some(node) = run.entry.outdated().cloned() else { return Ok(FailoverPhase::Done) };
    // A new leader may repeat this step while the next failover returns the jobs to the node.
    if Set::find(&store.0.state(), &run.entry.set).is_some_and(|it| !it.outdated.contains(&node))
        && store.0.state().record::<OutdatedVolumes>(&run.entry.view.id).is_none()
    {
        (run.entry.back.old, run.entry.back.copy) = (OldData::Retired, None);
        return Ok(FailoverPhase::Done);
    }
    let is_current = allocs::claimed_nodes(store, &run.entry.plan).contains(&node);
    // A job must not start in a place whose data was renamed into the copy.
    let is_renamed = run.entry.view.lossless && run.entry.back.old == OldData::Demoted;
    let stood_in = stands_in(&store.0.state(), &run.entry);
    let is_only =
        owner(&store.0.state(), &run.entry).map_or(!stood_in && !is_renamed, |it| it == node);
    if is_current || is_only {
        run.entry.back.copy = None;
        run.remote(&node).call::<Vec<String>>(Action::Resume).await?;
        let name = run.remote(&node).lookup()?.name.clone();
        run.entry.warn(format!("the data on {name} stays in place, because no other node has it"));
    } else {
        check_cancelled(run)?;
        Box::pin(run.demote()).await?;
        if stood_in && run.entry.back.copy.is_none() {
            return Err(fail(ErrorKind::Unavailable, "failed to keep the old data as the copy"));
        }
        discard(run, &node).await?;
    }
    match store.0.delete_record::<OutdatedVolumes>(&run.entry.view.id).await {
        Ok(_) | Err(ServerError::NotFound(_)) => {}
        Err(error) => return Err(error.into()),
    }
    let is_usable = back::is_usable(&store.0.state(), &run.entry);
    let released = run.update_set(|set| {
        if set.outdated.remove(&node) && is_usable && set.copy.is_none() && set.failover.is_none() {
            // The epoch ends a pass that was planned without this copy.
            set.copy = run.entry.back.copy.clone().map(|it| it.0);
            (set.next, set.epoch) = (None, set.epoch + 1);
            set.error.clear();
        }
    });
    released.await?;
    (run.entry.back.old, run.entry.back.copy) = (OldData::Retired, None);
    run.entry.save(store).await.map(|()| FailoverPhase::Done)
}

/// An abandoned restore completes or undoes its swap when the node returns.
fn check_cancelled(run: &Run<'_>) -> NodeApiResult<()> {
    let (engine, entry) = (&run.cx.backups.engine, &run.entry);
    let running = entry
        .cancelled
        .iter()
        .filter(|id| !entry.superseded.contains(id))
        .find_map(|id| engine.status(id));
    if let Some(other) = running {
        let text = format!("{} {:.8} has not ended", other.kind, other.id);
        return Err(fail(ErrorKind::Unavailable, text));
    }
    Ok(())
}

async fn discard(run: &mut Run<'_>, node: &NodeId) -> NodeApiResult<()> {
    let (store, engine, entry) = (run.store, &run.cx.backups.engine, &run.entry);
    let mut items = entry.plan.items.clone();
    items.retain(|item| item.is_written);
    for item in &mut items {
        if entry.reach == Reach::Committed {
            item.target_path.clone_from(&item.path);
        } else {
            item.path.clone_from(&item.target_path);
        }
    }
    if entry.reach == Reach::Promoted && run.replica().discard(node, true).await.is_err() {
        // A promotion that has begun can only be completed.
        run.replica().promote(node, &entry.plan.view.id).await?;
        run.replica().discard(node, true).await?;
    }
    let retired = run.remote(node).call::<()>(Action::Retire(items)).await;
    if entry.reach == Reach::Committed {
        // Later allocations cannot have found the volumes.
        let until = store.0.state().index();
        stop_allocs(store, move |state| jobs::latecomers(state, &entry.plan, until)).await?;
    }
    retired?;
    run.remote(node).call::<()>(Action::Release).await?;
    let notice = note_trash(run, node.clone()).await;
    let view = &run.entry.view;
    if run.entry.reach == Reach::Committed && !view.lossless && !notice.is_empty() {
        let title =
            format!("The old data of {} is in the trash of {}", view.jobs.join(", "), view.from);
        let detail = format!("It has the writes that the failover lost. {notice}");
        let alert = Alert::new(Event::NodeLost, &run.lease().holder(), &title, &detail);
        engine.alerts().notify(alert, &format!("{}-trash", view.id)).await;
    }
    Ok(())
}

/// Adds the data that a node has moved to its trash to the result, and returns that notice.
pub(super) async fn note_trash(run: &mut Run<'_>, node: NodeId) -> String {
    let entries = run.remote(&node).call::<Vec<TrashEntry>>(Action::Trashed).await;
    // `stead trash list` shows the entries of a node that does not respond now.
    let entries = entries.unwrap_or_default();
    if entries.is_empty() {
        return String::new();
    }
    let Entry { view, plan, .. } = &run.entry;
    let name = if node == plan.source { &view.from } else { &view.to };
    let notice = format!(
        "The previous data of {} is in the trash of {name} for {RETENTION_DAYS} days; `stead trash \
         list` shows it",
        names(&entries)
    );
    run.entry.warn(notice.clone());
    notice
}
