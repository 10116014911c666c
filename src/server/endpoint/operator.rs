//! ◇ The servers among themselves: how each is, who leads, who leaves. Who votes is changed by `raft::growth`.

use std::collections::BTreeSet;
use std::time::Duration;

use stead_model::Timestamp;
use stead_raft::{Leadership, MemberChange, MemberStatus, Progress, Role};

use crate::{Server, ServerError};

/// How long another server may take to lead.
const TAKE_OVER: Duration = Duration::from_secs(3);
/// Who was not heard of for longer is not asked to.
const HEARD: Duration = Duration::from_secs(2);

/// How a server is, as the leader knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerHealth {
    /// Its identity.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Where other servers reach it.
    pub address: String,
    /// Whether it leads.
    pub is_leader: bool,
    /// Whether it counts for a quorum.
    pub is_voter: bool,
    /// How long ago it was heard of; none when it was not.
    pub silence: Option<Duration>,
    /// Since when it answers; none when it does not.
    pub since: Option<Timestamp>,
    /// The leader's term.
    pub term: u64,
    /// The last entry of the log that it has.
    pub index: u64,
    /// How many it lacks.
    pub behind: u64,
}

fn unnamed(id: &str) -> ServerError {
    ServerError::NotFound(format!("id \"{id}\" was not found in the Raft configuration"))
}

impl Server {
    /// How every server is; what is not known of the others when this one does not lead is missing.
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

    fn server_named(&self, id: &str) -> Result<MemberStatus, ServerError> {
        let members = self.raft().members();
        members.into_iter().find(|member| member.id.to_string() == id).ok_or_else(|| unnamed(id))
    }

    /// Takes a server out that has no vote.
    pub async fn remove_server(&self, id: &str) -> Result<(), ServerError> {
        let server = self.server_named(id)?;
        let is_voter = |one: &MemberStatus| one.role == Role::Voter;
        if is_voter(&server)
            && self.raft().members().iter().filter(|one| is_voter(one)).count() == 1
        {
            let text = format!(
                "server `{}` is the only one that votes: without it nobody would decide anything; to let others take over, \
                 `stead operator grow -to 3` first",
                server.member.name
            );
            return Err(ServerError::Conflict(text));
        }
        if is_voter(&server) {
            let text = format!(
                "server `{}` votes, and without it an even number would: `stead operator shrink -to 1` ends with one, \
                 `stead operator grow -to 3` gives the vote of a lost server to another that has joined",
                server.member.name
            );
            return Err(ServerError::Conflict(text));
        }
        let removed =
            self.raft().change_members(MemberChange::Remove(BTreeSet::from([server.id]))).await;
        removed.map_err(ServerError::Members)
    }

    /// Lets another lead before this server stops, so that nobody waits for an election: the one that has come furthest. Has no
    /// effect where this one does not lead, or no other can that `may_lead`, by its id.
    pub async fn retire(&self, may_lead: impl Fn(u64) -> bool) {
        let reached = self.raft().progress();
        let furthest =
            |member: &MemberStatus| reached.get(&member.id).filter(|p| is_heard(p))?.index;
        let others = self.raft().members().into_iter();
        let others = others.filter(|member| {
            member.role == Role::Voter && !member.is_leader && may_lead(member.id)
        });
        let next = others.filter_map(|member| Some((furthest(&member)?, member.id))).max();
        let Some((_, next)) = next.filter(|_| self.is_leading()) else { return };
        if let Err(error) = self.hand_over(&next.to_string()).await {
            tracing::info!(%error, "no other server took over");
        }
    }

    /// Lets another server lead, and waits until it does. Refused for one that has no vote or does not answer.
    pub async fn hand_over(&self, id: &str) -> Result<(), ServerError> {
        let server = self.server_named(id)?;
        if server.is_leader {
            return Ok(());
        }
        if server.role != Role::Voter {
            let text = format!("server `{}` has no vote, so it cannot lead", server.member.name);
            return Err(ServerError::Conflict(text));
        }
        // Who leads steps down at once, whether or not the other is there to take over.
        if self.is_leading() && !self.raft().progress().get(&server.id).is_some_and(is_heard) {
            let text = format!(
                "server `{}` does not answer, so it cannot lead; `stead operator autopilot health` shows who does",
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
        if tokio::time::timeout(TAKE_OVER, leads).await.is_ok_and(|led| led.is_ok()) {
            return Ok(());
        }
        let text = format!("server `{}` did not take over in time", server.member.name);
        Err(ServerError::Conflict(text))
    }
}

/// Whether a server may be asked to lead.
fn is_heard(progress: &Progress) -> bool {
    progress.silence.is_some_and(|silence| silence < HEARD)
}
