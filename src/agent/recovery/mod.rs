//! The parts of a backup that rebuild an agent, for `stead backup restore -all` and the scheduled
//! check. This module does not access the repository.
//!
//! - `host` copies an agent's configuration and identity into a directory, and back.
//! - `adapt` fits a restored configuration to the name and addresses of another host.
//! - `scratch` turns a state snapshot into a server's data directory, and verifies it.

pub(crate) mod adapt;
pub(crate) mod host;
pub mod scratch;

use std::path::Path;

pub(crate) use host::stage_host;
pub(crate) use scratch::check_snapshot;

/// Name of the lock file in the data directory.
pub(crate) const LOCK: &str = super::admin_socket::LOCK;
/// File in the data directory that exists while a restore is incomplete.
pub(crate) const JOURNAL: &str = "restore-in-progress.json";

/// Fails if a restore into `data_dir` is incomplete. Jobs would start on a part of their data.
pub(super) fn ensure_complete(data_dir: &Path) -> anyhow::Result<()> {
    anyhow::ensure!(
        !data_dir.join(JOURNAL).exists(),
        "a restore into {} is incomplete; hint: repeat the `stead backup restore -all` command",
        data_dir.display()
    );
    Ok(())
}
