//! The authoritative region's side of replication: a blocking query for all replicated objects.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_gossip::replication::Object;
use stead_model::acl::{Acl, AclPolicy, AclRole, AclToken, Secret};
use stead_model::{Index, Timestamp};
use stead_state::watch::WatchGuard;
use stead_state::{RowTable, State, Table, Topic};
use stead_sys::clock;
use stead_sys::error::ErrorKind;

use super::Federation;
use crate::RpcError;

/// Maximum time that the query blocks.
const MAX_WAIT: Duration = Duration::from_mins(1);
/// Timeout of the query.
pub(super) const POLL_TIMEOUT: Duration = Duration::from_secs(80);

const TABLES: [Table; 5] =
    [Table::Namespaces, Table::NodePools, Table::AclPolicies, Table::AclRoles, Table::AclTokens];

/// Identifies one state of the authoritative region's objects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Version {
    /// The cluster ID.
    pub cluster: String,
    /// Raft index of the last change.
    pub index: Index,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ObjectsRequest {
    /// The version that the caller has.
    pub known: Option<Version>,
    /// The caller's `acl.replication_token`.
    pub token: Option<Secret>,
}

/// All replicated objects.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Snapshot {
    pub version: Version,
    pub objects: Vec<Object>,
}

/// Returns all objects of the replicated types, including local tokens.
pub(super) fn objects(state: &State) -> impl Iterator<Item = Object> {
    let rows = |table| state.rows(table).map(|(_, row)| row.value.clone());
    rows(RowTable::Namespaces)
        .map(Object::Namespace)
        .chain(rows(RowTable::NodePools).map(Object::NodePool))
        .chain(state.acl_policies().map(|it| Object::Policy(Box::new(AclPolicy::clone(it)))))
        .chain(state.acl_roles().map(|it| Object::Role(AclRole::clone(it))))
        .chain(state.acl_tokens().map(|it| Object::Token(AclToken::clone(it))))
}

impl Federation {
    /// Returns a guard that reports changes of the replicated types. Create it before reading.
    pub(super) fn object_changes(&self) -> WatchGuard {
        self.home.server.watch().wait_for(&TABLES.map(Topic::Table))
    }

    /// Returns the objects once they differ from the caller's, or `None` after [`MAX_WAIT`]. Leader
    /// only.
    pub(super) async fn serve_objects(
        &self,
        request: ObjectsRequest,
    ) -> Result<Option<Snapshot>, RpcError> {
        let mut leadership = self.home.server.raft().leadership();
        let deposed = async { drop(leadership.wait_for(|it| !it.is_leader()).await) };
        tokio::select! {
            biased;
            () = deposed => Err(not_leader()),
            snapshot = self.next_snapshot(&request) => snapshot.map(Some),
            () = tokio::time::sleep(MAX_WAIT) => Ok(None),
        }
    }

    async fn next_snapshot(&self, request: &ObjectsRequest) -> Result<Snapshot, RpcError> {
        let (server, changes) = (&self.home.server, self.object_changes());
        loop {
            // The state of a deposed leader could bring back a deleted token.
            if !server.raft().is_newest().await {
                return Err(not_leader());
            }
            self.authorize_replication(request.token.as_ref()).await?;
            let state = server.state();
            let version = Version {
                cluster: state.cluster_id().ok_or_else(not_leader)?.to_owned(),
                index: TABLES.iter().map(|table| state.table_index(*table)).max().unwrap_or(0),
            };
            if request.known.as_ref() != Some(&version) {
                let now = Timestamp(clock::unix_nanos());
                let objects = objects(&state).filter(|it| it.is_replicated(now)).collect();
                return Ok(Snapshot { version, objects });
            }
            drop(state);
            changes.changed().await;
        }
    }

    /// The objects include management tokens, so federation alone does not grant access to them.
    async fn authorize_replication(&self, token: Option<&Secret>) -> Result<(), RpcError> {
        let (server, own) = (&self.home.server, &self.home.region);
        let is_management = match token {
            Some(token) => {
                let acl = server.access(Some(token.reveal())).await?;
                matches!(acl, Ok(Acl::Everything))
            }
            None => false,
        };
        let text = match &self.home.replication.authoritative_region {
            _ if !server.has_acl() => format!("region {own} has no ACLs; hint: enable them there"),
            Some(region) if region == own => return Ok(()),
            Some(region) => format!(
                "region {own} treats region {region} as authoritative; hint: set the same \
                 `server.authoritative_region` on all servers"
            ),
            None if is_management => return Ok(()),
            None => format!(
                "region {own} does not share its ACL objects; hint: set `server {{ \
                 authoritative_region = \"{own}\" }}` on its servers, or set \
                 `acl.replication_token` to one of its management tokens"
            ),
        };
        Err(RpcError::new(ErrorKind::Denied, text))
    }
}

fn not_leader() -> RpcError {
    RpcError::unavailable("the server is not the leader")
}
