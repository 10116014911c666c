//! Client end of the reverse connection. The node dials each server and then serves its requests.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use stead_http::{Hop, Router};
use stead_model::reason::UnknownRpc;
use stead_sys::backoff::Backoff;
use stead_sys::error::{self, ErrorKind};
use stead_sys::tasks::TaskSet;
use tokio_util::sync::DropGuard;

use super::connection::{
    CONNECTION_WINDOW, DIAL_TIMEOUT, KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, STREAM_WINDOW, collect,
    connect, with_timeout,
};
use super::node_endpoint::{NodeCredentials, ReverseHello};
use super::peers::PeerPool;
use super::registration_status::RegistrationStatus;
use super::server::{API_PREFIX, error_response};
use super::server_addresses::ServerAddresses;
use crate::membership::recovery_notice::{self, RecoveryNotice};
use crate::pki::tls::Tls;
use crate::{Body, ErrorBody, RpcError, full_body, rpc_response};

/// Upper bounds of the delays before reconnects.
const RECONNECT_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
/// Concurrent requests per server. Each followed log uses one.
const MAX_CONCURRENT_STREAMS: u32 = 256;
/// Size limit of a server's welcome or rejection message.
const MAX_MESSAGE_BYTES: usize = 64 * 1024;

/// Dials servers and serves their requests. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub struct ReverseDialer {
    tls: Tls,
    hello: ReverseHello,
    routes: Router,
    /// Records whether the servers accept this node.
    registration: RegistrationStatus,
    /// Stores the notices of forced recoveries, on a client-only agent.
    servers: Option<ServerAddresses>,
    tasks: TaskSet,
}

impl ReverseDialer {
    pub fn new(tls: Tls, credentials: NodeCredentials, routes: Router, tasks: TaskSet) -> Self {
        let hello = ReverseHello {
            proof: credentials,
            process: stead_sys::ids::uuid(),
            claim: String::new(),
        };
        Self {
            tls,
            hello,
            routes,
            registration: RegistrationStatus::default(),
            servers: None,
            tasks,
        }
    }

    /// Records the servers' decisions in `registration`.
    #[must_use]
    pub fn with_registration(self, registration: RegistrationStatus) -> Self {
        Self { registration, ..self }
    }

    /// Sends the machine's [claim](crate::takeover) to the servers.
    #[must_use]
    pub fn with_claim(mut self, claim: &str) -> Self {
        claim.clone_into(&mut self.hello.claim);
        self
    }

    /// Stores the notices of forced recoveries in `servers`, and relays them to the removed servers.
    #[doc(hidden)]
    #[must_use]
    pub fn relaying_recoveries(mut self, servers: ServerAddresses) -> Self {
        self.servers = Some(servers.clone());
        let (pool, stop) =
            (PeerPool::new(self.tls.clone(), self.tasks.clone()), self.tasks.stop_token());
        self.tasks.spawn("recovery notices", async move {
            stop.run_until_cancelled(Box::pin(recovery_notice::relay(&pool, &servers, None))).await;
        });
        self
    }

    /// Maintains a reverse connection to `address` until the guard is dropped. Reconnects with
    /// exponential backoff.
    pub fn connect_to(&self, address: String) -> DropGuard {
        let (dialer, stop) = (self.clone(), self.tasks.stop_token().child_token());
        let cancelled = stop.clone();
        self.tasks.spawn("reverse connection", async move {
            let mut failures = 0;
            loop {
                let accepted = Arc::new(AtomicBool::new(false));
                tokio::select! {
                    biased;
                    () = cancelled.cancelled() => return,
                    // Cancelled on shutdown, or when the address leaves the server list.
                    ended = dialer.serve_once(&address, &accepted) => {
                        tracing::debug!(%address, ?ended, "reverse connection closed");
                    }
                }
                failures = if accepted.load(Ordering::Relaxed) { 0 } else { failures + 1 };
                tokio::select! {
                    biased;
                    () = cancelled.cancelled() => return,
                    () = tokio::time::sleep(backoff(failures, stead_sys::ids::random_u64())) => {}
                }
            }
        });
        stop.drop_guard()
    }

