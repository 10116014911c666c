//! `Upstream` over RPC, for a client that does not run in the leader's process.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use stead_client::bridge_subnet::Assignment;
use stead_client::discovery::placed::{PlacedQuery, PlacedServices};
use stead_client::upstream::{TaskIdentity, WatchQuery, WatchResult};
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
use super::node_endpoint::{
    DependentRequest, DrainRequest, GetAllocsRequest, GetAllocsResponse, HeartbeatResponse,
    MembersRequest, NodeCredentials, PeersRequest, PlacedRequest, RegisterRequest,
    UpdateAllocsRequest, VolumeRequest, WatchRequest,
};
use super::registration_status::RegistrationStatus;
use super::server_picker::ServerPicker;
use super::vault_endpoint::VaultRequest;
use crate::{RpcError, takeover};

/// Timeout of an ordinary RPC.
const RPC_TIMEOUT: Duration = Duration::from_secs(15);
/// Longest round trip after which the time in a response is still used.
const MAX_TIME_DELAY: Duration = Duration::from_secs(3);
/// Timeout of a blocking query. It exceeds the server's maximum wait.
const BLOCKING_QUERY_TIMEOUT: Duration = Duration::from_secs(330);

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
        self.secret.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&node.secret_id);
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
        let secret = self.secret.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if secret.is_empty() {
            let reason = "the node has not registered yet".to_owned();
            return Err(UpstreamError { kind: ErrorKind::Unavailable, reason });
        }
        Ok(NodeCredentials { node: node.clone(), secret })
    }
}

