//! The destination's steps of a move, for data that is already on the node: a standby copy.

use std::path::PathBuf;

use stead_http::node_api::NodeApiResult;

use super::{Content, Local, internal};
use crate::feature::Moves;
use crate::feature::journal::Item;

/// Creates the empty places of `items`, and keeps tasks off them. Content in their way goes to the
/// trash. Returns their paths, as spelled and without symlinks.
pub(crate) async fn create(
    cx: &Moves,
    id: &str,
    items: &[Item],
) -> NodeApiResult<(Vec<PathBuf>, Vec<PathBuf>)> {
    // A path may have appeared since the plan.
    let items: Vec<Item> = items.iter().map(|it| Item { is_new: false, ..it.clone() }).collect();
    let local = Local { cx, client: cx.node()?, id };
    local.create(&items, Content::Trash).await
}

/// Undoes all or a part of [`create`], while the places are empty.
pub(crate) async fn remove(cx: &Moves, id: &str) -> NodeApiResult<()> {
    let local = Local { cx, client: cx.node()?, id };
    local.client.discard_volumes(id, false).await.map_err(internal)?;
    local.client.release_paths(&local.early_hold_id()).await;
    local.release().await
}

/// Offers the volumes, and lets tasks use the places. It can be repeated.
pub(crate) async fn offer(cx: &Moves, id: &str) -> NodeApiResult<()> {
    let local = Local { cx, client: cx.node()?, id };
    local.client.unpark_volumes(id).await.map_err(internal)?;
    local.release().await
}

/// Keeps tasks off the data that a failover has replaced, until the leader releases it.
pub(crate) async fn hold(cx: &Moves, id: &str, items: &[Item]) -> NodeApiResult<()> {
    Local { cx, client: cx.node()?, id }.hold_outdated(items).await
}
