//! Operator endpoints: server health, leadership transfer and peer removal. Voter changes are
//! planned in `raft::resize`.

use std::collections::BTreeSet;
use std::time::Duration;

use stead_model::Timestamp;
use stead_raft::{Leadership, MemberChange, MemberStatus, Progress, Role};

use crate::{Server, ServerError, gate};

/// Timeout for the target of a transfer to become leader.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// A server that has not responded for this long is not a transfer target.
const MAX_CONTACT_AGE: Duration = Duration::from_secs(2);
/// Log entries by which the successor of the only voter may lag.
const MAX_LAG_ENTRIES: u64 = 256;

/// Health of a server, as seen by the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerHealth {
    /// Raft ID.
    pub id: String,
    /// Server name.
    pub name: String,
    /// RPC address.
    pub address: String,
    /// Whether the server is the leader.
    pub is_leader: bool,
    /// Whether the server is a voter.
    pub is_voter: bool,
    /// Time since the last contact, or `None` if there has been none.
    pub silence: Option<Duration>,
    /// Time since which the server has been reachable, or `None` if it is unreachable.
    pub since: Option<Timestamp>,
    /// The leader's term.
    pub term: u64,
    /// Index of the server's last log entry.
    pub index: u64,
    /// Number of entries by which the server lags.
    pub behind: u64,
}

fn unknown_server(id: &str) -> ServerError {
    ServerError::NotFound(format!("id \"{id}\" was not found in the Raft configuration"))
}

impl Server {
    /// Returns the health of every server. Contact and lag of the peers are known only on the
    /// leader.
    pub fn servers_health(&self) -> Vec<ServerHealth> {
        let (raft, stats) = (self.raft(), self.raft().stats());
        let progress = raft.progress();
        let health = |member: MemberStatus| {
            let known = progress.get(&member.id).copied().unwrap_or_default();
            let (silence, index) = if member.is_leader {
                (Some(Duration::ZERO), stats.last_log_index)
            } else {
                (known.silence, known.index.unwrap_or_default())
            };
            ServerHealth {
                id: member.id.to_string(),
                name: member.member.name,
                address: member.member.address,
                is_leader: member.is_leader,
                is_voter: member.role == Role::Voter,
                silence,
                since: raft.reached_since(member.id),
                term: stats.term,
                index,
                behind: stats.last_log_index.saturating_sub(index),
            }
        };
        raft.members().into_iter().map(health).collect()
    }

    /// Whether the server responded recently enough to be a transfer target.
    fn is_responsive(&self, progress: &Progress) -> bool {
        progress.silence.is_some_and(|silence| silence < self.raft().scaled(MAX_CONTACT_AGE))
    }

    fn find_server(&self, id: &str) -> Result<MemberStatus, ServerError> {
        let members = self.raft().members();
        members
            .into_iter()
            .find(|member| member.id.to_string() == id)
            .ok_or_else(|| unknown_server(id))
    }

    /// Like [`Self::remove_server`], but fails while the server's host has volumes.
    pub async fn remove_empty_server(&self, id: &str) -> Result<(), ServerError> {
        let server = self.find_server(id)?;
        if server.role != Role::Voter {
            self.check_server_removal(&server.member.name)?;
        }
        self.remove_server(id).await
    }

    /// Removes a non-voting server.
    pub async fn remove_server(&self, id: &str) -> Result<(), ServerError> {
        let server = self.find_server(id)?;
        let is_voter = |one: &MemberStatus| one.role == Role::Voter;
        if is_voter(&server)
            && self.raft().members().iter().filter(|one| is_voter(one)).count() == 1
        {
            let text = format!(
                "failed to remove server `{}`: it is the only voter; hint: run `stead \
                 operator grow -to 3` first",
                server.member.name
            );
            return Err(ServerError::Conflict(text));
        }
        if is_voter(&server) {
            let text = format!(
                "failed to remove server `{}`: that would leave an even number of voters; \
                 hint: run `stead operator shrink -to 1` to keep one voter, or `stead \
                 operator grow -to 3` to replace a lost voter with a server that has joined",
                server.member.name
            );
            return Err(ServerError::Conflict(text));
        }
        let removed =
            self.raft().change_members(MemberChange::Remove(BTreeSet::from([server.id]))).await;
        removed.map_err(ServerError::Members)
    }

