//! Adds a node's [local images](crate::images) to a backup.

use std::sync::Arc;

use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::{JobKey, Node};
use stead_state::State;

use super::queue::Operation;
use super::records::Settings;
use super::repository::on_node;
use crate::details::{Details, TaskImage};
use crate::feature::Backups;
use crate::feature::node::{self, ImageRequest};
use crate::images::LocalImage;
use crate::local::uses;
use crate::manifest::{Item, Kind, NOT_COVERED, Status};

/// Saves the images, and lists them in the node's `details`. Returns the growth of the repository.
pub(super) async fn save(
    cx: &Backups,
    settings: &Settings,
    node: &Arc<Node>,
    operation: &Operation,
    details: &mut Details,
) -> NodeApiResult<u64> {
    let store: &Store = &cx.store()?;
    let all = candidates(&store.0.state(), node, &details.images);
    if all.is_empty() {
        return Ok(0);
    }
    let request = ImageRequest::Select(all);
    details.local_images = on_node(store, node, node::images(cx, node, request)).await?;
    if details.local_images.is_empty() {
        return Ok(0);
    }
    operation.phase(format!("{}: uploading images", node.name));
    let ids = details.local_images.iter().filter_map(|it| it.task.id.parse().ok()).collect();
    let (repository, backup_id) = (settings.repository(), operation.id.clone());
    let request = ImageRequest::Save { repository, backup_id, ids };
    on_node(store, node, node::images(cx, node, request)).await
}

/// Adds the result of [`save`] to the node's items. A failure makes the backup partial.
pub(super) fn record(items: &mut Vec<Item>, node: &Node, result: NodeApiResult<u64>) {
    let own = items.iter_mut().find(|it| it.kind == Kind::Node && it.status == Status::Saved);
    match (own, result) {
        (Some(own), Ok(bytes)) => own.added_bytes += bytes,
        (Some(_), Err(error)) => items.push(Item {
            name: "of built and loaded images".to_owned(),
            node_id: node.id.to_string(),
            node_name: node.name.clone(),
            status: Status::Skipped,
            reason: format!("{NOT_COVERED}: {}", error.text),
            ..Item::default()
        }),
        // The whole node has failed.
        (None, _) => {}
    }
}

/// Returns the images of the node's running tasks, and of the stopped ones that may start there.
fn candidates(state: &State, node: &Node, described: &[TaskImage]) -> Vec<LocalImage> {
    let key = |it: &TaskImage| JobKey::new(&it.job.namespace, it.job.id.as_str());
    let mut stopped = uses::images(state);
    stopped.retain(|task| {
        let key = key(task);
        let live = || state.allocs_by_job(&key).filter(|it| !it.is_client_terminal());
        !described.iter().any(|it| it.is_same(task))
            && (live().next().is_none() || live().any(|it| it.node_id == node.id))
    });
    let all = described.iter().filter(|it| it.digest.is_empty()).cloned().chain(stopped);
    all.filter_map(|task| {
        let job = state.job(&key(&task))?;
        let (node_id, node_name) = (node.id.to_string(), node.name.clone());
        Some(LocalImage::new(job, TaskImage { node_id, node_name, ..task }))
    })
    .collect()
}
