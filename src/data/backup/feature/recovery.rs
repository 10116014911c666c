//! The parts of a backup that depend on the whole agent. The root package implements them.

use std::path::Path;
use std::{fmt, io};

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

/// Saves and checks the data from which `stead backup restore -all` rebuilds an agent.
pub trait Recovery: fmt::Debug + Send + Sync {
    /// Copies the agent's configuration and identity into the empty directory `dir`. Blocks.
    fn stage_host(&self, dir: &Path) -> io::Result<()>;

    /// Restores a state snapshot into a temporary server in `parent`, and verifies the result.
    fn check_snapshot<'a>(
        &self,
        snapshot: &'a Path,
        passphrase: &'a str,
        parent: &'a Path,
    ) -> BoxFuture<'a, Result<RestoredState, String>>;
}

/// Contents of a restored state.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RestoredState {
    pub jobs: usize,
    /// Variables of users. Those of stead, such as certificates, are verified but not counted.
    pub variables: usize,
    pub tokens: usize,
    pub nodes: usize,
}
