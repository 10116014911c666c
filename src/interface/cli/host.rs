//! The commands that start, check, install or rebuild the agent of this host. They need the whole
//! agent, so the root package implements them.

use futures::future::LocalBoxFuture;
use stead_config::Options;

use crate::backup::restore;
use crate::exit::Outcome;
use crate::{doctor, setup};

/// The implementations of these commands.
#[derive(Debug, Clone, Copy)]
pub struct Host {
    /// Runs an agent until it stops. The string has the settings of flags as a file in JSON.
    pub run_agent: fn(&Options, Option<String>) -> anyhow::Result<()>,
    /// Validates a configuration, and returns its warnings.
    pub check_config: fn(&Options) -> anyhow::Result<Vec<String>>,
    pub doctor: fn(&doctor::Args) -> Outcome,
    pub setup: fn(&setup::Args) -> Outcome,
    pub restore_all: fn(&restore::Args) -> LocalBoxFuture<'_, Outcome>,
}
