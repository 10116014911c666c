//! Server health reports, and the leader's periodic probe of its peers. A server with a full disk
//! or a skewed clock still responds to Raft, so nothing else detects these problems.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use stead_raft::{Leadership, Member, MemberStatus};
use stead_server::Server;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::CancellationToken;
use stead_sys::{clock, cluster_clock};

use super::local_server::LocalServer;
use super::protocol::{CLOCK_PATH, HEALTH_PATH, RPC_TIMEOUT};
use crate::{RpcError, lock};

const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum clock difference to the leader. Certificates, node heartbeat TTLs and periodic jobs
/// depend on the clock.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(2);

/// A server's report on its fitness to vote.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HealthReport {
    /// Wall clock, in Unix nanoseconds.
    pub clock: i64,
    /// Version of its binary.
    pub version: String,
    /// Peers that it cannot reach, each with the error.
    pub unreached: BTreeMap<u64, String>,
    /// Whether its data disk is full.
    #[serde(default)]
    pub is_full: bool,
}

/// A problem of a server that is reachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HealthProblem {
    /// The data disk is full or rejects writes.
    DiskFull,
    /// The clock is ahead of the leader's by this many nanoseconds (negative if behind).
    ClockSkew(i64),
}

impl fmt::Display for HealthProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DiskFull => f.write_str(
                "its data disk is full or rejects writes; hint: free disk space or repair the disk",
            ),
            Self::ClockSkew(offset_ns) => {
                let direction = if *offset_ns > 0 { "ahead of" } else { "behind" };
                let seconds = Duration::from_nanos(offset_ns.unsigned_abs()).as_secs_f64();
                write!(
                    f,
                    "its clock is {seconds:.1} s {direction} the leader's; hint: check that NTP is running"
                )
            }
        }
    }
}

/// Returns the problem of a server, given its report and its clock offset from the leader in
/// nanoseconds.
pub(super) fn problem(report: &HealthReport, offset_ns: i64) -> Option<HealthProblem> {
    if report.is_full {
        return Some(HealthProblem::DiskFull);
    }
    (Duration::from_nanos(offset_ns.unsigned_abs()) > MAX_CLOCK_SKEW)
        .then_some(HealthProblem::ClockSkew(offset_ns))
}

/// Current problems by server ID. Cheap to clone; clones share state.
#[derive(Debug, Clone, Default)]
pub(super) struct PeerHealth(Arc<Mutex<BTreeMap<u64, HealthProblem>>>);

impl PeerHealth {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, HealthProblem>> {
        lock(&self.0)
    }

    /// Returns `None` for a healthy server.
    pub(super) fn get(&self, id: u64) -> Option<HealthProblem> {
        self.lock().get(&id).copied()
    }

    fn record(&self, server: &MemberStatus, problem: Option<HealthProblem>) {
        let mut known = self.lock();
        let name = &server.member.name;
        match (known.remove(&server.id), problem) {
            (None, Some(problem)) => {
                tracing::warn!(server = name, "{problem}");
            }
            (Some(_), None) => {
                tracing::info!(server = name, "server is healthy again");
            }
            (Some(_), Some(_)) | (None, None) => {}
        }
        known.extend(problem.map(|problem| (server.id, problem)));
    }

    /// Clears peer health after leadership is lost. The new leader probes the peers itself.
    fn clear(&self) {
        self.lock().clear();
    }
}

/// Probes the peers while this server leads. If its own disk is full, which would block all writes,
/// it transfers leadership to a peer with free space.
pub(super) async fn watch(
    local: LocalServer,
    health: PeerHealth,
    server: Server,
    stop: CancellationToken,
) {
    let raft = server.raft();
    let (mut leadership, mut members) = (raft.leadership(), raft.follow_members());
    let mut was_full = false;
    loop {
        if !leadership.borrow().is_leader() {
            health.clear();
        }
        let turn = async {
            // A single server has no peer to probe or to transfer leadership to.
            members.wait_for(|members| members.len() > 1).await.ok()?;
            leadership.wait_for(Leadership::is_leader).await.ok()?;
            probe_peers(&local, &health).await;
            let problem = raft.disk_trouble();
            if let Some(problem) = problem.as_ref().filter(|_| !was_full) {
                tracing::warn!("transferring leadership: {problem}");
            }
            let is_full = problem.is_some();
            was_full = is_full;
            if is_full {
                server.retire(|id| health.get(id) != Some(HealthProblem::DiskFull)).await;
            }
            tokio::time::sleep(PROBE_INTERVAL).await;
            Some(())
        };
        // Cancelled only on shutdown.
        if stop.run_until_cancelled(turn).await.flatten().is_none() {
            return;
        }
    }
}

