//! Stores the [`Point`]s of each app, and the files whose loss its owner has confirmed. Internal, with no stable API.

use sha2::{Digest as _, Sha256};
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::JobKey;
use stead_plan::point::Point;
use stead_sys::sort::Order as _;

const PREFIX: &str = "changes/points/";
/// As many as a project has versions. A point outlasts its data, so that no later one is mistaken
/// for it.
const MAX_POINTS: usize = 40;
const CONFIRMED: &str = "changes/confirmed/";
/// Beyond this number of files, the oldest confirmations are deleted.
const MAX_CONFIRMED: usize = 1000;

/// Returns a name for a job that fits into a path.
pub fn segment(key: &JobKey) -> String {
    format!("{:.24x}", Sha256::digest(format!("{}/{}", key.namespace, key.id)))
}

fn path(key: &JobKey, operation: &str) -> String {
    format!("{PREFIX}{}/{operation}", segment(key))
}

/// Returns the points of all apps.
pub fn all(store: &Store) -> NodeApiResult<Vec<Point>> {
    Ok(store.list(PREFIX)?.into_values().collect())
}

/// Returns the points of an app, oldest first.
pub fn of(store: &Store, key: &JobKey) -> NodeApiResult<Vec<Point>> {
    let mut all: Vec<Point> = store.list(&path(key, ""))?.into_values().collect();
    all.order_by_key(|it| (it.create_index, it.version, it.time));
    Ok(all)
}

/// Stores a point, in place of one of the same operation.
pub async fn put(store: &Store, key: &JobKey, point: &Point) -> NodeApiResult<()> {
    store.put(&path(key, &point.operation), point).await?;
    keep_last(store, key, MAX_POINTS).await
}

/// Deletes a point. Its data stays in the trash.
pub async fn delete(store: &Store, key: &JobKey, point: &Point) -> NodeApiResult<()> {
    store.delete(&path(key, &point.operation)).await
}

/// Deletes all but the newest points.
async fn keep_last(store: &Store, key: &JobKey, count: usize) -> NodeApiResult<()> {
    for old in of(store, key)?.iter().rev().skip(count) {
        delete(store, key, old).await?;
    }
    Ok(())
}

/// Deletes the points and the confirmations of an app.
pub(crate) async fn clear(store: &Store, key: &JobKey) -> NodeApiResult<()> {
    keep_last(store, key, 0).await?;
    if store.contains(&confirmed_path(key)) {
        store.delete(&confirmed_path(key)).await?;
    }
    Ok(())
}

fn confirmed_path(key: &JobKey) -> String {
    format!("{CONFIRMED}{}", segment(key))
}

/// Identifies a file outside the volumes of a service. The ID has a fixed length.
pub fn file_id(service: &str, path: &str) -> String {
    format!("{:.24x}", Sha256::digest(format!("{service}:{path}")))
}

/// Returns the [`file_id`]s of the files that may go to the trash at each change, oldest first.
pub fn confirmed(store: &Store, key: &JobKey) -> NodeApiResult<Vec<String>> {
    Ok(store.get(&confirmed_path(key))?.unwrap_or_default())
}

/// Adds to [`confirmed`].
pub async fn confirm(store: &Store, key: &JobKey, ids: &[String]) -> NodeApiResult<()> {
    let mut all = confirmed(store, key)?;
    all.retain(|it| !ids.contains(it));
    all.extend_from_slice(ids);
    all.drain(..all.len().saturating_sub(MAX_CONFIRMED));
    store.put(&confirmed_path(key), &all).await
}

/// Returns a value that changes with each snapshot restore or rebuild, and is 0 before the first. It
/// is a Raft index, which a restore that fails midway also raises.
pub fn restored_at(store: &Store) -> i64 {
    store.0.state().table_index(stead_state::Table::Restoration).cast_signed()
}
