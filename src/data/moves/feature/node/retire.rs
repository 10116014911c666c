//! Takes the data that a failover has replaced out of use.

use std::path::PathBuf;

use stead_http::node_api::NodeApiResult;

use super::inspect::Inspector;
use super::{Local, internal};
use crate::feature::journal::Item;

impl Local<'_> {
    /// Keeps tasks off the items, and fails if one uses them.
    pub(super) async fn hold_outdated(&self, items: &[Item]) -> NodeApiResult<()> {
        // The data of a disk that is mounted later would still be in place.
        let paths: Vec<PathBuf> = items.iter().map(|item| item.path.clone()).collect();
        self.client.check_disks(&paths).await.map_err(internal)?;
        self.hold_source(items).await
    }

    /// Holds the items, and moves them to the trash. Can be repeated.
    pub(super) async fn retire(&self, items: &[Item]) -> NodeApiResult<()> {
        let _lock = self.end().await;
        self.hold_outdated(items).await?;
        let (present, _) = self.client.dynamic_volumes().await;
        for volume in items.iter().filter_map(Item::volume).collect::<Vec<_>>() {
            if present.iter().any(|it| it.volume.id == volume.id) {
                self.client.park_volume(self.id, volume).await.map_err(internal)?;
            }
        }
        self.discard(Some(&self.origin())).await?;
        self.vacate(&Inspector::new(self.cx, items).await?, items).await
    }
}