    /// Dials one server and serves it until the connection closes.
    async fn serve_once(&self, address: &str, accepted: &Arc<AtomicBool>) -> Result<(), RpcError> {
        let remote = format!("server at {address}");
        let stream = connect(address).await?;
        let tls_stream = self.tls.reverse().connect(self.tls.server_name(), stream);
        let tls_stream = with_timeout(&remote, DIAL_TIMEOUT, tls_stream).await?;
        let tls_stream = tls_stream.map_err(|error| self.tls.handshake_error(&remote, &error))?;
        let service = service_fn(|request: Request<Incoming>| {
            let (dialer, remote, accepted) = (self.clone(), remote.clone(), Arc::clone(accepted));
            async move { Ok::<_, Infallible>(dialer.handle(request, &remote, &accepted).await) }
        });
        http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .max_concurrent_streams(MAX_CONCURRENT_STREAMS)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .enable_connect_protocol()
            .serve_connection(TokioIo::new(tls_stream), service)
            .await
            .map_err(|error| self.tls.close_error(&remote, &error::chain(&error)))
    }

    fn on_rejected(&self, RpcError { kind, reason }: RpcError, remote: &str) {
        if kind != ErrorKind::Conflict {
            tracing::warn!(%reason, "{remote} rejected the reverse connection; this node's files, logs and exec are \
             unavailable through it");
        } else if self.registration.record(Err(reason.clone())) {
            tracing::error!("{remote} rejected this node: {reason}");
        }
    }

    async fn handle(
        &self,
        request: Request<Incoming>,
        remote: &str,
        accepted: &AtomicBool,
    ) -> Response<Body> {
        match request.uri().path() {
            "/who" => Response::new(full_body(serde_json::to_vec(&self.hello).unwrap_or_default())),
            "/welcome" => {
                accepted.store(true, Ordering::Relaxed);
                self.registration.record(Ok(()));
                if let Some(servers) = &self.servers {
                    let body =
                        collect(request.into_body(), MAX_MESSAGE_BYTES).await.unwrap_or_default();
                    // Older servers send `null`.
                    for notice in stead_sys::json::from_slice::<Vec<RecoveryNotice>>(&body)
                        .unwrap_or_default()
                    {
                        servers.add_recovery(notice);
                    }
                }
                Response::new(full_body("null"))
            }
            "/refused" => {
                let rejection = collect(request.into_body(), MAX_MESSAGE_BYTES).await.ok();
                let rejection =
                    rejection.and_then(|body| stead_sys::json::from_slice::<ErrorBody>(&body).ok());
                if let Some(refusal) = rejection.map(RpcError::from) {
                    self.on_rejected(refusal, remote);
                }
                Response::new(full_body("null"))
            }
            path if path.starts_with(API_PREFIX) => {
                let request = request.map(stead_http::Body::new);
                rpc_response(stead_http::answer(&self.routes, request, Hop::Node).await)
            }
            path => {
                let reason =
                    format!("{}; this agent may be older than the server", UnknownRpc(path));
                error_response(&RpcError::new(ErrorKind::NotFound, reason))
            }
        }
    }
}

/// Returns the delay after `failures` consecutive failures. `jitter` keeps nodes from reconnecting
/// all at once.
fn backoff(failures: u32, jitter: u64) -> Duration {
    let half = RECONNECT_BACKOFF.delay(failures) / 2;
    half + stead_sys::backoff::jitter(half, jitter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reconnect_backoff_grows_to_its_limit() {
        let delays: Vec<_> = (0..12).map(|failures| backoff(failures, 0)).collect();
        assert!(delays.is_sorted() && delays[0] >= RECONNECT_BACKOFF.first() / 2);
        for jitter in [0, 1, 511, 1023, u64::MAX] {
            assert!(backoff(u32::MAX, jitter) <= RECONNECT_BACKOFF.max());
            assert!(backoff(u32::MAX, jitter) >= RECONNECT_BACKOFF.max() / 2);
        }
    }
}
