//! The record of recent restores. Their losses of files are intended, and their undo may need the
//! backup that they came from.

use std::path::Path;

use serde::{Deserialize, Serialize};
use stead_feature::{Store, now};
use stead_http::node_api::NodeApiResult;
use stead_model::trash::RETENTION_DAYS;
use stead_operation::LeasedVolume;

use crate::manifest::{Item, Manifest};

const RECORDS: &str = "backup/restored/";
/// Longer than the retention of the trash, which does not count the time in which a node is off.
const LIFETIME_SECS: i64 = 4 * RETENTION_DAYS * 86_400;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Restored {
    /// In Unix seconds.
    time: i64,
    /// The Raft index at that time.
    index: u64,
    volumes: Vec<LeasedVolume>,
    /// ID of the backup with the files that the restore's trash entries lack.
    base: Option<String>,
}

/// Records the base of the restore `id` or its replaced volumes, and deletes the expired records.
pub(super) async fn add(
    store: &Store,
    id: &str,
    volumes: Vec<LeasedVolume>,
    base: Option<String>,
) -> NodeApiResult<()> {
    for (path, old) in store.list::<Restored>(RECORDS)? {
        if now() - old.time > LIFETIME_SECS {
            store.delete(&path).await?;
        }
    }
    let path = format!("{RECORDS}{id}");
    let base = store.get::<Restored>(&path)?.and_then(|it| it.base).or(base);
    let restored = Restored { time: now(), index: store.0.state().index(), volumes, base };
    store.put(&path, &restored).await
}

/// Returns the IDs of the backups that a prune must keep.
pub(crate) fn bases(store: &Store) -> NodeApiResult<Vec<String>> {
    let all = store.list::<Restored>(RECORDS)?.into_values();
    Ok(all.filter(|it| now() - it.time <= LIFETIME_SECS).filter_map(|it| it.base).collect())
}

/// Returns whether a restore has replaced `item`, or a volume around or within it, after `backup`.
pub(crate) fn has_replaced(store: &Store, item: &Item, backup: &Manifest) -> bool {
    let all = store.list::<Restored>(RECORDS).unwrap_or_default().into_values();
    all.filter(|it| it.index > backup.index).flat_map(|it| it.volumes).any(|it| {
        it.namespace == item.namespace
            && (Path::new(&it.name).starts_with(&item.name)
                || Path::new(&item.name).starts_with(&it.name))
    })
}
