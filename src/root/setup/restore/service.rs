//! Stops and starts the agent's service around a restore.

use std::path::Path;

use anyhow::Context as _;
use stead_config::Config;

use crate::agent::{self, Options};
use crate::setup::install::{self, is_read_only, own_binary, run, systemctl};
use crate::setup::plan::{self, CONFIG_DIR, Goal, PACKAGED_UNIT, UNIT};

fn has_systemd() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

/// Returns this host's own configuration.
pub(crate) fn config() -> Option<Config> {
    let options = Options { config: vec![CONFIG_DIR.into()], ..Options::default() };
    agent::run::load_config(&options).ok()
}

/// Stops the service, if stead is installed.
pub(crate) fn stop() -> anyhow::Result<()> {
    if has_systemd() && [UNIT, PACKAGED_UNIT].iter().any(|unit| Path::new(unit).exists()) {
        systemctl(&["stop", "stead"])?;
    }
    Ok(())
}

/// Stops the tasks of the stopped agent.
pub(crate) fn end_tasks() -> anyhow::Result<()> {
    if Path::new(CONFIG_DIR).is_dir() {
        run(&own_binary()?, &["agent", "-config", CONFIG_DIR, "-end-tasks"])
            .context("failed to stop the tasks of this host")?;
    }
    Ok(())
}

/// Installs and starts the service. Returns false if the host does not run systemd.
pub(crate) fn start() -> anyhow::Result<bool> {
    if !has_systemd() {
        return Ok(false);
    }
    // A package or the system configuration provides the unit.
    if Path::new(PACKAGED_UNIT).exists() || is_read_only(Path::new(UNIT)) {
        return systemctl(&["start", "stead"]).map(|()| true);
    }
    let goal = Goal::Installed(None);
    let found = install::inspect(&goal)?;
    let mut steps = crate::setup::package::takeover_steps(&found);
    if !found.has_foreign_unit() {
        steps.extend(plan::steps(&found, &goal).map_err(anyhow::Error::msg)?);
    }
    // The plan does not start a disabled service.
    steps.push(plan::Step::Systemctl(&["start", "stead"]));
    steps.iter().try_for_each(install::execute).map(|()| true)
}
