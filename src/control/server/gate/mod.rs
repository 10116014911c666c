//! Version gates: refuse a feature while a server runs a release that would break it.
//!
//! Each server's version is in the Raft membership, so it is known while that server is down and
//! after every restart, and a gate has no state. Learners count, because they apply the log and
//! serve reads. A gate refuses only a new use, and leaves stored jobs and records unchanged.
//!
//! The checks precede the proposal. Without an older server, each is one pass over the members.
//!
//! - `uses`: finds the gated features in a job, a command or a state.
//! - `checks`: the refusals of commands, snapshots and servers.

mod checks;
mod uses;

use stead_raft::MemberStatus;
use stead_scheduler::release::Release;

pub use self::checks::check_member;
use crate::{Server, ServerError};

/// A feature that every server must implement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Gate {
    since: Release,
    name: &'static str,
}

/// The latest release that has a gate.
const LATEST: Release = Release::V0_5;

impl Gate {
    /// An older leader starts the groups that a lease holds. It drops the journal of a change, or
    /// continues it with a rollback that loses writes.
    pub const CHANGES: Self =
        Self { since: Release::V0_5, name: "restores, image updates, snapshots and rollbacks" };
    /// An older leader ignores the leases, and continues a journal without the trash.
    pub const DATA_OPERATIONS: Self = Self::v0_3("operations on data, such as moves");
    /// An older leader skips a further target, and prunes an append-only one.
    pub const BACKUP_TARGETS: Self = Self::v0_3("further or append-only backup targets");
    /// An older server leaves the jobs unchanged, so its state diverges.
    pub const REGION_RENAMING: Self = Self::v0_3("a renamed region");
    /// An older leader updates no copy.
    const STANDBY: Self = Self::v0_3("standby copies");
    /// An older leader grants no fencing lease, which stops the job.
    const AUTOMATIC_FAILOVER: Self = Self::v0_3("automatic failover");
    /// The routes of an older leader wake no app.
    const SLEEP: Self = Self::v0_3("sleeping apps");
    /// An older server rejects the plan as a collision, so its state diverges.
    const SHARED_PORTS: Self = Self::v0_3("separate ports with the same number");
    /// An older leader assigns a number outside the range.
    const PORT_RANGES: Self = Self::v0_3("ranges of host ports");
    /// An older server overlooks the volumes and host paths of such tasks.
    const DRIVERS: Self = Self::v0_3("the containerd, java and qemu drivers");
    /// An older leader never places the group.
    const CONNECT_NATIVE: Self = Self::v0_3("Connect native");
    /// An older leader registers the namespace's jobs without isolation.
    const ISOLATED_NAMESPACES: Self = Self::v0_3("isolated namespaces");
    /// An older server reveals the secret of a user's token, and gives Operators host access.
    const USERS: Self = Self::v0_3("password logins");
    /// An older leader deploys no commit.
    const GIT: Self = Self::v0_3("deployments from git");
    /// An older leader leaves the address on a failed node.
    const PUBLIC_ADDRESSES: Self = Self::v0_3("public addresses");
    /// An older server serves the reserved namespaces as ordinary variables.
    const RESERVED_VARIABLES: Self = Self::v0_2("the stored settings of built-in features");
    /// An older leader accepts no login.
    const AUTH_METHODS: Self = Self::v0_2("auth methods");
    /// An older leader neither attaches nor releases them.
    const CSI_VOLUMES: Self = Self::v0_2("CSI volumes");
    /// An older server drops the phase from the allocation.
    pub(crate) const HANDOVERS: Self = Self::v0_2("handovers");
    /// An older server derives another key.
    pub(crate) const RSA_KEYS: Self = Self::v0_2("generated RSA keys");
    /// An older server ignores the record, so its state diverges.
    pub(crate) const VERSION_LIMIT: Self = Self::v0_2("`job_tracked_versions`");

    const fn v0_2(name: &'static str) -> Self {
        Self { since: Release::V0_2, name }
    }

    const fn v0_3(name: &'static str) -> Self {
        Self { since: Release::V0_3, name }
    }
}

/// Whether a server of this version closes no gate.
pub(crate) fn is_current(version: &str) -> bool {
    !LATEST.is_after(version)
}

impl Server {
    /// Whether every server implements `gate`. This server's own record may be outdated.
    pub(crate) fn is_open(&self, gate: Gate) -> bool {
        !self.raft().has_other(|member| gate.since.is_after(&member.version))
    }

    /// Fails, with the names of the older servers, unless every server implements `gate`.
    pub fn require(&self, gate: Gate) -> Result<(), ServerError> {
        let is_older = |it: &&MemberStatus| {
            it.id != self.raft().id() && gate.since.is_after(&it.member.version)
        };
        let describe = |it: &MemberStatus| {
            format!("{:?} runs {}", it.member.name, it.member.version.escape_debug())
        };
        let members = self.raft().follow_members();
        let mut older: Vec<String> =
            members.borrow().iter().filter(is_older).map(describe).collect();
        if older.is_empty() {
            return Ok(());
        }
        older.sort();
        Err(ServerError::Invalid(format!(
            "every server needs stead {} or later for {}, but {}; hint: upgrade each of them, or \
             remove one that is gone for good; see docs/reference/mixed-versions.md",
            gate.since,
            gate.name,
            older.join(" and ")
        )))
    }

    /// Waits until every server implements `gate`, and logs the reason for a wait. Cancel-safe.
    pub async fn wait_until_open(&self, gate: Gate) {
        let mut members = self.raft().follow_members();
        let Err(reason) = self.require(gate) else { return };
        tracing::warn!(%reason, "change is postponed");
        while !self.is_open(gate) {
            if members.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}