async fn probe_peers(local: &LocalServer, health: &PeerHealth) {
    let members = local.raft.members();
    let others = members.iter().filter(|peer| peer.id != local.raft.id());
    let probes =
        others.map(|peer| async move { (peer, probe_and_share_time(local, &peer.member).await) });
    for (peer, result) in join_all(probes).await {
        // Unreachable peers are reported through Raft's last contact instead.
        if let Ok((report, offset_ns)) = result {
            health.record(peer, problem(&report, offset_ns));
        }
    }
}

/// Like [`probe`], and sends the offset to the peer. Unlike a time, it stays true if it is delayed.
async fn probe_and_share_time(
    local: &LocalServer,
    member: &Member,
) -> Result<(HealthReport, i64), RpcError> {
    let (report, offset_ns) = probe(local, member).await?;
    let conn = local.peers.conn(&member.address).await?;
    // An older server lacks the RPC.
    conn.call::<_, ()>(CLOCK_PATH, &offset_ns, RPC_TIMEOUT).await.unwrap_or_default();
    Ok((report, offset_ns))
}

/// Adopts the time of the leader, which this host's clock is `offset_ns` ahead of.
pub(super) fn follow_clock(offset_ns: i64) {
    cluster_clock::follow(clock::unix_nanos().saturating_sub(offset_ns));
}

/// Reports this server's health, including which of `others` it cannot reach.
pub(super) async fn health_report(
    local: &LocalServer,
    others: &BTreeMap<u64, Member>,
) -> HealthReport {
    let others = others.iter().filter(|(id, _)| **id != local.raft.id());
    let calls = others.map(|(id, member)| async {
        check_reachable(local, *id, member).await.err().map(|error| (*id, error.reason))
    });
    let unreached = join_all(calls).await.into_iter().flatten().collect();
    let (version, is_full) = (local.member.version.clone(), local.raft.disk_trouble().is_some());
    HealthReport { clock: clock::unix_nanos(), version, unreached, is_full }
}

async fn check_reachable(local: &LocalServer, id: u64, member: &Member) -> Result<(), RpcError> {
    if local.greet(&member.address, &local.hello()).await?.id == id {
        return Ok(());
    }
    let reason = format!("a different server responds at {}", member.address);
    Err(RpcError::new(ErrorKind::Conflict, reason))
}

/// Fetches a peer's health report, including which of `others` it cannot reach, and its clock
/// offset in nanoseconds.
pub(super) async fn probe_with_peers(
    local: &LocalServer,
    id: u64,
    member: &Member,
    others: &BTreeMap<u64, Member>,
) -> Result<(HealthReport, i64), RpcError> {
    // A server that lost its disk has a new ID, even at the old address.
    check_reachable(local, id, member).await?;
    // Measure the offset separately, because the reachability checks would distort it.
    let (_, offset_ns) = probe(local, member).await?;
    let conn = local.peers.conn(&member.address).await?;
    Ok((conn.call(HEALTH_PATH, others, RPC_TIMEOUT * 3).await?, offset_ns))
}

/// Fetches a peer's health report without reachability checks, and its clock offset in
/// nanoseconds.
async fn probe(local: &LocalServer, member: &Member) -> Result<(HealthReport, i64), RpcError> {
    let conn = local.peers.conn(&member.address).await?;
    let none = BTreeMap::<u64, Member>::new();
    let before = clock::unix_nanos();
    let report: HealthReport = conn.call(HEALTH_PATH, &none, RPC_TIMEOUT).await?;
    let offset_ns = report.clock - before.midpoint(clock::unix_nanos());
    Ok((report, offset_ns))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_disk_and_clock_skew_are_problems() {
        const SECOND: i64 = 1_000_000_000;
        let describe = |report: HealthReport, offset_ns| {
            problem(&report, offset_ns).map(|problem| problem.to_string()).unwrap_or_default()
        };
        assert_eq!(describe(HealthReport::default(), SECOND), "");
        assert!(
            describe(HealthReport::default(), 3 * SECOND)
                .starts_with("its clock is 3.0 s ahead of")
        );
        assert!(
            describe(HealthReport::default(), -3 * SECOND).starts_with("its clock is 3.0 s behind")
        );
        assert!(
            describe(HealthReport { is_full: true, ..HealthReport::default() }, 0).contains("full")
        );
    }
}
