//! Callback connections: each server dials its peers, and then serves their calls.
//!
//! A peer uses that connection only if its own dial fails. Two servers therefore keep replicating
//! and forwarding heartbeats while either can connect to the other, as when a firewall closes the
//! RPC port of one.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use stead_sys::backoff::Backoff;
use stead_sys::clock;
use stead_sys::error::ErrorKind;
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::DropGuard;

use super::connection::{
    DIAL_TIMEOUT, MAX_SERVER_RESPONSE_BYTES, RemoteEnd, RpcConnection, connect, with_timeout,
};
use super::server::RpcServer;
use crate::membership::advertised_address;
use crate::pki::tls::Role;
use crate::{RpcError, lock};

const RECONNECT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));

/// The connections that peers have opened, by their advertised addresses. Cheap to clone; clones
/// share state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Callbacks(Arc<Mutex<HashMap<String, RpcConnection>>>);

impl Callbacks {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, RpcConnection>> {
        lock(&self.0)
    }

    /// Returns the connection from the server at `address`, if that server responds on it.
    pub(super) async fn responsive(&self, address: &str) -> Option<RpcConnection> {
        let conn = self.lock().get(address).cloned().filter(|conn| !conn.is_closed())?;
        advertised_address(&conn).await.ok()?;
        Some(conn.verified())
    }

    /// Offers `conn` until it closes, and returns the reason.
    async fn offer(&self, address: String, conn: RpcConnection) -> RpcError {
        let conn = conn.with_name(format!("server at {address}"));
        self.lock().insert(address, conn.clone());
        let reason = conn.closed().await;
        self.lock().retain(|_, other| !other.same_connection(&conn));
        reason
    }
}

impl RpcServer {
    /// Maintains a callback connection to the peer at `address` until the guard is dropped.
    pub fn offer_callback(&self, address: String) -> DropGuard {
        let (server, stop) = (self.clone(), self.tasks.stop_token().child_token());
        let cancelled = stop.clone();
        self.tasks.spawn("callback connection", async move {
            cancelled.run_until_cancelled(server.redial(&address)).await;
        });
        stop.drop_guard()
    }

    #[expect(clippy::infinite_loop, reason = "the caller cancels it")]
    async fn redial(&self, address: &str) {
        let mut failures: u32 = 0;
        loop {
            let started = clock::monotonic();
            let ended = Box::pin(self.serve_callback(address)).await;
            tracing::debug!(%address, ?ended, "callback connection closed");
            let has_lasted = started.elapsed() > RECONNECT_BACKOFF.max();
            failures = if has_lasted { 0 } else { failures.saturating_add(1) };
            tokio::time::sleep(RECONNECT_BACKOFF.delay(failures)).await;
        }
    }

    async fn serve_callback(&self, address: &str) -> Result<(), RpcError> {
        let stream = connect(address).await?;
        let stream = self.tls.callback().connect(self.tls.server_name(), stream);
        let stream = with_timeout(address, DIAL_TIMEOUT, stream).await?;
        let stream = stream.map_err(|error| self.tls.handshake_error(address, &error))?;
        let role = self.tls.role(stream.get_ref().1.peer_certificates().and_then(<[_]>::first));
        self.serve_requests(stream, role, None, &Arc::default()).await
    }

    /// Keeps a peer's callback connection available until it closes.
    pub(super) async fn accept_callback(
        &self,
        stream: TlsStream<TcpStream>,
        role: Role,
    ) -> Result<(), RpcError> {
        if role != Role::Server {
            let reason = "a callback connection requires a server certificate";
            return Err(RpcError::new(ErrorKind::Denied, reason));
        }
        let peer = RemoteEnd { name: "server".to_owned(), max_bytes: MAX_SERVER_RESPONSE_BYTES };
        let conn = RpcConnection::from_stream(stream, peer, &self.tls, &self.tasks).await?;
        let address = advertised_address(&conn).await?;
        Err(self.membership.callbacks().offer(address, conn).await)
    }
}