    /// Transfers leadership to the most up-to-date voter before shutdown, which avoids an election
    /// timeout. Does nothing if this server is not the leader, or if `may_lead` accepts no other
    /// voter's ID. An upgraded server is preferred.
    pub async fn retire(&self, may_lead: impl Fn(u64) -> bool) {
        let reached = self.raft().progress();
        let last_index = |member: &MemberStatus| {
            reached.get(&member.id).filter(|p| self.is_responsive(p))?.index
        };
        let others = self.raft().members().into_iter();
        let others = others.filter(|member| {
            member.role == Role::Voter && !member.is_leader && may_lead(member.id)
        });
        let next = others
            .filter_map(|it| Some((gate::is_current(&it.member.version), last_index(&it)?, it.id)))
            .max();
        let Some((.., next)) = next.filter(|_| self.is_leading()) else { return };
        if let Err(error) = self.hand_over(&next.to_string()).await {
            tracing::info!(%error, "failed to transfer leadership before shutdown");
        }
    }

    /// Gives a vote to server `id`, which is about to replace the only voter. Does nothing if there
    /// are several voters. The caller must complete the change, because two voters tolerate no
    /// failure.
    pub async fn promote_successor(&self, id: &str) -> Result<(), ServerError> {
        let server = self.find_server(id)?;
        let members = self.raft().members().into_iter();
        let mut voters: BTreeSet<u64> =
            members.filter(|one| one.role == Role::Voter).map(|one| one.id).collect();
        if voters.len() != 1 || !voters.insert(server.id) {
            return Ok(());
        }
        gate::check_member(&self.state(), &server.member).map_err(ServerError::Conflict)?;
        let last = self.raft().stats().last_log_index;
        let is_current = |progress: &Progress| {
            self.is_responsive(progress)
                && progress.index.is_some_and(|index| last.saturating_sub(index) <= MAX_LAG_ENTRIES)
        };
        if !self.raft().progress().get(&server.id).is_some_and(is_current) {
            let text = format!(
                "failed to promote server `{}`: it is unreachable or still receiving the state; \
                 hint: retry when `stead operator autopilot health` lists it as healthy",
                server.member.name
            );
            return Err(ServerError::Conflict(text));
        }
        self.raft().change_members(MemberChange::Voters(voters)).await.map_err(ServerError::Members)
    }

    /// Transfers leadership to server `id` and waits for the transfer. Fails if that server is a
    /// non-voter or is unreachable.
    pub async fn hand_over(&self, id: &str) -> Result<(), ServerError> {
        let server = self.find_server(id)?;
        if server.is_leader {
            return Ok(());
        }
        if server.role != Role::Voter {
            let text = format!(
                "failed to transfer leadership: server `{}` is not a voter",
                server.member.name
            );
            return Err(ServerError::Conflict(text));
        }
        gate::check_member(&self.state(), &server.member).map_err(ServerError::Conflict)?;
        // The leader steps down immediately, even if the target is unreachable, so check first.
        if self.is_leading()
            && !self.raft().progress().get(&server.id).is_some_and(|it| self.is_responsive(it))
        {
            let text = format!(
                "failed to transfer leadership: server `{}` is unreachable; hint: `stead \
                 operator autopilot health` lists the healthy servers",
                server.member.name
            );
            return Err(ServerError::Conflict(text));
        }
        self.raft().transfer_leader(server.id).await.map_err(ServerError::Propose)?;
        let mut leadership = self.raft().leadership();
        let leads = leadership.wait_for(|now| match now {
            Leadership::Leader { .. } => false,
            Leadership::Follower { leader } => leader.as_ref().is_some_and(|l| l.id == server.id),
        });
        let timeout = self.raft().scaled(TRANSFER_TIMEOUT);
        if tokio::time::timeout(timeout, leads).await.is_ok_and(|led| led.is_ok()) {
            return Ok(());
        }
        let text = format!(
            "failed to transfer leadership: timed out waiting for server `{}`",
            server.member.name
        );
        Err(ServerError::Conflict(text))
    }
}
