//! The leader's part of backups, and `/v1/backup/*`.
//!
//! ```text
//! request ───┐                       ┌─ run      state, then each node, then the manifest
//!            ├─▶ queue ─▶ runner ────┼─ upkeep   check, prune
//! schedule ──┘                       └─ restore  journaled, so that any leader can end it
//! ```
//!
//! The runner executes one operation at a time, and is dropped when the term ends. The decisions
//! are in `stead_backup`: `schedule`, `retention` and `selection`.

mod configure;
mod queue;
mod records;
mod repository;
mod restore;
mod run;
mod runner;
mod status;
mod upkeep;

use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use serde::de::DeserializeOwned;
use stead_backup::settings;
use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::NodeApiResult;
use stead_sys::error::ErrorKind;
use stead_view::{BackupCheckRequest, BackupKey, BackupPrune, BackupPruneRequest, RestoreRequest};
use tokio::sync::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use self::queue::{Queue, Work};
use self::records::Settings;
pub(super) use self::runner::lead;
use super::{Maintenance, decode, fail, respond, unknown_route};
use crate::agent::features::now;

/// The state in memory.
#[derive(Debug, Default)]
pub(super) struct Backups {
    queue: Queue,
    /// Start of the current term, in Unix seconds.
    elected: AtomicI64,
    /// Held by the running operation, and while the repository is replaced or turned off.
    operating: Mutex<()>,
    /// Held while the settings change.
    configuring: Mutex<()>,
    /// Held while a request reads the repository, so that requests start one worker at a time.
    reading: Mutex<()>,
    /// Exclusive for a backup, a restore or a move, and shared by image updates.
    volumes: RwLock<()>,
}

impl Backups {
    /// Waits until no backup or restore runs, and delays the next until the guard is dropped. A task
    /// that holds a guard must not wait for a second.
    pub(super) async fn hold_off(&self) -> RwLockReadGuard<'_, ()> {
        self.volumes.read().await
    }

    /// Like [`Self::hold_off`], and also excludes image updates and other callers.
    pub(super) async fn exclude_all(&self) -> RwLockWriteGuard<'_, ()> {
        self.volumes.write().await
    }
}

/// Returns the repository's path, if the target is a directory.
pub(super) fn target_directory(cx: &Maintenance) -> NodeApiResult<Option<std::path::PathBuf>> {
    let settings: Option<Settings> = cx.store()?.get(records::SETTINGS)?;
    Ok(settings.and_then(|settings| settings.target.directory().map(std::path::Path::to_owned)))
}

/// Serves a request.
pub(super) async fn serve(
    cx: &Arc<Maintenance>,
    request: FeatureRequest<'_>,
) -> NodeApiResult<FeatureResponse> {
    let store = &cx.store()?;
    let (queue, body) = (&cx.backups.queue, &request.body[..]);
    let start = |work| queue.push(store, work, false);
    match (request.method.as_str(), request.path.trim_start_matches("backup/")) {
        ("GET", "status") => respond(&status::status(cx, store)?),
        ("GET", "operation") => respond(&status::operation(cx, store, request.param("id"))?),
        ("GET", "list") => respond(&status::list(cx, &Settings::require(store)?).await?),
        ("GET", "config") => respond(&Settings::require(store)?.config),
        ("PUT", "config") => respond(&configure::apply(cx, store, decode(body)?).await?),
        ("DELETE", "config") => {
            configure::turn_off(cx, store).await?;
            respond(&serde_json::Map::new())
        }
        ("GET", "key") => {
            respond(&BackupKey { key: Settings::require(store)?.key.expose().to_owned() })
        }
        ("PUT", "run") => respond(&start(Work::Backup)?),
        ("PUT", "check") => {
            let BackupCheckRequest { percent } = decode_or_default(body)?;
            let percent = percent.unwrap_or(Settings::require(store)?.config.check_percent);
            let percent = settings::check_percent(percent);
            respond(&start(Work::Check(percent.map_err(|text| fail(ErrorKind::Invalid, text))?))?)
        }
        ("PUT", "prune") => {
            let BackupPruneRequest { dry_run } = decode_or_default(body)?;
            if dry_run {
                return respond(&upkeep::plan_prune(cx, store).await?);
            }
            respond(&BackupPrune { operation: Some(start(Work::Prune)?), ..BackupPrune::default() })
        }
        ("PUT", "cancel") => respond(&queue.cancel(request.param("id"))?),
        ("PUT", "restore") => {
            let wanted: RestoreRequest = decode(body)?;
            let (mut view, plan) = restore::plan(cx, store, &wanted).await?;
            if !wanted.dry_run {
                let operation = start(Work::Restore(Arc::new(plan)))?;
                for volume in &mut view.volumes {
                    volume.new_name = volume.new_name.replace(restore::UNKNOWN_ID, &operation.id);
                }
                view.operation = Some(operation);
            }
            respond(&view)
        }
        _ => Err(unknown_route(&request)),
    }
}

fn decode_or_default<T: DeserializeOwned + Default>(body: &[u8]) -> NodeApiResult<T> {
    if body.is_empty() { Ok(T::default()) } else { decode(body) }
}
