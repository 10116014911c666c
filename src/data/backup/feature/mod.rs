//! Backups as a feature of the agent.
//!
//! ```text
//! CLI, UI ──▶ `leader` ──`PUT /v1/client/backup/…`──▶ `node` ──▶ worker process
//!                └── store: settings and records
//! ```
//!
//! The leader schedules and records all work, so each backup happens once per cluster. Nodes act
//! only on its requests.

mod leader;
pub mod node;
mod recovery;
mod routes;
mod transfer;

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use futures::FutureExt as _;
use stead_alert::feature::Alerts;
use stead_feature::{Context, Feature, Route};
use stead_http::node_api::NodeApiResult;
use stead_operation::feature::Engine;
use stead_project::Projects;
use tokio::sync::{Mutex, RwLock};

#[doc(hidden)]
pub use self::leader::credentials::offer as offer_credentials;
use self::leader::queue::Queue;
use self::leader::records::{SETTINGS, Settings};
#[doc(hidden)]
pub use self::leader::restore::backup_at;
pub use self::recovery::{Recovery, RestoredState};

/// The backups of one agent.
#[derive(Debug)]
pub struct Backups {
    cx: Arc<Context>,
    alerts: Arc<Alerts>,
    pub engine: Arc<Engine>,
    projects: Arc<Projects>,
    recovery: Arc<dyn Recovery>,
    queue: Queue,
    /// Start of the current term, by `clock::steady_nanos`.
    elected: AtomicI64,
    /// Held by the running operation, and while the repository is replaced or turned off.
    operating: Mutex<()>,
    /// Shared by restores until they are queued, and exclusive while a prune removes backups.
    planning: RwLock<()>,
    /// Held while the settings change.
    configuring: Mutex<()>,
    /// Held while a request reads the repository, so that requests start one worker at a time.
    reading: Mutex<()>,
    /// Workers that read a backup's files or test a target.
    backup_readers: transfer::Slots<3>,
    /// Requests for the current files of this node's volumes.
    file_readers: transfer::Slots<8>,
    uploads: node::receive::Unfinished,
    volumes: node::Volumes,
}

impl Deref for Backups {
    type Target = Context;

    fn deref(&self) -> &Context {
        &self.cx
    }
}

impl Feature for Backups {
    fn routes() -> &'static [Route<Self>] {
        routes::ALL
    }

    fn start(self: Arc<Self>) {
        let backups = Arc::clone(&self);
        self.spawn("volume recovery", async move { node::recover(&backups).await });
        let backups = Arc::clone(&self);
        self.spawn("trash", async move { node::maintain_trash(&backups).await });
        self.while_leading("backups", &self, |it, store| leader::lead(it, store).boxed());
    }
}

impl Backups {
    pub fn new(
        cx: &Arc<Context>,
        alerts: &Arc<Alerts>,
        engine: &Arc<Engine>,
        projects: &Arc<Projects>,
        recovery: Arc<dyn Recovery>,
    ) -> Self {
        Self {
            cx: Arc::clone(cx),
            alerts: Arc::clone(alerts),
            engine: Arc::clone(engine),
            projects: Arc::clone(projects),
            recovery,
            queue: Queue::default(),
            elected: AtomicI64::default(),
            operating: Mutex::default(),
            planning: RwLock::default(),
            configuring: Mutex::default(),
            reading: Mutex::default(),
            backup_readers: transfer::Slots::default(),
            file_readers: transfer::Slots::default(),
            uploads: node::receive::Unfinished::default(),
            volumes: node::Volumes::default(),
        }
    }
}

/// Returns the repository's path, if the target is a directory.
fn target_directory(cx: &Backups) -> NodeApiResult<Option<PathBuf>> {
    let settings: Option<Settings> = cx.store()?.get(SETTINGS)?;
    Ok(settings.and_then(|settings| settings.target.directory().map(Path::to_owned)))
}

/// Returns the paths of all targets that are directories. They have no control characters.
fn target_directories(cx: &Backups) -> NodeApiResult<Vec<String>> {
    let targets = Settings::all(&cx.store()?)?.into_iter().map(|settings| settings.target);
    Ok(targets.filter(|it| it.directory().is_some()).map(|it| it.to_string()).collect())
}
