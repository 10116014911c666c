//! Heartbeat and election timers that follow the measured `latency`.
//!
//! openraft's timeouts are fixed at its start, so they serve only as upper bounds and its own timer
//! is off. This module triggers heartbeats and elections, and `net/serve.rs` applies the leader
//! lease to votes. The safety of the log depends on neither.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::TransferLeaderRequest;
use stead_sys::{backoff, ids};
use tokio::time::{Instant, sleep};

use super::config::Timing;
use super::latency::Latency;
use super::net::RpcHandler;
use crate::handle::is_only_voter;
use crate::lock;

/// Checks of the election timeout per heartbeat interval.
const CHECKS_PER_INTERVAL: u32 = 5;

/// The current timeouts of one server.
#[derive(Debug)]
pub(crate) struct Timers {
    pub(crate) timing: Timing,
    /// Set while the cluster rejects this server, which then starts no elections.
    pub(crate) is_refused: AtomicBool,
    started: Instant,
    /// Never held across an await.
    latency: Mutex<Latency>,
}

impl Timers {
    pub(crate) fn new(timing: Timing) -> Self {
        let latency = Mutex::new(Latency::new(Duration::from_millis(timing.election_max_ms)));
        Self { timing, is_refused: AtomicBool::new(false), started: Instant::now(), latency }
    }

    /// Returns the time since the start, by the runtime's clock.
    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Calls `work` with the measurements and the time.
    pub(crate) fn with<T>(&self, work: impl FnOnce(&mut Latency, Duration) -> T) -> T {
        work(&mut lock(&self.latency), self.now())
    }

    /// Returns the time for which a leader's message rules out an election.
    pub(crate) fn lease(&self) -> Duration {
        self.with(|latency, now| latency.lease(now))
    }

    /// Returns the shortest election timeout that belongs to `lease`. The longest equals it.
    pub(crate) fn election_min(&self, lease: Duration) -> Duration {
        let min = Duration::from_millis(self.timing.election_min_ms);
        lease.mul_f64(min.div_duration_f64(Duration::from_millis(self.timing.election_max_ms)))
    }
}

/// Runs the timers until Raft stops. Cancel-safe.
pub(crate) async fn run(handler: &RpcHandler) -> Option<()> {
    let RpcHandler { own_id, raft, timers, fence, .. } = handler;
    let interval = Duration::from_millis(timers.timing.heartbeat_ms);
    let mut metrics = raft.server_metrics();
    let (mut last_vote, mut since, mut random) = (None, timers.now(), ids::random_u64());
    loop {
        sleep(interval / CHECKS_PER_INTERVAL).await;
        let (state, vote, count) = {
            let current = metrics.borrow_watched();
            (current.state, current.vote, current.membership_config.membership().nodes().count())
        };
        if last_vote.replace(vote) != Some(vote) {
            since = timers.now();
        }
        if count == 1 && state == ServerState::Leader {
            // A single server needs no timer.
            metrics.changed().await.ok()?;
        } else if fence.reason().is_some() {
            // The followers of a fenced leader must notice its absence.
            sleep(interval).await;
        } else if state == ServerState::Leader {
            raft.trigger().heartbeat().await.ok()?;
            sleep(interval.saturating_sub(interval / CHECKS_PER_INTERVAL)).await;
        } else if !timers.is_refused.load(Ordering::Relaxed) {
            let lease = timers.lease();
            let min = timers.election_min(lease);
            let timeout = min + backoff::jitter(lease.saturating_sub(min), random);
            let is_due = if is_only_voter(raft, *own_id) {
                state == ServerState::Follower
            } else {
                handler.silence() > lease + timeout
            };
            if is_due && timers.now() > since + timeout {
                (since, random) = (timers.now(), ids::random_u64());
                // openraft holds no pre-vote during its own, longer lease. A local transfer to any
                // other ID ends that lease, and has no further effect.
                let release = TransferLeaderRequest::new(vote, own_id.wrapping_add(1), None);
                raft.handle_transfer_leader(release).await.ok()?.unwrap_or(());
                raft.trigger().elect(true).await.ok()?;
            }
        }
    }
}
