//! The leader's copies of the authoritative region's objects. `stead_gossip::replication` decides
//! the steps. While that region is unreachable, the copies stay valid as they are.

use std::pin::pin;
use std::time::Duration;

use stead_gossip::replication::{self, Key, Kind, Object, Replica, Step};
use stead_model::job::JobStatus;
use stead_model::{Index, Timestamp};
use stead_state::{AclChange, RowTable, State};
use stead_sys::backoff::Backoff;
use stead_sys::clock;

use super::Federation;
use super::listener::OBJECTS_PATH;
use super::records::Mark;
use super::source::{self, ObjectsRequest, POLL_TIMEOUT, Snapshot};
use crate::RpcError;

/// Delay after a failure. It doubles with each further one.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

/// The state of replication in this server's current or last term.
#[derive(Debug, Clone, Default)]
pub(super) struct Progress {
    /// The authoritative region's index that the copies have reached, or 0 before the first pass.
    pub index: Index,
    /// The reason why the copies may be out of date.
    pub error: Option<String>,
    pub conflicts: Vec<String>,
}

impl Federation {
    /// Returns the authoritative region, if this region replicates from it.
    pub(super) fn source_region(&self) -> Option<&str> {
        let region = self.home.replication.authoritative_region.as_deref()?;
        (self.home.server.has_acl() && self.region(region).is_some()).then_some(region)
    }

    /// Replicates while the authoritative region is federated, until the future is dropped. Leader
    /// only.
    pub(super) async fn replicate(&self) {
        let changes = self.record_changes();
        while !self.home.tasks.stop_token().is_cancelled() {
            self.progress.send_replace(Progress::default());
            let Some(region) = self.source_region() else {
                changes.changed().await;
                continue;
            };
            let removed = async {
                while self.source_region().is_some() {
                    changes.changed().await;
                }
            };
            tokio::select! {
                biased;
                () = removed => {}
                () = self.follow(region) => return,
            }
        }
    }

    async fn follow(&self, region: &str) {
        let (mut snapshot, mut delays) = (None, RETRY_BACKOFF.start());
        while !self.home.tasks.stop_token().is_cancelled() {
            let Err(RpcError { reason, .. }) = self.follow_once(region, &mut snapshot).await else {
                if self.progress.borrow().error.is_none() {
                    delays.reset();
                }
                continue;
            };
            // Elections and restarts cause brief failures.
            if (RETRY_BACKOFF.max() / 2..RETRY_BACKOFF.max()).contains(&delays.peek()) {
                tracing::warn!(
                    region,
                    error = reason,
                    "failed to replicate from the authoritative region"
                );
            }
            self.progress.send_modify(|progress| progress.error = Some(reason));
            // The next query then returns at once, which clears the error.
            snapshot = None;
            delays.sleep().await;
        }
    }

    /// Waits for the next snapshot and applies it. Meanwhile, applies the last one after each local
    /// change, which may have resolved a conflict.
    async fn follow_once(&self, region: &str, last: &mut Option<Snapshot>) -> Result<(), RpcError> {
        let changes = self.object_changes();
        if let Some(snapshot) = last.as_ref() {
            self.apply(region, snapshot).await?;
        }
        let request = ObjectsRequest {
            known: last.as_ref().map(|snapshot| snapshot.version.clone()),
            token: self.home.replication.token.clone(),
        };
        let mut next =
            pin!(self.call::<Option<Snapshot>>(region, OBJECTS_PATH, &request, POLL_TIMEOUT));
        loop {
            tokio::select! {
                biased;
                next = &mut next => {
                    if let Some(snapshot) = next? {
                        *last = Some(snapshot);
                    }
                    return Ok(());
                }
                () = changes.changed() => if let Some(snapshot) = last.as_ref() {
                    self.apply(region, snapshot).await?;
                },
            }
        }
    }

