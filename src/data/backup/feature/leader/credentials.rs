//! Passes the credentials of a rebuild to the restored server. Those in its state may have been revoked.
//!
//! Stored credentials that still work stay, because those of a rebuild may have other rights.

use std::path::Path;
use std::{fs, io};

use stead_feature::Store;
use stead_http::node_api::NodeApiResult;

use super::records::Settings;
use super::repository;
use crate::feature::Backups;
use crate::target::Target;

const FILE: &str = "rebuild-target.json";

/// Leaves the target in the data directory, for the first leader. Blocks.
pub fn offer(data_dir: &Path, target: &Target) -> io::Result<()> {
    if target.directory().is_some() {
        return Ok(());
    }
    stead_sys::fs::write_atomic(&data_dir.join(FILE), &serde_json::to_vec(target)?, 0o600)
}

/// Stores the offered credentials if they are needed. The offer stays while the target is unreachable.
pub(super) async fn adopt(cx: &Backups, store: &Store) -> NodeApiResult<()> {
    let file = cx.config.data_dir.join(FILE);
    let offered =
        fs::read(&file).ok().and_then(|it| stead_sys::json::from_slice::<Target>(&it).ok());
    let Some(target) = offered else { return Ok(()) };
    let _configuring = cx.configuring.lock().await;
    if let Some(old) =
        Settings::all(store)?.into_iter().find(|it| it.target.to_string() == target.to_string())
    {
        let new = Settings {
            target: target.with_append_only(old.target.is_append_only()),
            ..old.clone()
        };
        repository::open(cx, &new).await?.close().await;
        if repository::open(cx, &old).await.is_err() {
            store.put(&new.path(), &new).await?;
        }
    }
    drop(fs::remove_file(file));
    Ok(())
}
