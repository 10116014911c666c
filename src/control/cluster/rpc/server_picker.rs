//! Chooses the server to call. A client-only agent uses any known server, and a server uses the
//! leader.

use std::future::pending;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{BoxFuture, FutureExt as _, select_ok};
use futures::stream::FuturesUnordered;
use stead_http::middleware::forward::NO_LEADER;
use stead_raft::{Leadership, RaftHandle};
use stead_sys::clock;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::TaskSet;
use tokio::sync::Mutex;

use super::connection::RpcConnection;
use super::node_endpoint::{HeartbeatResponse, NodeCredentials};
use super::peers::PeerPool;
use super::server_addresses::ServerAddresses;
use crate::RpcError;
use crate::pki::tls::Tls;

/// Delay before also dialing the next server. A host that is powered off sends no reset.
const NEXT_SERVER_DELAY: Duration = Duration::from_millis(300);
/// Time that a former server has to accept a heartbeat.
const FORMER_SERVER_TIMEOUT: Duration = Duration::from_secs(2);

/// Strategy for choosing a server.
#[derive(Debug)]
pub enum ServerPicker {
    /// The first known server that responds.
    Any(FailoverPicker),
    /// The current leader.
    Leader(LeaderPicker),
}

impl ServerPicker {
    /// Returns a connection to the chosen server.
    pub(crate) async fn conn(&self) -> Result<RpcConnection, RpcError> {
        match self {
            Self::Any(any) => any.conn().await,
            Self::Leader(leader) => {
                let conn = leader.conn().await?;
                // This server is the leader but cannot serve the call: it was just elected, or has
                // lost its quorum.
                conn.ok_or_else(|| RpcError::unavailable(leader.raft.quorum()))
            }
        }
    }

    /// Records the server addresses and ACL mode from a heartbeat response.
    pub(crate) fn on_heartbeat(&self, servers: Vec<String>, has_acl: bool) {
        match self {
            Self::Any(any) => {
                any.servers.set_acl(has_acl);
                any.servers.update(servers);
            }
            // A server has the Raft membership.
            Self::Leader(_) => {}
        }
    }

    /// During an outage, adopts the server list of a former server that accepts the node's
    /// heartbeat. A server of another cluster does not know the node.
    pub(crate) async fn try_former_servers(&self, node: &NodeCredentials) {
        let Self::Any(any) = self else { return };
        let former = any.servers.former();
        if former.is_empty() || any.servers.outage.prolonged().is_none() {
            return;
        }
        let mut calls = Vec::new();
        for address in &former {
            calls.push(any.servers_at(address, node).boxed());
        }
        let first = tokio::time::timeout(FORMER_SERVER_TIMEOUT, select_ok(calls)).await;
        if let Ok(Ok((servers, _))) = first {
            any.servers.update(servers);
        }
    }

    /// Discards a connection after a failed call, so that the next call tries another server.
    pub(crate) async fn discard(&self, conn: &RpcConnection) {
        if let Self::Any(any) = self {
            any.discard(conn).await;
        }
    }

    /// Completes on the next leadership change of any kind.
    pub(crate) fn leadership_changed(&self) -> BoxFuture<'static, ()> {
        match self {
            Self::Any(_) => pending().boxed(),
            Self::Leader(leader) => {
                let mut leadership = leader.raft.leadership();
                leadership.mark_unchanged();
                async move {
                    if leadership.changed().await.is_err() {
                        pending::<()>().await;
                    }
                }
                .boxed()
            }
        }
    }

    /// Completes when a different server is known to be the leader.
    pub(crate) fn leader_replaced(&self) -> BoxFuture<'static, ()> {
        let Self::Leader(leader) = self else { return pending().boxed() };
        let (mut leadership, own) = (leader.raft.leadership(), leader.raft.id());
        let leader_id = move |leadership: &Leadership| match leadership {
            Leadership::Leader { .. } => Some(own),
            Leadership::Follower { leader } => leader.as_ref().map(|leader| leader.id),
        };
        let before = leader_id(&leadership.borrow());
        async move {
            let is_new = |now: &Leadership| leader_id(now).is_some_and(|now| Some(now) != before);
            if leadership.wait_for(is_new).await.is_err() {
                pending::<()>().await;
            }
        }
        .boxed()
    }
}

/// Connects a server to the current leader. Cheap to clone; clones share connections.
#[derive(Debug, Clone)]
pub struct LeaderPicker {
    raft: RaftHandle,
    peers: PeerPool,
}