impl Upstream for RemoteUpstream {
    fn register(&self, node: Arc<Node>) -> BoxFuture<'_, Result<Lease, UpstreamError>> {
        self.register_with_subnet(node).map(|result| Ok(result?.0)).boxed()
    }

    fn register_with_subnet(
        &self,
        node: Arc<Node>,
    ) -> BoxFuture<'_, Result<(Lease, Option<Assignment>), UpstreamError>> {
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

    fn heartbeat(&self, node: &NodeId) -> BoxFuture<'_, Result<Lease, UpstreamError>> {
        let credentials = self.credentials(node);
        async move {
            let credentials = credentials?;
            self.picker.try_former_servers(&credentials).await;
            Ok(self.lease("/node/heartbeat", &credentials).await?.0)
        }
        .boxed()
    }

    fn desired(
        &self,
        node: &NodeId,
        after: Index,
    ) -> BoxFuture<'_, Result<DesiredAllocs, UpstreamError>> {
        let credentials = self.credentials(node);
        async move {
            let cursor = *self.cursor.lock().unwrap_or_else(PoisonError::into_inner);
            let request =
                GetAllocsRequest { proof: credentials?, after, seen: cursor, shares_jobs: true };
            let GetAllocsResponse { index, cluster, mut allocs, shared, seen: cursor, term } =
                self.call("/node/desired", &request, BLOCKING_QUERY_TIMEOUT).await?;
            *self.cursor.lock().unwrap_or_else(PoisonError::into_inner) = cursor;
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
    ) -> BoxFuture<'_, Result<(Index, WatchResult), UpstreamError>> {
        let request =
            self.credentials(node).map(|proof| WatchRequest { proof, question: request, after });
        async move { self.call("/node/learn", &request?, BLOCKING_QUERY_TIMEOUT).await }.boxed()
    }

    fn peers(
        &self,
        node: &NodeId,
        known: Vec<IpAddr>,
    ) -> BoxFuture<'_, Result<Vec<IpAddr>, UpstreamError>> {
        let request = self.credentials(node).map(|proof| PeersRequest { proof, known });
        async move { self.call("/node/peers", &request?, BLOCKING_QUERY_TIMEOUT).await }.boxed()
    }

    fn network_members(
        &self,
        node: &NodeId,
        known: Option<RemoteMembers>,
    ) -> BoxFuture<'_, Result<RemoteMembers, UpstreamError>> {
        let request = self.credentials(node).map(|proof| MembersRequest { proof, known });
        async move { self.call("/node/network-members", &request?, BLOCKING_QUERY_TIMEOUT).await }
            .boxed()
    }

    fn placed_services(
        &self,
        node: &NodeId,
        query: PlacedQuery,
        known: Option<PlacedServices>,
    ) -> BoxFuture<'_, Result<PlacedServices, UpstreamError>> {
        let request = self.credentials(node).map(|proof| PlacedRequest { proof, query, known });
        async move { self.call("/node/placed-services", &request?, BLOCKING_QUERY_TIMEOUT).await }
            .boxed()
    }

    fn dependent_services(
        &self,
        node: &NodeId,
        alloc: AllocId,
        known: Option<Vec<Registration>>,
    ) -> BoxFuture<'_, Result<Vec<Registration>, UpstreamError>> {
        let timeout = if known.is_some() { BLOCKING_QUERY_TIMEOUT } else { RPC_TIMEOUT };
        let request = self.credentials(node).map(|proof| DependentRequest { proof, alloc, known });
        async move { self.call("/node/dependent-services", &request?, timeout).await }.boxed()
    }

    fn vault_call(
        &self,
        node: &NodeId,
        by: TaskIdentity,
        request: StoreRequest,
    ) -> BoxFuture<'_, Result<StoreReply, UpstreamError>> {
        let request = self.credentials(node).map(|proof| VaultRequest { proof, by, request });
        async move { self.call("/node/vault", &request?, BLOCKING_QUERY_TIMEOUT).await }.boxed()
    }

    fn volume_call(
        &self,
        node: &NodeId,
        call: ServerCall,
    ) -> BoxFuture<'_, Result<Value, UpstreamError>> {
        let request = self.credentials(node).map(|proof| VolumeRequest { proof, call });
        // A poll blocks, and other calls may wait for a storage plugin.
        async move { self.call("/node/volume", &request?, BLOCKING_QUERY_TIMEOUT).await }.boxed()
    }

    fn drain_self(
        &self,
        node: &NodeId,
        step: stead_client::upstream::SelfDrain,
    ) -> BoxFuture<'_, Result<bool, UpstreamError>> {
        let request = self.credentials(node).map(|proof| DrainRequest { proof, step });
        async move { self.call("/node/drain", &request?, RPC_TIMEOUT).await }.boxed()
    }

    fn consul_read(
        &self,
        node: &NodeId,
        request: stead_model::consul::Request,
        after: Index,
    ) -> BoxFuture<'_, Result<(Index, stead_model::consul::Response), UpstreamError>> {
        let request = self.credentials(node).map(|proof| ConsulRequest {
            proof,
            request,
            after,
            keys_only: false,
        });
        let explain = |mut error: UpstreamError| {
            if UnknownRpc::of(&error.reason).is_some() {
                "this version has no built-in Consul catalog; hint: upgrade the servers"
                    .clone_into(&mut error.reason);
            }
            error
        };
        async move {
            self.call("/node/consul", &request?, BLOCKING_QUERY_TIMEOUT).await.map_err(explain)
        }
        .boxed()
    }

    fn consul_keys(
        &self,
        node: &NodeId,
        request: stead_model::consul::Request,
        after: Index,
    ) -> BoxFuture<'_, Result<(Index, stead_model::consul::Response), UpstreamError>> {
        let request = self.credentials(node).map(|proof| ConsulRequest {
            proof,
            request,
            after,
            keys_only: true,
        });
        async move { self.call("/node/consul", &request?, BLOCKING_QUERY_TIMEOUT).await }.boxed()
    }

    fn ingress_call(
        &self,
        node: &NodeId,
        method: &str,
        request: Value,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Value, UpstreamError>> {
        let path = format!("/node/{method}");
        let request = self
            .credentials(node)
            .map(|proof| super::feature_endpoint::NodeRequest { proof, request });
        async move { self.call(&path, &request?, timeout).await }.boxed()
    }

    fn update(
        &self,
        node: &NodeId,
        allocs: Vec<Allocation>,
    ) -> BoxFuture<'_, Result<(), UpstreamError>> {
        let credentials = self.credentials(node);
        async move {
            self.call(
                "/node/update",
                &UpdateAllocsRequest { proof: credentials?, allocs },
                RPC_TIMEOUT,
            )
            .await
        }
        .boxed()
    }
}
