//! The lease on one instance that may sleep. All workers share it, so any number of requests cause
//! one call to the agent.
//!
//! ```text
//! Closed ──request──▶ Waking ──lease──▶ Open ──expiry, or a refused connection──▶ Closed
//!                        └──error──▶ Failed ──expiry──▶ Closed
//! ```
//!
//! An app that runs must not depend on the agent. Without a lease, the gate therefore also opens
//! briefly if the instance accepts a connection.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use stead_routes::wake::{Action, MAX_MESSAGE_BYTES, Reply, Sleeper, WAKE_SOCKET, WAKE_TIMEOUT};
use stead_sys::clock;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};

use crate::upstream::pool::Cause;

pub(super) const FAILED: Cause = "the app failed to start";
pub(super) const NOT_RUNNING: Cause = "the app failed to start, or was stopped";
pub(super) const STOPPED: Cause = "the app, or one of its services, is stopped";
pub(super) const UNREACHABLE: Cause = "the agent that wakes the app does not respond";
pub(super) const TIMED_OUT: Cause = "the app did not start in time";
pub(super) const TOO_MANY: Cause = "too many requests wait for the app to start";

/// Requests and connections that wait for one instance.
const MAX_HELD: usize = 4096;
/// A longer lease is renewed after this time, so that the node sees the app's use.
const MAX_LEASE: Duration = Duration::from_secs(5);
/// Time for which an accepted connection replaces a lease.
const PROBE_LEASE: Duration = Duration::from_secs(1);
/// The same while calls hang. It spans a renewal, so that only the first request is delayed.
const HUNG_LEASE: Duration = Duration::from_secs(5);
/// Time for which a failure is reused. It spans the reload of the waiting page.
const FAILURE_TTL: Duration = Duration::from_secs(3);
/// Time for an agent to restart.
const AGENT_TIMEOUT: Duration = Duration::from_mins(1);
/// Time limit of a probe, and of a call that starts nothing.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Interval of the queries that distinguish a slow start from an agent that hangs.
const LIVENESS_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
enum Phase {
    Closed,
    Waking { since: Instant, is_unreachable: bool },
    Open { until: Instant },
    Failed { cause: Cause, until: Instant },
}

#[derive(Debug)]
pub(super) struct Gate {
    pub(super) sleeper: Sleeper,
    address: SocketAddr,
    /// Each held request has a receiver.
    phase: watch::Sender<Phase>,
    /// The start and the result of the last query. Locked during a query.
    queried: Mutex<Option<(Instant, Reply)>>,
}

/// Returns the part of a lease that is used. The rest allows for delays of the reply and of requests.
pub(super) fn usable(lease: Duration) -> Duration {
    (lease / 2).min(MAX_LEASE)
}

impl Gate {
    pub(super) fn new(address: SocketAddr, sleeper: Sleeper) -> Self {
        let phase = watch::Sender::new(Phase::Closed);
        Self { sleeper, address, phase, queried: Mutex::new(None) }
    }