impl LeaderPicker {
    /// `peers` must be separate from Raft's pool, so that Raft traffic does not queue behind API
    /// responses.
    pub fn new(raft: RaftHandle, peers: PeerPool) -> Self {
        Self { raft, peers }
    }

    /// Returns a connection to the leader, or `None` if this server is the leader.
    pub(crate) async fn conn(&self) -> Result<Option<RpcConnection>, RpcError> {
        let mut leadership = self.raft.leadership();
        loop {
            let now = leadership.borrow_and_update().clone();
            let leader = match now {
                Leadership::Leader { .. } => return Ok(None),
                Leadership::Follower { leader: Some(leader) } => leader,
                Leadership::Follower { leader: None } => {
                    return Err(RpcError::new(ErrorKind::Unavailable, NO_LEADER));
                }
            };
            tokio::select! {
                biased;
                conn = self.peers.conn(&leader.member.address) => return conn.map(Some),
                // Dialing a partitioned leader can take longer than electing a new one.
                Ok(()) = leadership.changed() => {}
            }
        }
    }
}

/// Connects to the first server that responds.
#[derive(Debug)]
pub struct FailoverPicker {
    servers: ServerAddresses,
    tls: Tls,
    tasks: TaskSet,
    /// Held while dialing, so that concurrent callers share one dial.
    current: Mutex<Current>,
}

/// The server in use.
#[derive(Debug, Default)]
struct Current {
    /// Position in the address list. Without a connection, the next server to dial.
    position: usize,
    conn: Option<RpcConnection>,
}

impl FailoverPicker {
    pub fn new(servers: ServerAddresses, tls: Tls, tasks: TaskSet) -> Self {
        Self { servers, tls, tasks, current: Mutex::default() }
    }

    async fn conn(&self) -> Result<RpcConnection, RpcError> {
        let mut current = self.current.lock().await;
        if let Some(conn) = current.conn.as_ref().filter(|conn| !conn.is_closed()) {
            return Ok(conn.clone());
        }
        let started = clock::monotonic();
        let dialing = self.dial(current.position).await;
        self.servers.outage.record(started, dialing.as_ref().err());
        let (position, conn) = dialing?;
        *current = Current { position, conn: Some(conn.clone()) };
        Ok(conn)
    }

    /// Dials the servers with staggered starts, beginning at position `first`. Returns the first
    /// connection and its position.
    async fn dial(&self, first: usize) -> Result<(usize, RpcConnection), RpcError> {
        let mut failures: Vec<RpcError> = Vec::new();
        let addresses = self.servers.all();
        let mut positions = (0..addresses.len()).map(|turn| (first + turn) % addresses.len());
        let dial = |position: usize| {
            let dialing = RpcConnection::dial(&addresses[position], &self.tls, &self.tasks);
            dialing.map(move |conn| (position, conn))
        };
        let mut dialing: FuturesUnordered<_> = positions.next().map(dial).into_iter().collect();
        loop {
            let finished = tokio::select! {
                biased;
                finished = dialing.next() => finished,
                () = tokio::time::sleep(NEXT_SERVER_DELAY), if positions.len() > 0 => {
                    dialing.extend(positions.next().map(dial));
                    continue;
                }
            };
            match finished {
                Some((position, Ok(conn))) => return Ok((position, conn)),
                Some((_, Err(error))) => {
                    failures.push(error);
                    dialing.extend(positions.next().map(dial));
                }
                None => break,
            }
        }
        let kind = failures.first().map_or(ErrorKind::Unavailable, |first| first.kind);
        let kind =
            if failures.iter().all(|e| e.kind == kind) { kind } else { ErrorKind::Unavailable };
        let reasons: Vec<_> = failures.into_iter().map(|error| error.reason).collect();
        Err(RpcError::new(kind, reasons.join("; ")))
    }

    /// Sends a heartbeat to `address`, and returns the advertised servers.
    async fn servers_at(
        &self,
        address: &str,
        node: &NodeCredentials,
    ) -> Result<Vec<String>, RpcError> {
        let conn = RpcConnection::dial(address, &self.tls, &self.tasks).await?;
        let response: HeartbeatResponse =
            conn.call("/node/heartbeat", node, FORMER_SERVER_TIMEOUT).await?;
        Ok(response.servers)
    }

    /// Discards `conn` only if it is still current. A late failure must not close a newer
    /// connection.
    async fn discard(&self, conn: &RpcConnection) {
        let mut current = self.current.lock().await;
        if current.conn.as_ref().is_some_and(|used| used.same_connection(conn)) {
            *current = Current { position: current.position + 1, conn: None };
        }
    }
}
