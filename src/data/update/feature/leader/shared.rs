//! The copy of the volumes that the updated tasks can write and that other jobs use too. A rollback
//! leaves these volumes alone. The copy goes to the trash, from which the operator can put it back.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use stead_backup::feature::node as volumes;
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::NodeId;
use stead_view::TrashEntry;

use super::snapshot::{ID_PREFIX, node};
use crate::feature::Updates;

const EXCLUDE_HINT: &str = "hint: `stead_snapshot_exclude` omits a volume";

/// The journaled location of the copy.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SharedCopy {
    /// ID of the update that takes the copy.
    pub update: String,
    /// The host paths, by node.
    pub paths: BTreeMap<NodeId, Vec<String>>,
}

impl SharedCopy {
    fn id(&self) -> String {
        format!("{ID_PREFIX}shared-{}", self.update)
    }

    /// Takes the copy. The writers of other jobs are paused for its last pass.
    pub(super) async fn take(&self, cx: &Updates, store: &Store) -> NodeApiResult<()> {
        for (id, paths) in &self.paths {
            let taken = volumes::snapshot(&cx.backups, &node(store, id)?, &self.id(), paths).await;
            taken.map_err(|it| fail(it.kind, format!("{}; {EXCLUDE_HINT}", it.text)))?;
        }
        Ok(())
    }

    /// Moves a staged copy to the trash, or deletes it unless `keep`. Returns its entries, also those
    /// of an earlier call. After a `failure` of the update, it is the only good copy.
    pub(super) async fn retire(
        &self,
        cx: &Updates,
        store: &Store,
        keep: bool,
        failure: &str,
    ) -> NodeApiResult<Vec<TrashEntry>> {
        let cause = format!("shared data before image update {:.8}", self.update);
        let mut entries = Vec::new();
        for id in self.paths.keys() {
            let Ok(node) = node(store, id) else { continue };
            entries.extend(if failure.is_empty() {
                volumes::commit(&cx.backups, &node, &self.id(), &cause, keep).await?
            } else {
                volumes::undo(&cx.backups, &node, &self.id(), &cause).await?
            });
        }
        Ok(entries)
    }
}
