//! Runs a change between one and three voters: probes all servers, executes the step that
//! `raft::resize` plans, and streams progress.
//!
//! The caller may disconnect at any time. A membership change that has started still completes, and
//! the next command resumes from there.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use stead_http::middleware::forward::Grown;
use stead_http::node_api::NodeApiError;
use stead_raft::resize::{self, Seat, Step};
use stead_raft::{Member, MemberChange, MemberStatus, Role};
use stead_sys::error::Kind;

use super::bootstrap::{Founding, Look};
use super::server_health::trouble;
use crate::cluster::RpcError;

/// Delay between probes while waiting.
const AGAIN: Duration = Duration::from_millis(500);

/// Changes the number of voters to `to`. Streams each reason for waiting, then the result.
pub(in crate::cluster) fn tell(
    founding: Founding,
    to: usize,
) -> BoxStream<'static, Result<Grown, NodeApiError>> {
    let growing = Growing { founding, to, told: String::new(), is_over: false };
    let told = stream::unfold(growing, |mut growing| async move {
        if growing.is_over {
            return None;
        }
        let news = growing.news().await;
        growing.is_over |= news.is_err();
        Some((news, growing))
    });
    told.boxed()
}

/// A server's health report and clock offset. `None` for the leader itself.
type Looked = Result<Option<(Look, i64)>, RpcError>;

struct Growing {
    founding: Founding,
    to: usize,
    told: String,
    is_over: bool,
}

impl Growing {
    async fn news(&mut self) -> Result<Grown, NodeApiError> {
        loop {
            let raft = self.founding.raft();
            if !raft.leadership().borrow().is_leader() {
                return Err(away("leadership changed; hint: run the command again to resume"));
            }
            let (seats, is_changing) = (self.seats().await, raft.is_changing());
            match resize::next(&seats, is_changing, self.to) {
                Step::Refuse(text) => return Err(NodeApiError { kind: Kind::Invalid, text }),
                Step::Change(voters) => self.change(voters).await?,
                Step::Done => {
                    self.is_over = true;
                    self.forget_replaced().await;
                    let voters = seats.iter().filter(|seat| seat.is_voter);
                    let names: Vec<&str> = voters.map(|seat| seat.name.as_str()).collect();
                    let noun = if names.len() == 1 { "voter" } else { "voters" };
                    let text = format!("{} {noun}: {}", names.len(), names.join(", "));
                    return Ok(Grown::Done(text));
                }
                Step::Wait(why) if why != self.told => {
                    self.told.clone_from(&why);
                    return Ok(Grown::Waits(why));
                }
                Step::Wait(_) => tokio::time::sleep(AGAIN).await,
            }
        }
    }

    async fn change(&self, voters: BTreeSet<u64>) -> Result<(), NodeApiError> {
        let done = self.founding.raft().change_members(MemberChange::Voters(voters)).await;
        done.map_err(|error| {
            away(&format!(
                "the change may still take effect, and running the command again resumes it: \
                 {error}"
            ))
        })
    }

    /// Removes learners that share an address with a voter. They are old identities of servers that
    /// lost their disks. Call this only when all voters are healthy, because otherwise the voter
    /// may be the stale one.
    async fn forget_replaced(&self) {
        let members = self.founding.raft().members();
        let (voters, learners): (Vec<_>, Vec<_>) =
            members.iter().partition(|one| one.role == Role::Voter);
        let is_old = |one: &&&MemberStatus| {
            voters.iter().any(|voter| voter.member.address == one.member.address)
        };
        let old: BTreeSet<u64> = learners.iter().filter(is_old).map(|one| one.id).collect();
        if old.is_empty() {
            return;
        }
        if let Err(error) = self.founding.raft().change_members(MemberChange::Remove(old)).await {
            // Harmless: the stale entry just stays in the list.
            tracing::info!(%error, "failed to remove the old identity of a server that lost its disk");
        }
    }

    /// Probes every member.
    async fn seats(&self) -> Vec<Seat> {
        let raft = self.founding.raft();
        let members = raft.members();
        let all: BTreeMap<u64, Member> =
            members.iter().map(|status| (status.id, status.member.clone())).collect();
        let looks = members.iter().map(|status| async {
            if status.is_leader {
                Ok(None)
            } else {
                self.founding.look_at(status.id, &status.member, &all).await.map(Some)
            }
        });
        let looks = futures::future::join_all(looks).await;
        // A server that the leader cannot reach either does not count against the others.
        let seen = members.iter().zip(&looks).filter(|(_, look)| look.is_ok());
        let seen: BTreeSet<u64> = seen.map(|(status, _)| status.id).collect();
        let (progress, last) = (raft.progress(), raft.stats().last_log_index);
        let seat = |(status, look): (&MemberStatus, Looked)| {
            let fault = match look {
                Ok(look) => look.and_then(|(look, ahead)| fault(&look, ahead, &seen)),
                Err(error) => Some(error.reason),
            };
            let progress = progress.get(&status.id).copied().unwrap_or_default();
            Seat {
                id: status.id,
                name: status.member.name.clone(),
                is_voter: status.role == Role::Voter,
                is_leader: status.is_leader,
                behind: progress.index.map(|index| last.saturating_sub(index)),
                rows: progress.rows,
                fault,
            }
        };
        members.iter().zip(looks).map(seat).collect()
    }
}

/// Returns the reason why a server should not vote, given its report and clock offset.
fn fault(look: &Look, ahead: i64, seen: &BTreeSet<u64>) -> Option<String> {
    let own = env!("CARGO_PKG_VERSION");
    if look.version != own {
        let text = "hint: upgrade all servers to the same version first";
        return Some(format!("it runs version {} but the leader runs {own}; {text}", look.version));
    }
    let unreached = || {
        let (_, reason) = look.unreached.iter().find(|(id, _)| seen.contains(id))?;
        Some(format!("it cannot reach all peers: {reason}"))
    };
    trouble(look, ahead).map(|trouble| trouble.to_string()).or_else(unreached)
}

fn away(text: &str) -> NodeApiError {
    NodeApiError { kind: Kind::Unavailable, text: text.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_may_not_vote_is_told_why() {
        const SECOND: i64 = 1_000_000_000;
        let well = Look { version: env!("CARGO_PKG_VERSION").to_owned(), ..Look::default() };
        let seen = BTreeSet::from([1, 2]);
        let fault = |look: &Look, ahead| fault(look, ahead, &seen).unwrap_or_default();
        assert_eq!(fault(&well, SECOND), "");
        assert!(fault(&well, 3 * SECOND).starts_with("its clock is 3.0 s ahead of"));
        let old = Look { version: "0.0.1".to_owned(), ..well.clone() };
        assert!(fault(&old, 0).starts_with("it runs version 0.0.1"));
        let cut_off = |id| Look { unreached: [(id, "no route".to_owned())].into(), ..well.clone() };
        assert_eq!(fault(&cut_off(2), 0), "it cannot reach all peers: no route");
        assert_eq!(fault(&cut_off(3), 0), "", "server 3 is unreachable for the leader too");
    }
}
