//! The stored state of a change.
//!
//! ```text
//! changes/payloads/ID/CHUNK   the proposal, written first and deleted last
//! changes/journals/ID         exists while the change runs
//! changes/results/ID          the last journal of a finished change
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::acl::MAINTENANCE_NAMESPACE;
use stead_model::{Index, JobKey, Nanos, NodeId, Timestamp};
use stead_operation::phases::UpdatePhase as Phase;
use stead_operation::{Lease, LeasedVolume};
use stead_plan::api::{Offer, Progress, Status};
use stead_plan::point::Point;
use stead_plan::risk::Origin;
use stead_plan::store::Omission;
use stead_state::records::RECORD_TOPIC;
use stead_state::{Table, Topic};
use stead_sys::error::ErrorKind;
use stead_sys::sort::Order as _;

use crate::Proposal;

pub(crate) const JOURNALS: &str = "changes/journals/";
const PAYLOADS: &str = "changes/payloads/";
const RESULTS: &str = "changes/results/";
/// The prefix of the IDs of copies on the nodes, as in the image updates of 0.3.0.
pub const COPY_PREFIX: &str = "update-";
/// Each chunk is stored as a JSON string, which may double its size.
const CHUNK_BYTES: usize = 30 << 10;
const MAX_RESULTS: usize = 50;
pub(crate) const TOPICS: [Topic; 2] = [Topic::Table(Table::Variables), RECORD_TOPIC];

/// Host paths by node.
pub type Paths = BTreeMap<NodeId, Vec<String>>;

/// The groups of one job that a change concerns.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Scope {
    pub namespace: String,
    pub job: String,
    /// Those with new code.
    pub renewed: BTreeSet<String>,
    /// Those that stop before the deployment.
    pub stopped: BTreeSet<String>,
    /// Those that stop while a rollback replaces the data.
    pub halted: BTreeSet<String>,
    /// Those that get the verdict. Empty for all.
    pub judged: BTreeSet<String>,
    /// Those that were failing before, and that the change does not replace.
    pub broken: BTreeSet<String>,
    /// Those that were working before.
    pub working: BTreeSet<String>,
    /// Those of the new version that clients can reach. A rollback removes those that have started.
    pub entrances: BTreeSet<String>,
    /// See [`stead_plan::own_databases`].
    pub own_databases: BTreeSet<(String, String)>,
    /// The nodes that run them.
    pub nodes: BTreeSet<NodeId>,
    /// The job's part of [`Data::own`].
    pub paths: BTreeSet<String>,
    /// The create index and the version of the job that the change has registered.
    pub deployed: Option<(Index, u64)>,
    /// The data of the replaced version. Its volumes are known at the end.
    pub point: Point,
    /// The operation of the point from before `compose run` started the new code, if it did.
    pub ahead: String,
}

impl Scope {
    pub fn key(&self) -> JobKey {
        JobKey::new(&self.namespace, self.job.as_str())
    }
}

/// The data that a change copies, or that an undo replaces.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Data {
    /// ID of the copy on the nodes.
    pub copy: String,
    /// The data that only the changed jobs use.
    pub own: Paths,
    /// The names of `own`.
    pub locked: BTreeSet<LeasedVolume>,
    /// The data that other jobs use too. A rollback would discard their writes, so its copy only goes
    /// to the trash.
    pub shared: Paths,
    pub shared_copy: String,
    pub shared_names: BTreeSet<String>,
    /// The data that does not go back, apart from the shared, by name.
    pub left_out: BTreeMap<String, Omission>,
    /// Those of `left_out` that may have a database. No other data goes back without them.
    pub omitted: Vec<String>,
    /// The IDs of the trash entries that an undo puts in place.
    pub entries: Paths,
    /// Whether `own` is replaced, and not copied.
    pub is_undo: bool,
    /// The volumes, or the paths within them, that an undo replaces.
    pub returned: BTreeSet<String>,
    /// Whether an undo reverses only restores.
    pub is_of_restore: bool,
}

