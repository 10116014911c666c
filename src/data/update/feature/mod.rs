//! Automatic image updates as a feature of the agent.
//!
//! `leader` schedules and performs them, `node` queries registries and pulls images, and `admission`
//! adjusts submitted jobs. `initial` resolves the ranges of an app that is being installed.
//! `logins` holds the cluster's credentials for registries.

mod admission;
mod finder;
mod initial;
mod leader;
mod logins;
mod node;
mod routes;
mod stored;
mod tag_lists;

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::FutureExt as _;
use stead_alert::feature::Alerts;
use stead_backup::feature::Backups;
use stead_feature::{Context, Feature, NodeMethod, Route, Store};
use stead_http::feature_api::JobOrigin;
use stead_http::node_api::NodeApiResult;
use stead_image::{Digest, Image};
use stead_model::{Job, JobKey, Timestamp};
use stead_sys::clock;
use tokio::sync::Notify;

pub use self::initial::{InitialTags, initial_tags};
use self::leader::check::Checks;
pub use self::node::{pull_image, release_images};
pub use self::stored::{ImageQuery, StoredImage, keep_images, stored_image};
use crate::record::Record;

/// The variable with the journal. It exists while an update is in progress.
const JOURNAL: &str = "updates/journal";
/// The prefix of the variables with the jobs' records.
const RECORDS: &str = "updates/jobs/";

/// The image updates of one agent.
#[derive(Debug)]
pub struct Updates {
    cx: Arc<Context>,
    alerts: Arc<Alerts>,
    backups: Arc<Backups>,
    /// The leader's latest checks. Never held across an await.
    checks: Mutex<BTreeMap<JobKey, Checks>>,
    /// Held while a journal is created, so that only one update starts.
    starting: tokio::sync::Mutex<()>,
    /// Wakes the leader's loop after a request.
    requested: Notify,
    /// The images that this node keeps for the update in progress. Never held across an await.
    held: Mutex<Vec<Image>>,
    /// The images that this node keeps for other features, by owner. Never held across an await.
    kept: Mutex<BTreeMap<String, Vec<Image>>>,
    cache: finder::Cache,
}

impl Deref for Updates {
    type Target = Context;

    fn deref(&self) -> &Context {
        &self.cx
    }
}

impl Feature for Updates {
    fn routes() -> &'static [Route<Self>] {
        routes::ALL
    }

    fn node_methods(self: Arc<Self>) -> Vec<NodeMethod> {
        vec![logins::node_method()]
    }

    fn start(self: Arc<Self>) {
        self.while_leading("image updates", &self, |it, store| leader::lead(it, store).boxed());
    }

    fn admit(&self, job: &mut Job, origin: JobOrigin) -> Result<Vec<String>, Vec<String>> {
        admission::pin_images(self, job, origin)
    }
}

impl Updates {
    pub fn new(cx: &Arc<Context>, alerts: &Arc<Alerts>, backups: &Arc<Backups>) -> Self {
        logins::provide(cx);
        Self {
            cx: Arc::clone(cx),
            alerts: Arc::clone(alerts),
            backups: Arc::clone(backups),
            checks: Mutex::default(),
            starting: tokio::sync::Mutex::default(),
            requested: Notify::new(),
            held: Mutex::default(),
            kept: Mutex::default(),
            cache: finder::Cache::default(),
        }
    }

    fn checks(&self) -> MutexGuard<'_, BTreeMap<JobKey, Checks>> {
        self.checks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn held(&self) -> MutexGuard<'_, Vec<Image>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Converts the time of a past event to the current clock.
fn corrected(time: Timestamp) -> Timestamp {
    stead_server::delays::corrected(&stead_sys::cluster_clock::lead(), time)
}

fn now() -> Timestamp {
    Timestamp(clock::unix_nanos())
}

/// Returns the path of a job's record. A job's ID may be too long for a path.
fn record_path(key: &JobKey) -> String {
    format!("{RECORDS}{}", Digest::of(format!("{}/{}", key.namespace, key.id).as_bytes()).hex())
}

fn read_record(store: &Store, key: &JobKey) -> NodeApiResult<Record> {
    Ok(store.get(&record_path(key))?.unwrap_or_else(|| Record::new(key)))
}

/// Changes a job's record, and writes it if that has an effect.
async fn edit_record(
    store: &Store,
    key: &JobKey,
    edit: impl FnOnce(&mut Record) + Send,
) -> NodeApiResult<Record> {
    let before = read_record(store, key)?;
    let mut record = before.clone();
    edit(&mut record);
    if record != before {
        store.put(&record_path(key), &record).await?;
    }
    Ok(record)
}
