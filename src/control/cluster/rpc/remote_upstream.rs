//! `Upstream` over RPC, for a client that does not run in the leader's process.

use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use stead_client::bridge_subnet::Assignment;
use stead_client::discovery::placed::{PlacedQuery, PlacedServices};
use stead_client::upstream::{SelfDrain, TaskIdentity, WatchQuery, WatchResult};
use stead_client::{DesiredAllocs, Lease, Upstream, UpstreamError};
use stead_model::isolation::RemoteMembers;
use stead_model::reason::UnknownRpc;
use stead_model::vault::{StoreReply, StoreRequest};
use stead_model::volume_call::ServerCall;
use stead_model::{AllocId, Allocation, Index, Node, NodeId, Registration};
use stead_server::{AllocCursor, LeaderEpoch};
use stead_sys::error::ErrorKind;
use stead_sys::{clock, cluster_clock};

use super::consul_endpoint::ConsulRequest;
use super::feature_endpoint::NodeRequest;
use super::node_endpoint::{
    DependentRequest, DrainRequest, GetAllocsRequest, GetAllocsResponse, HeartbeatResponse,
    MembersRequest, NodeCredentials, PeersRequest, PlacedRequest, RegisterRequest,
    UpdateAllocsRequest, VolumeRequest, WatchRequest,
};
use super::registration_status::RegistrationStatus;
use super::server_picker::ServerPicker;
use super::vault_endpoint::VaultRequest;
use crate::{RpcError, lock, takeover};

/// Timeout of an ordinary RPC.
const RPC_TIMEOUT: Duration = Duration::from_secs(15);
/// Longest round trip after which the time in a response is still used.
const MAX_TIME_DELAY: Duration = Duration::from_secs(3);
/// Timeout of a blocking query. It exceeds the server's maximum wait.
const BLOCKING_QUERY_TIMEOUT: Duration = Duration::from_secs(330);

type Reply<'a, T> = BoxFuture<'a, Result<T, UpstreamError>>;

/// Connection from a client to remote servers.
#[derive(Debug)]
pub struct RemoteUpstream {
    picker: ServerPicker,
    /// The node's secret, set at registration. Never held across an await.
    secret: Mutex<String>,
    /// Cursor of the last response. Never held across an await.
    cursor: Mutex<AllocCursor>,
    /// Blocks calls while the servers report a duplicate node ID.
    registration: Option<RegistrationStatus>,
}

impl RemoteUpstream {
    pub fn new(picker: ServerPicker) -> Self {
        Self { picker, secret: Mutex::default(), cursor: Mutex::default(), registration: None }
    }

    /// Makes calls fail while the servers report that another machine has this node's ID.
    #[must_use]
    pub fn with_registration(self, registration: RegistrationStatus) -> Self {
        Self { registration: Some(registration), ..self }
    }

    /// Stores the node's secret for later calls.
    pub fn set_secret(&self, node: &Node) {
        lock(&self.secret).clone_from(&node.secret_id);
    }

    async fn call<Q: Serialize + Sync, A: DeserializeOwned>(
        &self,
        path: &str,
        request: &Q,
        timeout: Duration,
    ) -> Result<A, UpstreamError> {
        if let Some(registration) = &self.registration {
            registration.check().await?;
        }
        let conn = self.picker.conn().await?;
        let response = conn.call(path, request, timeout).await;
        if response.as_ref().is_err_and(|error: &RpcError| error.kind == ErrorKind::Unavailable) {
            // Fail over to another server.
            self.picker.discard(&conn).await;
        }
        Ok(response?)
    }

    /// Calls `/node/<method>` with the node's credentials.
    fn send<Q: Serialize + Send + Sync + 'static, A: DeserializeOwned + Send>(
        &self,
        node: &NodeId,
        method: &str,
        timeout: Duration,
        request: impl FnOnce(NodeCredentials) -> Q,
    ) -> Reply<'_, A> {
        let (path, request) = (format!("/node/{method}"), self.credentials(node).map(request));
        async move { self.call(&path, &request?, timeout).await }.boxed()
    }

    /// Like [`Self::send`], for a blocking query.
    fn query<Q: Serialize + Send + Sync + 'static, A: DeserializeOwned + Send>(
        &self,
        node: &NodeId,
        method: &str,
        request: impl FnOnce(NodeCredentials) -> Q,
    ) -> Reply<'_, A> {
        self.send(node, method, BLOCKING_QUERY_TIMEOUT, request)
    }

    /// Sends a registration or a heartbeat.
    async fn lease<Q: Serialize + Sync>(
        &self,
        path: &str,
        request: &Q,
    ) -> Result<(Lease, Option<Assignment>), UpstreamError> {
        let sent = clock::monotonic();
        let HeartbeatResponse { ttl_ms, has_neighbours, reign, servers, has_acl, time, subnet } =
            self.call(path, request, RPC_TIMEOUT).await?;
        if let Some(time) = time.filter(|_| sent.elapsed() < MAX_TIME_DELAY) {
            cluster_clock::follow(time);
        }
        self.picker.on_heartbeat(servers, has_acl);
        let LeaderEpoch { term, since } = reign;
        Ok((Lease { ttl: Duration::from_millis(ttl_ms), has_neighbours, term, since }, subnet))
    }

    /// Fails with a retryable error until the registration has begun. After a reboot, a task may call
    /// first, and a server's rejection of an empty secret would fail that task.
    fn credentials(&self, node: &NodeId) -> Result<NodeCredentials, UpstreamError> {
        let secret = lock(&self.secret).clone();
        if secret.is_empty() {
            let reason = "the node has not registered yet".to_owned();
            return Err(UpstreamError { kind: ErrorKind::Unavailable, reason });
        }
        Ok(NodeCredentials { node: node.clone(), secret })
    }
}

