//! Moves copies that are no longer needed to the trash.

use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::{NodeId, NodeStatus};
use stead_state::State;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::text::excerpt;
use stead_view::Standby;

use super::record::Set;
use super::refresh::{edit, promptly};
use super::{duty, images, status};
use crate::feature::journal::Item;
use crate::feature::leader::remote::Remote;
use crate::feature::protocol::{Action, Found};
use crate::feature::{Moves, conflict, replica};

async fn mark(store: &Store, set: &Set) -> NodeApiResult<()> {
    edit(store, set, |it| (it.is_retired, it.copy, it.next) = (true, None, None)).await.map(drop)
}

/// Retires a set that no job requests. Fails if its copy may be the only data left.
pub(super) async fn unwanted(cx: &Moves, store: &Store, set: &Set) -> NodeApiResult<()> {
    check_redundant(cx, store, set).await?;
    mark(store, set).await
}

/// Retires the sets whose jobs have left `source`. A move calls this before it clears their paths
/// there, which would afterwards look like a loss. Fails if a retry may retire another set.
pub(crate) async fn superseded(cx: &Moves, store: &Store, source: &NodeId) -> NodeApiResult<()> {
    let state = store.0.state();
    for set in Set::all(&state).iter().filter(|it| it.source == *source && !it.is_retired) {
        let mut jobs = set.jobs.iter().filter_map(|key| state.job(key));
        if duty::is_superseded(&state, set) && jobs.all(|job| duty::has_left(&state, set, job)) {
            let status = state.node(source).map(|node| node.status);
            if status.is_some_and(|it| it != NodeStatus::Ready && it != NodeStatus::Down) {
                let text = format!("node {} is not ready", set.source_name);
                return Err(Error::unavailable(text).into());
            }
            match unwanted(cx, store, set).await {
                Err(error) if error.kind == ErrorKind::Unavailable => return Err(error),
                // The copy is kept after a refusal, and the loop of its set reports the cause.
                Ok(()) | Err(_) => {}
            }
        }
    }
    Ok(())
}

/// Fails unless the source has all data of the copy, apart from volumes that were deleted or moved.
pub(super) async fn check_redundant(cx: &Moves, store: &Store, set: &Set) -> NodeApiResult<()> {
    let (state, node) = (store.0.state(), &set.source_name);
    let Some(copy) = set.copy.as_ref().filter(|_| duty::written(set).next().is_some()) else {
        return Ok(());
    };
    let kept = |cause: String| {
        let text = format!(
            "{cause}, so the copy may be the only data left; hint: if it is not needed, run `stead \
             job standby -discard {}`",
            set.id
        );
        conflict(text)
    };
    if !duty::is_up(&state, &set.source) {
        return Err(kept(format!("node {node} is down")));
    }
    let items: Vec<Item> =
        duty::written(set).filter(|it| !duty::is_deleted(&state, set, it)).cloned().collect();
    let source = Remote { cx, store, node: &set.source, move_id: "" };
    let found: Vec<Found> =
        promptly(node, source.call(Action::InspectSource(items.clone()))).await?;
    for (index, Item { name, .. }) in items.iter().enumerate() {
        match found.get(index) {
            Some(Found::Data(data)) if !data.is_empty || !copy.filled.contains(name) => {}
            _ => return Err(kept(format!("{name} is empty or missing on {node}"))),
        }
    }
    Ok(())
}

/// Retires a set at an operator's request. Jobs that still request a copy get a new set.
pub(crate) async fn discard(cx: &Moves, store: &Store, id: &str) -> NodeApiResult<Standby> {
    let set = Set::find(&store.0.state(), id).filter(|set| !set.is_retired).ok_or_else(|| {
        let text = format!("no standby copy has the ID `{}`", excerpt(id));
        Error::not_found(text).hint("`stead job standby` lists the copies")
    })?;
    if let Some(failover) = &set.failover {
        return Err(conflict(format!("failover {failover} is using the copy")));
    }
    let view = status::view(cx, store, &set).await;
    mark(store, &set).await.map(|()| view)
}

/// Returns the nodes that are up, and whose part of the set is not needed.
fn surplus(state: &State, set: &Set) -> Vec<NodeId> {
    // The data of a former source is the base of its first pass.
    let needed = [Some(&set.source), set.standby(), set.preferred.as_ref()];
    let is_needed = |node: &NodeId| {
        !set.is_retired && (needed.contains(&Some(node)) || set.outdated.contains(node))
    };
    set.holders
        .iter()
        .filter(|node| !is_needed(node) && duty::is_up(state, node))
        .cloned()
        .collect()
}

/// Clears the former standbys after a pass, or all nodes of a retired set. A node that is down or was
/// removed stays in the record, and is cleared when it returns.
pub(super) async fn clear_holders(cx: &Moves, store: &Store, set: &Set) -> NodeApiResult<()> {
    let (nodes, mut remaining) = (surplus(&store.0.state(), set), set.holders.len());
    for node in &nodes {
        let remote = Remote { cx, store, node, move_id: &set.id };
        let cleared = async {
            replica::Set { cx, store, id: &set.id }.discard(node, true).await?;
            images::release(remote).await
        };
        promptly(&remote.lookup()?.name, Box::pin(cleared)).await?;
        remaining =
            edit(store, set, |it| it.holders.retain(|other| other != node)).await?.holders.len();
    }
    if set.is_retired && remaining == 0 && set.outdated.is_empty() {
        store.0.delete_record::<Set>(&set.id).await?;
    }
    Ok(())
}