    async fn apply(&self, region: &str, snapshot: &Snapshot) -> Result<(), RpcError> {
        // A new leader may not have applied its predecessor's last marks yet.
        if !self.home.server.raft().is_newest().await {
            return Err(RpcError::unavailable("this server is no longer the leader"));
        }
        let cluster = &snapshot.version.cluster;
        let mut replica = Replica::default();
        for mark in self.marks() {
            if mark.region == region && mark.cluster == *cluster {
                replica.copies.insert(mark.object);
            } else {
                // The authoritative region was replaced or rebuilt, so this may be the only copy.
                self.delete_mark(&mark.object).await?;
                let object = mark.object;
                tracing::warn!(%object, "copy from a former authoritative cluster is now local");
            }
        }
        let state = self.home.server.state();
        replica.objects = source::objects(&state).map(|object| (object.key(), object)).collect();
        replica.in_use =
            replica.copies.iter().filter(|key| is_in_use(&state, key)).cloned().collect();
        drop(state);
        let plan = replication::plan(&snapshot.objects, &replica, Timestamp(clock::unix_nanos()));
        for step in plan.steps {
            match step {
                Step::Mark(object) => {
                    let mark = Mark { object, region: region.to_owned(), cluster: cluster.clone() };
                    self.put_mark(&mark).await?;
                }
                Step::Put(object) => self.put_copy(*object).await?,
                Step::Delete(key) => self.delete_copy(key).await?,
                Step::Unmark(key) => self.delete_mark(&key).await?,
            }
        }
        let now =
            Progress { index: snapshot.version.index, error: None, conflicts: plan.conflicts };
        let before = self.progress.send_replace(now.clone());
        for conflict in now.conflicts.iter().filter(|it| !before.conflicts.contains(it)) {
            tracing::warn!(region, conflict, "replication conflict");
        }
        Ok(())
    }

    async fn put_copy(&self, object: Object) -> Result<(), RpcError> {
        let (server, key) = (&self.home.server, object.key());
        let written = match object {
            Object::Namespace(row) => {
                server.put_row(RowTable::Namespaces, &key.id, row, None).await
            }
            Object::NodePool(row) => server.put_row(RowTable::NodePools, &key.id, row, None).await,
            Object::Policy(policy) => server.change_acl(AclChange::PutPolicy(policy)).await,
            Object::Role(role) => server.change_acl(AclChange::PutRole(Box::new(role))).await,
            Object::Token(token) => {
                let exists = server.state().acl_token(&key.id).is_some();
                let change = if exists { AclChange::UpdateToken } else { AclChange::AddToken };
                server.change_acl(change(Box::new(token))).await
            }
        };
        written?;
        tracing::info!(object = %key, "copied from the authoritative region");
        Ok(())
    }

    async fn delete_copy(&self, key: Key) -> Result<(), RpcError> {
        let (server, id) = (&self.home.server, key.id.clone());
        let deleted = match key.kind {
            Kind::Namespace => server.delete_row(RowTable::Namespaces, &id).await,
            Kind::NodePool => server.delete_row(RowTable::NodePools, &id).await,
            Kind::Policy => server.change_acl(AclChange::DeletePolicy(id)).await,
            Kind::Role => server.change_acl(AclChange::DeleteRole(id)).await,
            Kind::Token => server.change_acl(AclChange::DeleteTokens(vec![id])).await,
        };
        deleted?;
        tracing::info!(object = %key, "deleted a copy from the authoritative region");
        Ok(())
    }
}

/// Returns whether the API would refuse to delete a namespace or a node pool.
fn is_in_use(state: &State, key: &Key) -> bool {
    let name = key.id.as_str();
    let mut jobs = state.jobs().filter(|job| job.status != JobStatus::Dead);
    match key.kind {
        Kind::Namespace => {
            jobs.any(|job| job.namespace == name)
                || state.allocs_by_prefix("").any(|it| it.namespace == name && !it.is_terminal())
                || state.csi_volumes().any(|volume| volume.namespace == name)
                || state.host_volumes(name).next().is_some()
                || state.variables_by_prefix(name, "").next().is_some()
        }
        Kind::NodePool => {
            jobs.any(|job| job.node_pool == name) || state.nodes().any(|it| it.node_pool == name)
        }
        Kind::Policy | Kind::Role | Kind::Token => false,
    }
}