impl Upstream for RemoteUpstream {
    fn register(&self, node: Arc<Node>) -> Reply<'_, Lease> {
        self.register_with_subnet(node).map(|result| Ok(result?.0)).boxed()
    }

    fn register_with_subnet(&self, node: Arc<Node>) -> Reply<'_, (Lease, Option<Assignment>)> {
        async move {
            self.set_secret(&node);
            if let Some(registration) = &self.registration
                && takeover::is_takeover(takeover::claim(&node))
            {
                registration.check_takeover().await?;
            }
            let request = RegisterRequest { node: Node::clone(&node) };
            self.picker.try_former_servers(&self.credentials(&node.id)?).await;
            self.lease("/node/register", &request).await
        }
        .boxed()
    }

    fn heartbeat(&self, node: &NodeId) -> Reply<'_, Lease> {
        let credentials = self.credentials(node);
        async move {
            let credentials = credentials?;
            self.picker.try_former_servers(&credentials).await;
            Ok(self.lease("/node/heartbeat", &credentials).await?.0)
        }
        .boxed()
    }

    fn desired(&self, node: &NodeId, after: Index) -> Reply<'_, DesiredAllocs> {
        let credentials = self.credentials(node);
        async move {
            let cursor = *lock(&self.cursor);
            let request =
                GetAllocsRequest { proof: credentials?, after, seen: cursor, shares_jobs: true };
            let GetAllocsResponse { index, cluster, mut allocs, shared, seen: cursor, term } =
                self.call("/node/desired", &request, BLOCKING_QUERY_TIMEOUT).await?;
            *lock(&self.cursor) = cursor;
            super::shared_jobs::restore(&mut allocs, &shared);
            let allocs = allocs.into_iter().map(Arc::new).collect();
            Ok(DesiredAllocs { index, cluster, allocs, term, epoch: 0 })
        }
        .boxed()
    }

    fn learn(
        &self,
        node: &NodeId,
        request: WatchQuery,
        after: Index,
    ) -> Reply<'_, (Index, WatchResult)> {
        self.query(node, "learn", |proof| WatchRequest { proof, question: request, after })
    }

    fn peers(&self, node: &NodeId, known: Vec<IpAddr>) -> Reply<'_, Vec<IpAddr>> {
        self.query(node, "peers", |proof| PeersRequest { proof, known })
    }

    fn network_members(
        &self,
        node: &NodeId,
        known: Option<RemoteMembers>,
    ) -> Reply<'_, RemoteMembers> {
        self.query(node, "network-members", |proof| MembersRequest { proof, known })
    }

    fn placed_services(
        &self,
        node: &NodeId,
        query: PlacedQuery,
        known: Option<PlacedServices>,
    ) -> Reply<'_, PlacedServices> {
        self.query(node, "placed-services", |proof| PlacedRequest { proof, query, known })
    }

    fn dependent_services(
        &self,
        node: &NodeId,
        alloc: AllocId,
        known: Option<Vec<Registration>>,
    ) -> Reply<'_, Vec<Registration>> {
        let timeout = if known.is_some() { BLOCKING_QUERY_TIMEOUT } else { RPC_TIMEOUT };
        let request = |proof| DependentRequest { proof, alloc, known };
        self.send(node, "dependent-services", timeout, request)
    }

    fn vault_call(
        &self,
        node: &NodeId,
        by: TaskIdentity,
        request: StoreRequest,
    ) -> Reply<'_, StoreReply> {
        self.query(node, "vault", |proof| VaultRequest { proof, by, request })
    }

    fn volume_call(&self, node: &NodeId, call: ServerCall) -> Reply<'_, Value> {
        // A poll blocks, and other calls may wait for a storage plugin.
        self.query(node, "volume", |proof| VolumeRequest { proof, call })
    }

    fn drain_self(&self, node: &NodeId, step: SelfDrain) -> Reply<'_, bool> {
        self.send(node, "drain", RPC_TIMEOUT, |proof| DrainRequest { proof, step })
    }

    fn consul_read(
        &self,
        node: &NodeId,
        request: stead_model::consul::Request,
        after: Index,
    ) -> Reply<'_, (Index, stead_model::consul::Response)> {
        let request = |proof| ConsulRequest { proof, request, after, keys_only: false };
        let explain = |mut error: UpstreamError| {
            if UnknownRpc::of(&error.reason).is_some() {
                "this version has no built-in Consul catalog; hint: upgrade the servers"
                    .clone_into(&mut error.reason);
            }
            error
        };
        self.query(node, "consul", request).map_err(explain).boxed()
    }

    fn consul_keys(
        &self,
        node: &NodeId,
        request: stead_model::consul::Request,
        after: Index,
    ) -> Reply<'_, (Index, stead_model::consul::Response)> {
        self.query(node, "consul", |proof| ConsulRequest { proof, request, after, keys_only: true })
    }

    fn ingress_call(
        &self,
        node: &NodeId,
        method: &str,
        request: Value,
        timeout: Duration,
    ) -> Reply<'_, Value> {
        self.send(node, method, timeout, |proof| NodeRequest { proof, request })
    }

    fn update(&self, node: &NodeId, allocs: Vec<Allocation>) -> Reply<'_, ()> {
        self.send(node, "update", RPC_TIMEOUT, |proof| UpdateAllocsRequest { proof, allocs })
    }
}
