//! The latest changes of each policy. They are stored, so that a new leader keeps the cooldown.

use sha2::{Digest as _, Sha256};
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::Nanos;
use stead_view::AutoscalerEvent;

use crate::feature::now;
use crate::feature::policies::{Key, Policies};

const PREFIX: &str = "autoscaler/history/";
const MAX_EVENTS: usize = 20;
const MAX_TEXT_BYTES: usize = 700;
/// A policy that is briefly absent, as while its file is edited, keeps its history.
const RETENTION: Nanos = Nanos::from_secs(7 * 24 * 3600);

fn path(key: &Key) -> String {
    let digest = Sha256::digest([&*key.namespace, &*key.group, &*key.name].join("\0"));
    format!("{PREFIX}{}", data_encoding::HEXLOWER.encode(&digest))
}

/// Returns the changes, newest first.
pub(crate) fn read(store: &Store, key: &Key) -> NodeApiResult<Vec<AutoscalerEvent>> {
    Ok(store.get(&path(key))?.unwrap_or_default())
}

/// Stores `event` before the `earlier` ones. A repeated failure replaces its predecessor.
pub(super) async fn write(
    store: &Store,
    key: &Key,
    event: &AutoscalerEvent,
    earlier: &[AutoscalerEvent],
) -> NodeApiResult<()> {
    let (reason, error) = (shorten(&event.reason), shorten(&event.error));
    let is_repeated = !error.is_empty() && earlier.first().is_some_and(|it| it.error == error);
    let mut events = vec![AutoscalerEvent { reason, error, ..*event }];
    events.extend(earlier.iter().skip(usize::from(is_repeated)).take(MAX_EVENTS - 1).cloned());
    store.put(&path(key), &events).await
}

/// Bounds the size of `text` as JSON.
fn shorten(text: &str) -> String {
    let kept = text.char_indices().take_while(|(at, _)| *at < MAX_TEXT_BYTES);
    kept.map(|(_, c)| if c.is_control() { ' ' } else { c }).collect()
}

/// Deletes the old records of policies that no longer exist.
pub(super) async fn delete_unused(store: &Store, policies: &Policies) {
    let mut records = store.list::<Vec<AutoscalerEvent>>(PREFIX).unwrap_or_default();
    for key in policies.valid.keys() {
        records.remove(&path(key));
    }
    for (path, events) in records {
        if events.first().is_none_or(|latest| now().since(latest.time) > RETENTION)
            && let Err(error) = store.delete(&path).await
        {
            tracing::debug!(error = error.text, "failed to delete a scaling history");
        }
    }
}
