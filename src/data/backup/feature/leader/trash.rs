//! The trash of all nodes. The leader stores nothing about it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use serde::Serialize;
use stead_alert::{Alert, Event};
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::{Job, Node, NodeId, NodeStatus};
use stead_state::State;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::sort::Order as _;
use stead_sys::text::excerpt;
use stead_view::{TrashEntry, TrashList};

use crate::feature::{Backups, node};
use crate::local::uses::{self, Source, Use};
use crate::manifest::Item;
use crate::placement::Users;
use crate::trashed::has_id;

const LIST_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the entries of the nodes that respond.
pub(crate) async fn list(cx: &Backups, store: &Store) -> TrashList {
    let nodes: Vec<Arc<Node>> = store.0.state().nodes().cloned().collect();
    let mut all = TrashList::default();
    for result in join_all(nodes.iter().map(|node| of_node(cx, node)).collect::<Vec<_>>()).await {
        match result {
            Ok(entries) => all.entries.extend(entries),
            Err(text) => all.errors.push(text),
        }
    }
    all.entries.order_by_key(|entry| entry.created);
    all
}

/// The response of `GET /v1/trash`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Overview {
    #[serde(flatten)]
    trash: TrashList,
    /// The copies of unfinished operations, and restored dumps. They have no ID.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    in_use: Vec<TrashEntry>,
}

/// Returns all copies of data that stead keeps on the nodes.
pub(crate) async fn overview(cx: &Backups, store: &Store) -> Overview {
    let nodes: Vec<Arc<Node>> =
        store.0.state().nodes().filter(|it| it.status != NodeStatus::Down).cloned().collect();
    let requests: Vec<_> =
        nodes.iter().map(|it| tokio::time::timeout(LIST_TIMEOUT, node::copies(cx, it))).collect();
    let (trash, copies) = tokio::join!(list(cx, store), join_all(requests));
    Overview { trash, in_use: copies.into_iter().flatten().flatten().flatten().collect() }
}

async fn of_node(cx: &Backups, node: &Arc<Node>) -> Result<Vec<TrashEntry>, String> {
    if node.status == NodeStatus::Down {
        return Err(format!("node {} is down", node.name));
    }
    let listed = tokio::time::timeout(LIST_TIMEOUT, node::trash(cx, node)).await;
    listed.map_err(|_| format!("node {} does not respond", node.name))?.map_err(|it| it.text)
}

/// Returns the entries with the comma-separated `ids`.
fn select(
    TrashList { mut entries, errors }: TrashList,
    ids: &str,
) -> NodeApiResult<Vec<TrashEntry>> {
    entries.retain(|entry| ids.split(',').any(|id| has_id(entry, id)));
    let Some(id) = ids.split(',').find(|id| entries.iter().all(|entry| !has_id(entry, id))) else {
        return Ok(entries);
    };
    let cause = errors.first().map(|error| format!(", but {error}")).unwrap_or_default();
    let text =
        format!("the trash has no entry `{}`{cause}; hint: run `stead trash list`", excerpt(id));
    Err(fail(ErrorKind::NotFound, text))
}

/// Returns the entries with the comma-separated `ids`, and the node that has them all.
pub(crate) async fn find(
    cx: &Backups,
    store: &Store,
    ids: &str,
) -> NodeApiResult<(Arc<Node>, Vec<TrashEntry>)> {
    let all = list(cx, store).await;
    let entries = select(all.clone(), ids)?;
    for entry in &entries {
        check_not_outdated(&store.0.state(), entry, &all.entries)?;
    }
    let has_all = |node: &&Arc<Node>| entries.iter().all(|it| it.node_id == node.id.as_str());
    let node = store.0.state().nodes().find(has_all).cloned();
    let text = "the entries are on several nodes";
    let hint = "put them back one by one";
    Ok((node.ok_or_else(|| Error::invalid(text).hint(hint))?, entries))
}

