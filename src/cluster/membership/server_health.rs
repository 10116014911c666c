//! The leader's periodic health probe of its peers. A server with a full disk or a skewed clock
//! still responds to Raft, so nothing else detects these problems.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use stead_raft::{Leadership, MemberStatus};
use stead_server::Server;
use stead_sys::tasks::Stop;

use super::bootstrap::{Founding, Look};

const EVERY: Duration = Duration::from_secs(10);
/// Maximum clock difference to the leader. Certificates, node heartbeat TTLs and periodic jobs
/// depend on the clock.
const SKEW: Duration = Duration::from_secs(2);

/// A problem of a server that is reachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cluster) enum Trouble {
    /// The data disk is full or rejects writes.
    Full,
    /// The clock is ahead of the leader's by this many nanoseconds (negative if behind).
    Clock(i64),
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Full => f.write_str("its data disk is full or rejects writes; hint: free disk space or repair the disk"),
            Self::Clock(ahead) => {
                let way = if *ahead > 0 { "ahead of" } else { "behind" };
                let seconds = Duration::from_nanos(ahead.unsigned_abs()).as_secs_f64();
                write!(f, "its clock is {seconds:.1} s {way} the leader's; hint: check that NTP is running")
            }
        }
    }
}

/// Returns the problem of a server, given its report and its clock offset from the leader in
/// nanoseconds.
pub(in crate::cluster) fn trouble(look: &Look, ahead: i64) -> Option<Trouble> {
    if look.is_full {
        return Some(Trouble::Full);
    }
    (Duration::from_nanos(ahead.unsigned_abs()) > SKEW).then_some(Trouble::Clock(ahead))
}

/// Current problems by server ID. Cheap to clone; clones share state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Conditions(Arc<Mutex<BTreeMap<u64, Trouble>>>);

impl Conditions {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Trouble>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns `None` for a healthy server.
    pub(in crate::cluster) fn of(&self, id: u64) -> Option<Trouble> {
        self.lock().get(&id).copied()
    }

    fn note(&self, server: &MemberStatus, trouble: Option<Trouble>) {
        let mut known = self.lock();
        let name = &server.member.name;
        match (known.remove(&server.id), trouble) {
            (None, Some(trouble)) => {
                tracing::warn!(server = name, "{trouble}");
            }
            (Some(_), None) => {
                tracing::info!(server = name, "server is healthy again");
            }
            (Some(_), Some(_)) | (None, None) => {}
        }
        known.extend(trouble.map(|trouble| (server.id, trouble)));
    }

    /// Clears peer health after leadership is lost. The new leader probes the peers itself.
    fn forget(&self) {
        self.lock().clear();
    }
}

/// Probes the peers while this server leads. If its own disk is full, which would block all writes,
/// it transfers leadership to a peer with free space.
pub(crate) async fn watch(founding: Founding, server: Server, stop: Stop) {
    let raft = server.raft();
    let (mut leadership, mut members) = (raft.leadership(), raft.follow_members());
    let mut was_full = false;
    loop {
        let conditions = founding.conditions();
        if !leadership.borrow().is_leader() {
            conditions.forget();
        }
        let turn = async {
            // A single server has no peer to probe or to transfer leadership to.
            members.wait_for(|members| members.len() > 1).await.ok()?;
            leadership.wait_for(Leadership::is_leader).await.ok()?;
            look_around(&founding).await;
            let trouble = raft.disk_trouble();
            if let Some(trouble) = trouble.as_ref().filter(|_| !was_full) {
                tracing::warn!("transferring leadership: {trouble}");
            }
            let is_full = trouble.is_some();
            was_full = is_full;
            if is_full {
                server.retire(|id| conditions.of(id) != Some(Trouble::Full)).await;
            }
            tokio::time::sleep(EVERY).await;
            Some(())
        };
        // Cancelled only on shutdown.
        if stop.run_until_cancelled(turn).await.flatten().is_none() {
            return;
        }
    }
}

async fn look_around(founding: &Founding) {
    let (raft, conditions) = (founding.raft(), founding.conditions());
    let members = raft.members();
    let others = members.iter().filter(|one| one.id != raft.id());
    let looks = others.map(|one| async move { (one, founding.glance(&one.member).await) });
    for (one, looked) in join_all(looks).await {
        // Unreachable peers are reported through Raft's last contact instead.
        if let Ok((look, ahead)) = looked {
            conditions.note(one, trouble(&look, ahead));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_and_a_wrong_clock_are_troubles() {
        const SECOND: i64 = 1_000_000_000;
        let told = |look: Look, ahead| {
            trouble(&look, ahead).map(|trouble| trouble.to_string()).unwrap_or_default()
        };
        assert_eq!(told(Look::default(), SECOND), "");
        assert!(told(Look::default(), 3 * SECOND).starts_with("its clock is 3.0 s ahead of"));
        assert!(told(Look::default(), -3 * SECOND).starts_with("its clock is 3.0 s behind"));
        assert!(told(Look { is_full: true, ..Look::default() }, 0).contains("full"));
    }
}