    pub(super) fn is_open(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Open { until } if until > clock::monotonic())
    }

    pub(super) fn has_waited(&self, time: Duration) -> bool {
        matches!(*self.phase.borrow(), Phase::Waking { since, .. } if since.elapsed() >= time)
    }

    /// Discards the lease.
    pub(super) fn close(&self) {
        self.replace_open(Phase::Closed);
    }

    fn replace_open(&self, next: Phase) {
        self.phase.send_modify(|phase| {
            if matches!(phase, Phase::Open { .. }) {
                *phase = next;
            }
        });
    }

    /// Returns once the instance is ready. A caller that `has_alternative` does not wait for an
    /// unreachable agent. Cancel-safe: the start continues.
    pub(super) async fn pass(self: &Arc<Self>, has_alternative: bool) -> Result<(), Cause> {
        if self.is_open() {
            return Ok(());
        }
        let mut changes = self.phase.subscribe();
        if self.phase.receiver_count() > MAX_HELD {
            return Err(TOO_MANY);
        }
        self.start();
        loop {
            let phase = *changes.borrow_and_update();
            match phase {
                Phase::Open { .. } => return Ok(()),
                Phase::Failed { cause, .. } => return Err(cause),
                Phase::Waking { is_unreachable: true, .. } if has_alternative => {
                    return Err(UNREACHABLE);
                }
                Phase::Waking { .. } => changes.changed().await.or(Err(NOT_RUNNING))?,
                Phase::Closed => self.start(),
            }
        }
    }

    /// Calls the agent, unless a call is in progress or its result is still valid.
    fn start(self: &Arc<Self>) {
        let since = clock::monotonic();
        let is_first = self.phase.send_if_modified(|phase| {
            let is_due = match *phase {
                Phase::Closed => true,
                Phase::Waking { .. } => false,
                Phase::Open { until } | Phase::Failed { until, .. } => until <= since,
            };
            if is_due {
                *phase = Phase::Waking { since, is_unreachable: false };
            }
            is_due
        });
        if !is_first {
            return;
        }
        let gate = Arc::clone(self);
        tokio::task::spawn_local(async move {
            let woken = timeout(WAKE_TIMEOUT, gate.wake(since)).await.unwrap_or(Err(TIMED_OUT));
            let now = clock::monotonic();
            gate.phase.send_replace(match woken {
                Ok(time) => Phase::Open { until: now + time },
                Err(cause) => Phase::Failed { cause, until: now + FAILURE_TTL },
            });
        });
    }

    /// Returns the time for which the gate opens.
    async fn wake(&self, since: Instant) -> Result<Duration, Cause> {
        let mut last_contact = since;
        loop {
            let liveness = async {
                sleep(LIVENESS_INTERVAL).await;
                while self.query().await != Reply::Unreachable {
                    last_contact = clock::monotonic();
                    sleep(LIVENESS_INTERVAL).await;
                }
            };
            let (reply, fallback) = tokio::select! {
                biased;
                reply = self.call(Action::Wake) => {
                    (reply.unwrap_or(Reply::Unreachable), PROBE_LEASE)
                }
                () = liveness => (Reply::Unreachable, HUNG_LEASE),
            };
            if let Reply::Lease(lease) = reply {
                return Ok(usable(lease));
            }
            if self.accepts().await {
                return Ok(fallback);
            }
            match reply {
                Reply::Failed => return Err(FAILED),
                Reply::Gone => return Err(NOT_RUNNING),
                _ if last_contact.elapsed() > AGENT_TIMEOUT => return Err(UNREACHABLE),
                _ => self.phase.send_replace(Phase::Waking { since, is_unreachable: true }),
            };
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn accepts(&self) -> bool {
        matches!(timeout(CALL_TIMEOUT, TcpStream::connect(self.address)).await, Ok(Ok(_)))
    }

    /// Reports use to the node, and extends the lease.
    pub(super) async fn renew(&self) {
        let time = match timeout(CALL_TIMEOUT, self.call(Action::Renew)).await {
            Ok(Ok(Reply::Lease(lease))) => usable(lease),
            Ok(_) => return,
            Err(_) => HUNG_LEASE,
        };
        self.replace_open(Phase::Open { until: clock::monotonic() + time });
    }

    /// Returns the state without waking the instance. It waits for an agent that restarts, unless
    /// the instance runs.
    pub(super) async fn state(&self, limit: Duration) -> Reply {
        let started = clock::monotonic();
        loop {
            let reply = if self.is_open() { Reply::Awake } else { self.query().await };
            if reply != Reply::Unreachable {
                return reply;
            }
            if self.accepts().await {
                return Reply::Awake;
            }
            if started.elapsed() >= limit {
                return reply;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Concurrent callers share a query that started after they arrived.
    async fn query(&self) -> Reply {
        let arrived = clock::monotonic();
        let mut last = self.queried.lock().await;
        if let Some((_, reply)) = last.filter(|(started, _)| *started > arrived) {
            return reply;
        }
        let started = clock::monotonic();
        let reply = timeout(CALL_TIMEOUT, self.call(Action::Query)).await;
        let reply = reply.ok().and_then(Result::ok).unwrap_or(Reply::Unreachable);
        *last = Some((started, reply));
        reply
    }

    async fn call(&self, action: Action) -> io::Result<Reply> {
        let mut stream = UnixStream::connect(WAKE_SOCKET).await?;
        stream.write_all(&serde_json::to_vec(&self.sleeper.call(action))?).await?;
        stream.shutdown().await?;
        let mut json = Vec::new();
        stream.take(MAX_MESSAGE_BYTES).read_to_end(&mut json).await?;
        Ok(serde_json::from_slice(&json)?)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn held_requests_are_bounded_and_share_one_result() {
        let gate = Arc::new(Gate::new(([127, 0, 0, 1], 0).into(), Sleeper::default()));
        let now = clock::monotonic();
        gate.phase.send_replace(Phase::Waking { since: now, is_unreachable: true });
        assert_eq!(gate.pass(true).now_or_never(), Some(Err(UNREACHABLE)));
        let mut held: Vec<_> = (0..MAX_HELD).map(|_| Box::pin(gate.pass(false))).collect();
        assert!(held.iter_mut().all(|request| request.now_or_never().is_none()));
        assert_eq!(gate.pass(false).now_or_never(), Some(Err(TOO_MANY)));
        held.pop();
        assert_eq!(gate.pass(false).now_or_never(), None, "a client that left frees its place");
        gate.phase.send_replace(Phase::Open { until: now });
        assert!(held.into_iter().all(|request| request.now_or_never() == Some(Ok(()))));
    }
}