/// Refuses to create a deleted volume from its standby copy while the trash has the original. The
/// volume would lack the last writes, and be on a node where its jobs cannot run.
fn check_not_outdated(state: &State, entry: &TrashEntry, all: &[TrashEntry]) -> NodeApiResult<()> {
    let exists = state.nodes().any(|node| node.host_volumes.contains_key(&entry.volume_key));
    if exists || entry.volume_key.is_empty() || !entry.operation.starts_with("standby-") {
        return Ok(());
    }
    let is_original = |it: &&TrashEntry| {
        it.cause == "deletion" && it.volume_key == entry.volume_key && it.node_id != entry.node_id
    };
    let Some(original) = all.iter().rfind(is_original) else { return Ok(()) };
    let text = format!(
        "entry {} is a standby copy of {}, whose original is in the trash of {}",
        entry.id, entry.name, original.node_name
    );
    let hint = format!(
        "run `stead trash restore {}`; after that, the copy is restored as a volume of its own",
        original.id
    );
    Err(Error::conflict(text).hint(hint).into())
}

/// Returns whether the jobs that mount the host volume or path of an entry are all on other nodes.
pub(super) fn is_used_elsewhere(state: &State, entry: &TrashEntry) -> bool {
    let is_it = |used: &Use| match &used.source {
        Source::Block(name) => *name == entry.volume_key,
        Source::Path(path) => used.writes && Path::new(&entry.host_path).starts_with(path),
        Source::Named(_) | Source::Unsupported { .. } => false,
    };
    let mounts = |job: &Job| {
        job.task_groups.iter().any(|group| uses::declared(job, group, 0).iter().any(is_it))
    };
    let jobs = state.jobs().filter(|job| mounts(job)).map(|job| uses::owner(job)).collect();
    let TrashEntry { name, volume_key, host_path, node_id, .. } = entry.clone();
    let item = Item { name, node_id, volume_key, host_path, jobs, ..Item::default() };
    Users::of(state, &item).are_elsewhere(&item)
}

/// Deletes the entries with the comma-separated `ids`, or all, and returns those that are gone.
pub(crate) async fn empty(
    cx: &Backups,
    store: &Store,
    ids: Option<&str>,
) -> NodeApiResult<TrashList> {
    let mut result = list(cx, store).await;
    if let Some(ids) = ids {
        result = TrashList { entries: select(result, ids)?, errors: Vec::new() };
    }
    let nodes: Vec<Arc<Node>> = store.0.state().nodes().cloned().collect();
    for node in nodes {
        let is_own = |entry: &TrashEntry| entry.node_id == node.id.as_str();
        let own: Vec<String> =
            result.entries.iter().filter(|it| is_own(it)).map(|it| it.id.clone()).collect();
        if !own.is_empty()
            && let Err(error) = node::empty_trash(cx, &node, &own).await
        {
            result.errors.push(format!("node {}: {}", node.name, error.text));
            let left = of_node(cx, &node).await;
            let is_gone =
                |id: &str| left.as_ref().is_ok_and(|left| left.iter().all(|it| it.id != id));
            result.entries.retain(|entry| !is_own(entry) || is_gone(&entry.id));
        }
    }
    Ok(result)
}

/// Sends the alert about entries that a node has deleted early.
pub(crate) async fn evicted(cx: &Backups, store: &Store, node: &NodeId, entries: Vec<TrashEntry>) {
    let name = store.0.state().node(node).map(|node| node.name.clone());
    let Some((name, last)) = name.zip(entries.last()) else { return };
    let title = format!("Trash entries on {name} were deleted early");
    let detail = format!(
        "A disk was short of space, so these entries were deleted: {}.\n\
         Free some space to keep the others.\nRun `stead trash list` to see them.",
        stead_model::trash::names(&entries)
    );
    let alert = Alert::new(Event::DiskFilling, &format!("trash on {name}"), &title, &detail);
    cx.alerts.notify(alert, &excerpt(&last.id)).await;
}
