//! Settings that the agent passes to the UI.

use std::path::PathBuf;

use stead_sys::tasks::{CancellationToken, TaskSet};

use crate::session::{SessionService, SiteKey};

/// Settings of the UI. Create them with [`Settings::new`], then set the optional fields.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Settings {
    /// File with the sessions that only this agent has.
    pub session_file: PathBuf,
    /// Owner of the UI's background tasks, such as terminal sessions.
    pub tasks: TaskSet,
    /// Closes all streams when cancelled.
    pub stop: CancellationToken,
    /// Whether the agent's listeners use TLS.
    pub is_https: bool,
    /// Text next to the logo, which tells clusters apart. Empty for none.
    pub label: String,
    /// The key for logins to routes of the ingress.
    pub site_key: SiteKey,
    /// The users and sessions of the cluster.
    pub sessions: SessionService,
}

impl Settings {
    /// Returns the settings for plain HTTP, without a label.
    pub fn new(session_file: PathBuf, tasks: TaskSet, stop: CancellationToken) -> Self {
        let (site_key, sessions) = (SiteKey::default(), SessionService::default());
        Self {
            session_file,
            tasks,
            stop,
            is_https: false,
            label: String::new(),
            site_key,
            sessions,
        }
    }
}