/// The reason for which a rollback returns only the code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stay {
    /// Clients could reach a working service after the snapshot.
    Clients,
    /// See [`Data::omitted`].
    Incomplete,
    /// See [`Scope::ahead`].
    Ahead,
}

/// The progress of one change.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct Journal {
    pub progress: Progress,
    pub phase: Phase,
    /// In the order of the proposal's parts.
    pub scopes: Vec<Scope>,
    pub data: Data,
    /// Time for which the healthy job is observed.
    pub observe: Nanos,
    /// See [`stead_plan::api::Request::wait_seconds`].
    pub grace: Nanos,
    /// Whether a failure of the new code leads to a rollback.
    pub rolls_back: bool,
    /// The index before the first change of a job.
    pub begun_at: Option<Index>,
    pub deployed_at: Timestamp,
    /// The reason for the rollback.
    pub failure: String,
    /// The index before the rollback's first change of a job.
    pub returned_at: Option<Index>,
    /// Set by the plan, or else at the start of the rollback.
    pub stay: Option<Stay>,
    /// The undo that a rollback offers for [`Stay::Ahead`].
    pub ahead: Option<Offer>,
    /// Whether the rollback has left the data alone, for `stay` or because the new code never started.
    pub has_kept_data: bool,
    /// Whether the new code still ran at its failure, and only its health check did not pass.
    pub was_slow: bool,
    /// Whether it is the undo of an app that is failing. That does not wait for a backup, which then
    /// lacks the app.
    #[serde(default)]
    pub is_repair: bool,
    /// Whether the snapshot or the replaced data is deleted at the end.
    pub no_trash: bool,
}

impl Journal {
    pub(crate) fn path(&self) -> String {
        format!("{JOURNALS}{}", self.progress.id)
    }

    /// Stores a new change, which the leader's loop then runs.
    pub async fn create(&self, store: &Store, proposal: &Proposal) -> NodeApiResult<()> {
        let prefix = format!("{PAYLOADS}{}/", self.progress.id);
        delete_all(store, &prefix).await?;
        let (text, mut start) = (serde_json::json!(proposal).to_string(), 0);
        while start < text.len() {
            let end = text.floor_char_boundary(start + CHUNK_BYTES);
            store.put(&format!("{prefix}{start:09}"), &&text[start..end]).await?;
            start = end;
        }
        store.put(&self.path(), self).await
    }

    pub(crate) fn proposal(&self, store: &Store) -> NodeApiResult<Proposal> {
        let prefix = format!("{PAYLOADS}{}/", self.progress.id);
        let text: String = store.list::<String>(&prefix)?.into_values().collect();
        stead_sys::json::from_str(&text)
            .map_err(|_| fail(ErrorKind::Internal, format!("the record `{prefix}` is damaged")))
    }

    /// Replaces the journal with its result.
    pub(crate) async fn close(&self, store: &Store) -> NodeApiResult<()> {
        store.create(&format!("{RESULTS}{}", self.progress.id), self).await?;
        store.delete(&self.path()).await?;
        delete_all(store, &format!("{PAYLOADS}{}/", self.progress.id)).await?;
        for path in paths(store, RESULTS).iter().rev().skip(MAX_RESULTS) {
            store.delete(path).await?;
        }
        Ok(())
    }

    pub(crate) fn lease(&self) -> Lease {
        let kind = if self.progress.origin == Origin::Update { "image update" } else { "change" };
        let mut lease = Lease::new(kind, &self.progress.id);
        lease.jobs.extend(self.scopes.iter().map(Scope::key));
        lease.volumes.clone_from(&self.data.locked);
        lease.nodes.extend(self.data.own.keys().chain(self.data.shared.keys()).cloned());
        lease
    }

    /// Whether another change may take over now. An image update keeps its lease instead.
    pub(crate) fn yields(&self) -> bool {
        self.progress.origin != Origin::Update && matches!(self.phase, Phase::Watch | Phase::Verify)
    }

