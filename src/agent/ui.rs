//! Adds the web UI to the routes of the agent's TCP listeners.

use stead_http::Router;
use stead_sys::tasks::{CancellationToken, TaskSet};
use stead_ui::Settings;

use super::config::Config;

/// File in the data directory that holds the login sessions.
const SESSION_FILE: &str = "ui-sessions.json";

/// Returns `api` with the UI below `/ui`, if it is enabled. Its streams close when `stop` is
/// cancelled.
pub(super) fn mount(
    api: Router,
    config: &Config,
    tasks: &TaskSet,
    stop: &CancellationToken,
) -> Router {
    if !config.ui.enabled {
        return api;
    }
    tracing::info!("the web UI is enabled; hint: `stead ui` prints a link to it");
    let mut settings =
        Settings::new(config.data_dir.join(SESSION_FILE), tasks.clone(), stop.clone());
    settings.is_https = config.https.is_some();
    settings.label.clone_from(&config.ui.label);
    stead_ui::mount(api, settings)
}
