//! The parts of a backup that rebuild an agent, for `stead backup restore -all` and the scheduled
//! check. This module does not access the repository.
//!
//! - `host` copies an agent's configuration and identity into a directory, and back.
//! - `adapt` fits a restored configuration to the name and addresses of another host.
//! - `changes` edits the state for the rebuilt server.
//! - `scratch` turns a state snapshot into a server's data directory, and verifies it.

pub(crate) mod adapt;
pub(crate) mod changes;
pub(crate) mod host;
pub mod scratch;

use std::io;
use std::path::Path;

use futures::future::BoxFuture;
use stead_backup::feature::{Recovery, RestoredState};
use stead_config::Config;

/// Name of the lock file in the data directory.
pub(crate) const LOCK: &str = stead_config::admin_socket::LOCK;
/// File in the data directory that exists while a restore is incomplete.
pub(crate) const JOURNAL: &str = "restore-in-progress.json";

/// Gives backups the configuration with which the agent started.
#[derive(Debug)]
pub(super) struct AgentRecovery(pub Config);

impl Recovery for AgentRecovery {
    fn stage_host(&self, dir: &Path) -> io::Result<()> {
        host::stage_host(&self.0, dir)
    }

    fn check_snapshot<'a>(
        &self,
        snapshot: &'a Path,
        passphrase: &'a str,
        parent: &'a Path,
    ) -> BoxFuture<'a, Result<RestoredState, String>> {
        let checked = scratch::check_snapshot(snapshot, passphrase, parent);
        Box::pin(async { checked.await.map_err(|error| format!("{error:#}")) })
    }
}

/// Fails if a restore into `data_dir` is incomplete. Jobs would start on a part of their data.
pub(super) fn ensure_complete(data_dir: &Path) -> anyhow::Result<()> {
    anyhow::ensure!(
        !data_dir.join(JOURNAL).exists(),
        "a restore into {} is incomplete; hint: repeat the `stead backup restore -all` command",
        data_dir.display()
    );
    Ok(())
}