    /// Returns the time of the snapshot, in Unix nanoseconds.
    pub(crate) fn point_time(&self) -> i64 {
        self.deployed_at.0.max(self.progress.started)
    }

    /// Whether only the verdict on the version that a rollback has put back is left.
    pub fn is_verifying(&self) -> bool {
        self.yields() && self.phase == Phase::Verify
    }

    /// Ends the change with a result.
    pub(crate) fn conclude(&mut self, status: Status, text: impl Into<String>) -> Phase {
        (self.progress.status, self.progress.text) = (status, text.into());
        Phase::Finish
    }

    /// Returns a running change as callers see it. It counts as registered once the next command
    /// would not find it locked.
    fn shown(mut self, store: &Store) -> Self {
        let is_leased = Lease::find(&store.0.state(), &self.progress.id).is_some();
        let text = match self.phase {
            Phase::Pull if !self.data.own.is_empty() => "pulling the images and copying the data",
            Phase::Stop if !is_leased => "waiting for a backup or another operation",
            Phase::Stop | Phase::Snapshot if self.data.is_undo => "stopping the services",
            phase => phase.description(),
        };
        (self.progress.status, self.progress.text) = (Status::Running, text.to_owned());
        let is_free = !is_leased && self.phase == Phase::Watch;
        self.progress.applied.take_if(|_| !is_free);
        self
    }
}

/// Returns the paths below `prefix`, oldest first.
pub(crate) fn paths(store: &Store, prefix: &str) -> Vec<String> {
    let state = store.0.state();
    let mut all: Vec<_> = state.variables_by_prefix(MAINTENANCE_NAMESPACE, prefix).collect();
    all.order_by_key(|it| it.metadata.modify_index);
    all.iter().map(|it| it.metadata.key.path.to_string()).collect()
}

async fn delete_all(store: &Store, prefix: &str) -> NodeApiResult<()> {
    for path in paths(store, prefix) {
        store.delete(&path).await?;
    }
    Ok(())
}

fn of_job(store: &Store, prefix: &str, key: &JobKey) -> NodeApiResult<Vec<Journal>> {
    let all = store.list::<Journal>(prefix)?.into_values();
    Ok(all.filter(|it| it.scopes.iter().any(|scope| scope.key() == *key)).collect())
}

/// Returns the unfinished changes of a job.
pub fn running(store: &Store, key: &JobKey) -> NodeApiResult<Vec<Journal>> {
    of_job(store, JOURNALS, key)
}

/// Returns the latest changes of a job, newest first.
pub(crate) fn latest(store: &Store, key: &JobKey) -> NodeApiResult<Vec<Journal>> {
    // A journal is deleted after its result is written, so this order misses no change.
    let mut all: Vec<_> = running(store, key)?.into_iter().map(|it| it.shown(store)).collect();
    all.extend(of_job(store, RESULTS, key)?);
    all.order_by_key(|it| std::cmp::Reverse(it.progress.started));
    all.dedup_by(|one, other| one.progress.id == other.progress.id);
    Ok(all)
}

/// Returns a change that runs or has ended.
pub fn find(store: &Store, id: &str) -> NodeApiResult<Option<Journal>> {
    match store.get::<Journal>(&format!("{JOURNALS}{id}"))? {
        Some(journal) => Ok(Some(journal.shown(store))),
        None => store.get(&format!("{RESULTS}{id}")),
    }
}

/// Waits until a change has ended, or `is_due` holds. Each of its phases has a deadline.
pub async fn follow(
    store: &Store,
    id: &str,
    is_due: impl Fn(&Journal) -> bool + Sync,
) -> NodeApiResult<Journal> {
    let found = store.wait_for(&TOPICS, Duration::MAX, |_| match find(store, id) {
        Ok(Some(it)) if it.progress.status == Status::Running && !is_due(&it) => None,
        found => Some(found),
    });
    let found = found.await.transpose()?.flatten();
    found.ok_or_else(|| fail(ErrorKind::NotFound, format!("change {id:.8} is no longer recorded")))
}
