//! Adds the web UI to the routes of the agent's TCP listeners.

use std::sync::Arc;

use stead_account::feature::Accounts;
use stead_config::Config;
use stead_http::Router;
use stead_ingress::feature::Ingress;
use stead_sys::tasks::{CancellationToken, TaskSet};
use stead_ui::{SessionService, Settings};

/// File in the data directory with the sessions that only this agent has.
const SESSION_FILE: &str = "ui-sessions.json";

/// Returns `api` with the UI below `/ui`, if it is enabled, and offers that to the ingress. Its
/// streams close when `stop` is cancelled.
pub(super) fn mount(
    api: Router,
    config: &Config,
    ingress: &Arc<Ingress>,
    accounts: Arc<Accounts>,
    tasks: &TaskSet,
    stop: &CancellationToken,
) -> Router {
    let sessions = SessionService::new(move |call| {
        let accounts = Arc::clone(&accounts);
        Box::pin(async move { accounts.call(call).await.map_err(|error| (error.kind, error.text)) })
    });
    ingress.site_key().set_sessions(sessions.clone());
    let mut with_ui = api.clone();
    if config.ui.enabled {
        tracing::info!("the web UI is enabled; hint: `stead ui` prints a link to it");
        let mut settings =
            Settings::new(config.data_dir.join(SESSION_FILE), tasks.clone(), stop.clone());
        settings.is_https = config.https.is_some();
        settings.label.clone_from(&config.ui.label);
        settings.site_key = ingress.site_key();
        settings.sessions = sessions;
        with_ui = stead_ui::mount(with_ui, settings);
    }
    ingress.serve_proxy_calls(api, with_ui.clone(), tasks, stop.clone());
    with_ui
}
