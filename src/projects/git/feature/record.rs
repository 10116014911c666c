//! The stored state of a repository: its settings, its history, and its next deployment.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use stead_feature::{Grant, Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::acl::{MAINTENANCE_NAMESPACE, Secret};
pub(super) use stead_model::job_meta::GIT_META as JOB_META;
use stead_model::{Index, JobKey, VariableKey};
use stead_plan::risk::Consent;
use stead_state::{RowKey, Topic};
use stead_sys::error::ErrorKind;
use stead_view::git::Deployment;

use super::Git;
use crate::fetch::Remote;

pub(super) const PREFIX: &str = "git/repositories/";
pub(super) const MAX_HISTORY: usize = 20;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub(super) struct Record {
    /// Random. It is the end of the record's path, and is new if the repository is added again.
    pub id: String,
    pub namespace: String,
    pub name: String,
    pub remote: Remote,
    pub path: String,
    pub dockerfile: crate::dockerfile::Settings,
    pub poll_seconds: u64,
    pub public_key: String,
    pub webhook_secret: Secret,
    pub grant: Grant,
    pub grantor: String,
    /// The values and the domains, until the project's record has them. Job files keep using the values.
    pub values: Secret,
    pub domains: Vec<String>,
    pub is_paused: bool,
    pub has_created_project: bool,
    /// The reason why the last check started no deployment.
    pub problem: String,
    /// The head of the branch at the last deployment, which is not deployed again without a request.
    pub seen: String,
    /// The last commit that succeeded.
    pub deployed: String,
    /// The next check. A later request replaces it, so a burst causes one fetch.
    pub request: Option<Request>,
    /// The jobs that a rollback has stopped, each with its modify index after that.
    pub halted: BTreeMap<String, Index>,
    /// A digest of each job of the last successful commit. It outlasts garbage collection.
    pub digests: BTreeMap<String, String>,
    /// Newest first.
    pub history: Vec<Deployment>,
    /// Set while the first entry of `history` is in progress.
    #[serde(rename = "journal")]
    pub current: Option<Current>,
    /// The IDs of the risks for which the last deployment is held.
    pub held: BTreeSet<String>,
    /// Whether a release after 0.3.0 has added the repository.
    pub holds_risks: bool,
    /// The cluster's last restore, as of the last check.
    pub restored_at: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Request {
    /// Distinguishes a request that arrives during a check.
    pub id: u64,
    /// The user who wants a deployment even without a new commit. `None` for a webhook.
    pub user: Option<String>,
    pub is_management: bool,
    pub is_grantor: bool,
    /// An earlier commit to deploy instead of the head.
    pub commit: Option<String>,
    /// ID of a second node that builds the images, so that the project can move there.
    pub build_on: Option<String>,
    pub consent: Consent,
}

/// The deployment that is being prepared, or whose change runs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Current {
    pub request: Request,
    /// The number of times that it was prepared.
    pub attempts: u32,
    /// ID of its change.
    pub change: String,
    pub is_project: bool,
    /// Becomes [`Record::digests`] on success.
    pub digests: BTreeMap<String, String>,
    /// The phase in which 0.3.0 has left it, or empty.
    #[serde(skip_serializing)]
    pub phase: String,
    /// The former counts of the groups that 0.3.0 has stopped for it.
    pub suspended: BTreeMap<String, i64>,
}

impl Record {
    pub(super) fn storage_path(&self) -> String {
        format!("{PREFIX}{}", self.id)
    }

    /// Returns the path of a log. A new deployment reuses that of the one that leaves the history.
    pub(super) fn log_path(&self, number: u64) -> String {
        format!("git/logs/{}/{}", self.id, number % MAX_HISTORY as u64)
    }

    pub(super) fn topic(&self) -> Topic {
        Topic::Row(RowKey::Variable(VariableKey::new(
            MAINTENANCE_NAMESPACE,
            self.storage_path().as_str(),
        )))
    }

    pub(super) fn job_key(&self, id: &str) -> JobKey {
        JobKey::new(self.namespace.as_str(), id)
    }

    pub(super) fn project_key(&self) -> JobKey {
        self.job_key(&self.name)
    }

    /// Returns whether the project has been deleted. Only a user's request creates it again.
    pub(super) fn is_orphaned(&self, store: &Store) -> NodeApiResult<bool> {
        Ok(self.has_created_project && !self.has_project(store)?)
    }

    pub(super) fn has_project(&self, store: &Store) -> NodeApiResult<bool> {
        Ok(stead_project::Record::read(store, &self.project_key())?.current().is_some())
    }

    /// Returns the jobs that came from this repository's job files, and are not stopped.
    pub(super) fn jobs(&self, store: &Store) -> Vec<String> {
        let state = store.0.state();
        let own = state.jobs().filter(|job| {
            job.namespace == self.namespace && job.meta.get(JOB_META) == Some(&self.name)
        });
        own.filter(|job| !job.stop && job.parent_id.is_empty()).map(|job| job.id.clone()).collect()
    }

    pub(super) fn alert_subject(&self) -> String {
        format!("repository {}/{}", self.namespace, self.name)
    }
}

pub(super) fn all(store: &Store) -> NodeApiResult<Vec<Record>> {
    Ok(store.list(PREFIX)?.into_values().collect())
}

pub(super) fn read(store: &Store, path: &str) -> NodeApiResult<Record> {
    store.get(path)?.ok_or_else(|| fail(ErrorKind::NotFound, "the repository was removed"))
}

/// Changes the stored version of a record, and returns the result.
pub(super) async fn update(
    git: &Git,
    record: &Record,
    change: impl FnOnce(&mut Record) + Send,
) -> NodeApiResult<Record> {
    let (store, path, _changing) = (git.store()?, record.storage_path(), git.changing.lock().await);
    let before = read(&store, &path)?;
    let mut after = before.clone();
    change(&mut after);
    if after != before {
        store.put(&path, &after).await?;
    }
    Ok(after)
}

/// Returns the start of a text from outside, without control characters other than line breaks.
pub(super) fn shorten(text: &str, max_bytes: usize) -> String {
    let mut text = stead_sys::text::escape_controls(text, &['\n']).into_owned();
    if text.len() > max_bytes {
        text.truncate(text.floor_char_boundary(max_bytes));
        text.push('…');
    }
    text
}
