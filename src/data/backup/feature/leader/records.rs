//! The variables in which the leader stores the settings and results of backups.

use std::path::Path;

use serde::{Deserialize, Serialize};
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_sys::error::Error;
use stead_sys::sort::Order as _;
use stead_sys::text::excerpt;
use stead_view::{BackupConfig, BackupItem};

use crate::RecoveryKey;
use crate::feature::node::Repository;
use crate::history::{self, History};
use crate::manifest::{EXCLUDED_BY, Item, Kind, Manifest, Status};
use crate::target::Target;

pub(crate) const SETTINGS: &str = "backup/settings";
/// Name of the first target.
pub(super) const MAIN: &str = "main";
/// Prefix of the settings of the other targets.
const TARGETS: &str = "backup/targets/";
pub(super) const HISTORY: &str = "backup/history";
/// The items of the newest manifest, so that the status needs no access to the target.
pub(super) const ITEMS: &str = "backup/items";

const MAX_REASON_BYTES: usize = 400;

/// One target's repository, and the operator's settings.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Settings {
    #[serde(default = "main_name")]
    pub name: String,
    pub target: Target,
    pub key: RecoveryKey,
    /// Detects a target that holds another repository, such as a disk that is not mounted.
    pub repository_id: String,
    pub config: BackupConfig,
    /// The last change of a schedule or of the repository, in Unix seconds.
    pub configured: i64,
    /// The nodes' warnings about the target.
    pub warnings: Vec<String>,
}

fn main_name() -> String {
    MAIN.to_owned()
}

impl Settings {
    /// Returns the first target, or fails if backups are not set up.
    pub(crate) fn require(store: &Store) -> NodeApiResult<Self> {
        store.get(SETTINGS)?.ok_or_else(|| {
            let text = "backups are not set up";
            Error::not_found(text).hint("run `stead backup init <target>`").into()
        })
    }

    /// Returns all targets, starting with the first. Only the retention is their own.
    pub(crate) fn all(store: &Store) -> NodeApiResult<Vec<Self>> {
        let Some(main) = store.get::<Self>(SETTINGS)? else { return Ok(Vec::new()) };
        let shared = main.config.clone();
        let others = store.list::<Self>(TARGETS)?.into_values();
        let others = others.map(|it| Self { config: with_own(&shared, &it.config), ..it });
        Ok(std::iter::once(main).chain(others).collect())
    }

    /// Returns the target with this name, or all if `name` is empty. The result is never empty.
    pub(crate) fn select(store: &Store, name: &str) -> NodeApiResult<Vec<Self>> {
        let (found, others): (Vec<Self>, Vec<Self>) =
            Self::all(store)?.into_iter().partition(|it| name.is_empty() || it.name == name);
        if !found.is_empty() {
            return Ok(found);
        }
        Self::require(store)?;
        let names = others.into_iter().map(|it| it.name).collect::<Vec<_>>().join(", ");
        let text = format!("target `{}` not found", excerpt(name));
        Err(Error::not_found(text).hint(format!("use one of {names}")).into())
    }

    /// Returns the target with this name, or the first if `name` is empty.
    pub(crate) fn of_target(store: &Store, name: &str) -> NodeApiResult<Self> {
        Ok(Self::select(store, name)?.swap_remove(0))
    }

    pub(super) fn path(&self) -> String {
        if self.name == MAIN { SETTINGS.to_owned() } else { format!("{TARGETS}{}", self.name) }
    }

    pub(crate) fn repository(&self) -> Repository {
        Repository {
            target: self.target.clone(),
            key: self.key.clone(),
            id: Some(self.repository_id.clone()),
            memory_mb: self.config.memory_mb,
        }
    }
}

/// Returns the `shared` settings with a target's `own` URL and retention.
pub(super) fn with_own(shared: &BackupConfig, own: &BackupConfig) -> BackupConfig {
    BackupConfig {
        target: own.target.clone(),
        keep_last: own.keep_last,
        keep_daily: own.keep_daily,
        keep_weekly: own.keep_weekly,
        keep_monthly: own.keep_monthly,
        ..shared.clone()
    }
}

pub(super) fn history(store: &Store) -> NodeApiResult<History> {
    Ok(store.get(HISTORY)?.unwrap_or_default())
}

/// Stores the items of a backup. If they do not fit, those that were not saved come first.
pub(super) async fn put_items(store: &Store, manifest: &Manifest) -> NodeApiResult<()> {
    let mut items: Vec<&Item> = manifest.items.iter().collect();
    items.order_by_key(|item| (item.status == Status::Saved, item.status == Status::Skipped));
    let mut bytes = 0;
    let fits = |item: &BackupItem| {
        bytes += history::json_bytes(item) + 1;
        bytes < 2 * history::MAX_RECORD_BYTES
    };
    let views = items.into_iter().map(item_view).chain(excluded_paths(manifest));
    let items: Vec<BackupItem> = views.take_while(fits).collect();
    store.put(ITEMS, &items).await
}

/// Returns the paths that saved volumes omit, and that are no items of their own.
fn excluded_paths(manifest: &Manifest) -> Vec<BackupItem> {
    let mut found = Vec::new();
    for outer in manifest.saved() {
        for path in &outer.excluded {
            if manifest.items.iter().all(|it| it.offset_in(outer) != Some(Path::new(path))) {
                found.push(BackupItem {
                    name: format!("{}/{path}", outer.name),
                    status: Status::Skipped.as_str().to_owned(),
                    reason: format!("{EXCLUDED_BY} the job, or as one of stead's own directories"),
                    method: String::new(),
                    size_bytes: 0,
                    snapshot: String::new(),
                    ..item_view(outer)
                });
            }
        }
    }
    found
}

pub(super) fn item_view(item: &Item) -> BackupItem {
    let users = item.jobs.iter().filter(|_| item.kind != Kind::Jobs);
    BackupItem {
        kind: item.kind.as_str().to_owned(),
        name: item.name.clone(),
        namespace: item.namespace.clone(),
        node_name: item.node_name.clone(),
        jobs: users.map(|job| job.id.clone()).collect(),
        status: item.status.as_str().to_owned(),
        reason: history::clip(&item.reason, MAX_REASON_BYTES),
        method: item.method.clone(),
        size_bytes: item.size_bytes,
        snapshot: item.snapshot.clone(),
    }
}
