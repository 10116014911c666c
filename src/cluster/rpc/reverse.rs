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
use stead_http::{Router, Station};
use stead_sys::error::{self, Kind};
use stead_sys::tasks::Tasks;
use tokio_util::sync::DropGuard;

use super::connection::{
    ALIVE_EVERY, ALIVE_WITHIN, DIAL, LINE_WINDOW, STREAM_WINDOW, collect, connect, within,
};
use super::node_endpoint::{Proof, Who};
use super::registration_status::Welcome;
use super::server::refusal;
use crate::cluster::pki::tls::Tls;
use crate::cluster::{Body, Refusal, RpcError, message, whole};

/// Delay before the first reconnect. It doubles after each failure.
const AGAIN: Duration = Duration::from_millis(100);
/// Upper bound of the reconnect delay.
const AGAIN_AT_MOST: Duration = Duration::from_secs(10);
/// Concurrent requests per server. Each followed log uses one.
const AT_ONCE: u32 = 256;
/// Size limit of a server's rejection message.
const LONGEST: usize = 64 * 1024;

/// Dials servers and serves their requests. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub(crate) struct Asked {
    tls: Tls,
    who: Who,
    routes: Router,
    /// Records whether the servers accept this node.
    noted: Welcome,
    tasks: Tasks,
}

impl Asked {
    pub(crate) fn new(tls: Tls, proof: Proof, routes: Router, tasks: Tasks) -> Self {
        let who = Who { proof, process: stead_sys::ids::uuid() };
        Self { tls, who, routes, noted: Welcome::new(), tasks }
    }

    /// Records the servers' decisions in `registration`.
    pub(crate) fn noting(self, noted: Welcome) -> Self {
        Self { noted, ..self }
    }

    /// Maintains a reverse connection to `address` until the guard is dropped. Reconnects with
    /// exponential backoff.
    pub(crate) fn by(&self, address: String) -> DropGuard {
        let (asked, stop) = (self.clone(), self.tasks.stop_token().child_token());
        let ends = stop.clone();
        self.tasks.spawn("reverse connection", async move {
            let mut failures = 0;
            loop {
                let welcome = Arc::new(AtomicBool::new(false));
                tokio::select! {
                    biased;
                    () = ends.cancelled() => return,
                    // Cancelled on shutdown, or when the address leaves the server list.
                    ended = asked.once(&address, &welcome) => {
                        tracing::debug!(%address, ?ended, "reverse connection closed");
                    }
                }
                failures = if welcome.load(Ordering::Relaxed) { 0 } else { failures + 1 };
                tokio::select! {
                    biased;
                    () = ends.cancelled() => return,
                    () = tokio::time::sleep(pause(failures, stead_sys::ids::random_u64())) => {}
                }
            }
        });
        stop.drop_guard()
    }

    /// Dials one server and serves it until the connection closes.
    async fn once(&self, address: &str, welcome: &Arc<AtomicBool>) -> Result<(), RpcError> {
        let other = format!("server at {address}");
        let stream = connect(address).await?;
        let secured = self.tls.reverse().connect(self.tls.server_name(), stream);
        let secured = within(&other, DIAL, secured).await?;
        let secured = secured.map_err(|error| self.tls.failed(&other, &error))?;
        let service = service_fn(|request: Request<Incoming>| {
            let (asked, other, welcome) = (self.clone(), other.clone(), Arc::clone(welcome));
            async move { Ok::<_, Infallible>(asked.answer(request, &other, &welcome).await) }
        });
        http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(ALIVE_EVERY)
            .keep_alive_timeout(ALIVE_WITHIN)
            .max_concurrent_streams(AT_ONCE)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(LINE_WINDOW)
            .enable_connect_protocol()
            .serve_connection(TokioIo::new(secured), service)
            .await
            .map_err(|error| self.tls.ended(&other, &error::chain(&error)))
    }

    fn note_refusal(&self, RpcError { kind, reason }: RpcError, other: &str) {
        if kind != Kind::Conflict {
            tracing::warn!(%reason, "{other} rejected the reverse connection; this node's files, logs and exec are \
             unavailable through it");
        } else if self.noted.hear(Err(reason.clone())) {
            tracing::error!("{other} rejected this node: {reason}");
        }
    }

    async fn answer(
        &self,
        request: Request<Incoming>,
        other: &str,
        welcome: &AtomicBool,
    ) -> Response<Body> {
        match request.uri().path() {
            "/who" => Response::new(whole(serde_json::to_vec(&self.who).unwrap_or_default())),
            "/welcome" => {
                welcome.store(true, Ordering::Relaxed);
                self.noted.hear(Ok(()));
                Response::new(whole("null"))
            }
            "/refused" => {
                let told = collect(request.into_body(), LONGEST).await.ok();
                let told = told.and_then(|body| serde_json::from_slice::<Refusal>(&body).ok());
                if let Some(refusal) = told.map(RpcError::from) {
                    self.note_refusal(refusal, other);
                }
                Response::new(whole("null"))
            }
            path if path.starts_with("/v1/") => {
                let request = request.map(stead_http::Body::new);
                message(stead_http::answer(&self.routes, request, Station::Node).await)
            }
            path => {
                let reason = format!("unknown RPC `{path}`; this agent may be older than the server");
                refusal(&RpcError::new(Kind::NotFound, reason))
            }
        }
    }
}

/// Returns the delay after `failures` consecutive failures. `jitter` keeps nodes from reconnecting
/// all at once.
fn pause(failures: u32, chance: u64) -> Duration {
    let longest = AGAIN.saturating_mul(1 << failures.min(10)).min(AGAIN_AT_MOST);
    let half = longest / 2;
    half + half * u32::try_from(chance % 1024).unwrap_or_default() / 1024
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_is_away_is_dialled_less_and_less_often() {
        let pauses: Vec<_> = (0..12).map(|failures| pause(failures, 0)).collect();
        assert!(pauses.is_sorted() && pauses[0] >= AGAIN / 2);
        for chance in [0, 1, 511, 1023, u64::MAX] {
            assert!(pause(u32::MAX, chance) <= AGAIN_AT_MOST);
            assert!(pause(u32::MAX, chance) >= AGAIN_AT_MOST / 2);
        }
    }
}
