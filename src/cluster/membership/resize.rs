//! ◇ Makes one voting server three, and three one: looks at all, does what [`growth`] says, and tells how it goes.
//!
//! Whoever asked may go at any time: a change that has begun goes on without them, and the next command goes on from there.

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

/// Between two looks.
const AGAIN: Duration = Duration::from_millis(500);

/// Changes how many servers vote; tells what is waited for, and at last that it is done.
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

/// How a server is, and how far its clock is ahead; nothing of the leader itself.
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
                return Err(away("another server leads by now; run it again, it goes on"));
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
                    let noun = if names.len() == 1 { "server votes" } else { "servers vote" };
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
                "it may still take effect, and goes on when this command is run again: {error}"
            ))
        })
    }

    /// Takes out those without a vote at whose address a voter is: they lost their disk, and are others since. Only when all voters
    /// are well: else it may be the voter that was replaced.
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
            // It is listed for longer, and does no harm.
            tracing::info!(%error, "a server that lost its disk stays listed");
        }
    }

    /// Every member, as it is now.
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
        // Those that are lost are reached by nobody, and no fault of the others.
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

/// Why a server should not vote that says this of itself, and whose clock is so far ahead.
fn fault(look: &Look, ahead: i64, seen: &BTreeSet<u64>) -> Option<String> {
    let own = env!("CARGO_PKG_VERSION");
    if look.version != own {
        let text = "bring all to the same one first";
        return Some(format!("it has version {}, the leader {own}; {text}", look.version));
    }
    let unreached = || {
        let (_, reason) = look.unreached.iter().find(|(id, _)| seen.contains(id))?;
        Some(format!("it does not reach all others: {reason}"))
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
        assert!(fault(&old, 0).starts_with("it has version 0.0.1"));
        let cut_off = |id| Look { unreached: [(id, "no way".to_owned())].into(), ..well.clone() };
        assert_eq!(fault(&cut_off(2), 0), "it does not reach all others: no way");
        assert_eq!(fault(&cut_off(3), 0), "", "nobody reaches that one");
    }
}
