//! Runs a change between one and three voters: probes all servers, executes the step that
//! `stead_raft::resize` plans, and streams progress.
//!
//! The caller may disconnect at any time. A membership change that has started still completes, and
//! the next command resumes from there.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use stead_http::middleware::forward::ResizeProgress;
use stead_http::node_api::NodeApiError;
use stead_raft::resize::{self, ServerStatus, Step};
use stead_raft::{Member, MemberChange, MemberStatus, Role};
use stead_sys::error::ErrorKind;
use stead_sys::sort::CollectMap as _;

use super::local_server::LocalServer;
use super::server_health::{HealthReport, probe_with_peers, problem};
use crate::RpcError;

/// Delay between probes while waiting.
const RESIZE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Changes the number of voters to `to`. Streams each reason for waiting, then the result.
pub(super) fn resize(
    local: LocalServer,
    to: usize,
) -> BoxStream<'static, Result<ResizeProgress, NodeApiError>> {
    let resizer = Resizer { local, to, last_reason: String::new(), is_done: false };
    let progress = stream::unfold(resizer, |mut resizer| async move {
        if resizer.is_done {
            return None;
        }
        let next = resizer.next_progress().await;
        resizer.is_done |= next.is_err();
        Some((next, resizer))
    });
    progress.boxed()
}

/// A server's health report and clock offset. `None` for the leader itself.
type ProbeResult = Result<Option<(HealthReport, i64)>, RpcError>;

struct Resizer {
    local: LocalServer,
    to: usize,
    last_reason: String,
    is_done: bool,
}

impl Resizer {
    async fn next_progress(&mut self) -> Result<ResizeProgress, NodeApiError> {
        loop {
            let raft = &self.local.raft;
            if !raft.leadership().borrow().is_leader() {
                return Err(unavailable(
                    "leadership changed; hint: run the command again to resume",
                ));
            }
            let (statuses, is_changing) = (self.statuses().await, raft.is_changing());
            match resize::next(&statuses, is_changing, self.to) {
                Step::Refuse(text) => return Err(NodeApiError { kind: ErrorKind::Invalid, text }),
                Step::Change(voters) => self.change(voters).await?,
                Step::Done => {
                    self.is_done = true;
                    self.remove_replaced().await;
                    let voters = statuses.iter().filter(|server| server.is_voter);
                    let names: Vec<&str> = voters.map(|server| server.name.as_str()).collect();
                    let noun = if names.len() == 1 { "voter" } else { "voters" };
                    let text = format!("{} {noun}: {}", names.len(), names.join(", "));
                    return Ok(ResizeProgress::Done(text));
                }
                Step::Wait(reason) if reason != self.last_reason => {
                    self.last_reason.clone_from(&reason);
                    return Ok(ResizeProgress::Waits(reason));
                }
                Step::Wait(_) => tokio::time::sleep(RESIZE_POLL_INTERVAL).await,
            }
        }
    }

    async fn change(&self, voters: BTreeSet<u64>) -> Result<(), NodeApiError> {
        let done = self.local.raft.change_members(MemberChange::Voters(voters)).await;
        done.map_err(|error| {
            unavailable(&format!(
                "the change may still take effect, and running the command again resumes it: \
                 {error}"
            ))
        })
    }

    /// Removes learners that share an address with a voter. They are old identities of servers that
    /// lost their disks. Call this only when all voters are healthy, because otherwise the voter
    /// may be the stale one.
    async fn remove_replaced(&self) {
        let members = self.local.raft.members();
        let (voters, learners): (Vec<_>, Vec<_>) =
            members.iter().partition(|status| status.role == Role::Voter);
        let is_old = |status: &&&MemberStatus| {
            voters.iter().any(|voter| voter.member.address == status.member.address)
        };
        let old: BTreeSet<u64> = learners.iter().filter(is_old).map(|status| status.id).collect();
        if old.is_empty() {
            return;
        }
        if let Err(error) = self.local.raft.change_members(MemberChange::Remove(old)).await {
            // Harmless: the stale entry just stays in the list.
            tracing::info!(%error, "failed to remove the old identity of a server that lost its disk");
        }
    }

    /// Probes every member.
    async fn statuses(&self) -> Vec<ServerStatus> {
        let raft = &self.local.raft;
        let members = raft.members();
        let all: BTreeMap<u64, Member> =
            members.iter().map(|status| (status.id, status.member.clone())).collect_map();
        let probes = members.iter().map(|status| async {
            if status.is_leader {
                Ok(None)
            } else {
                probe_with_peers(&self.local, status.id, &status.member, &all).await.map(Some)
            }
        });
        let probes = futures::future::join_all(probes).await;
        // A server that the leader cannot reach either does not count against the others.
        let reachable = members.iter().zip(&probes).filter(|(_, report)| report.is_ok());
        let reachable: BTreeSet<u64> = reachable.map(|(status, _)| status.id).collect();
        let (progress, last) = (raft.progress(), raft.stats().last_log_index);
        let server = |(status, report): (&MemberStatus, ProbeResult)| {
            let fault = match report {
                Ok(report) => {
                    report.and_then(|(report, offset_ns)| fault(&report, offset_ns, &reachable))
                }
                Err(error) => Some(error.reason),
            };
            let progress = progress.get(&status.id).copied().unwrap_or_default();
            ServerStatus {
                id: status.id,
                name: status.member.name.clone(),
                is_voter: status.role == Role::Voter,
                is_leader: status.is_leader,
                behind: progress.index.map(|index| last.saturating_sub(index)),
                rows: progress.rows,
                fault,
            }
        };
        members.iter().zip(probes).map(server).collect()
    }
}

/// Returns the reason why a server should not vote, given its report and clock offset.
fn fault(report: &HealthReport, offset_ns: i64, reachable: &BTreeSet<u64>) -> Option<String> {
    let own = env!("CARGO_PKG_VERSION");
    if report.version != own {
        let text = "hint: upgrade all servers to the same version first";
        return Some(format!(
            "it runs version {} but the leader runs {own}; {text}",
            report.version
        ));
    }
    let unreached = || {
        let (_, reason) = report.unreached.iter().find(|(id, _)| reachable.contains(id))?;
        Some(format!("it cannot reach all peers: {reason}"))
    };
    problem(report, offset_ns).map(|problem| problem.to_string()).or_else(unreached)
}

fn unavailable(text: &str) -> NodeApiError {
    NodeApiError { kind: ErrorKind::Unavailable, text: text.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfit_voters_are_reported_with_a_reason() {
        const SECOND: i64 = 1_000_000_000;
        let healthy = HealthReport {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ..HealthReport::default()
        };
        let reachable = BTreeSet::from([1, 2]);
        let fault = |report: &HealthReport, offset_ns| {
            fault(report, offset_ns, &reachable).unwrap_or_default()
        };
        assert_eq!(fault(&healthy, SECOND), "");
        assert!(fault(&healthy, 3 * SECOND).starts_with("its clock is 3.0 s ahead of"));
        let old = HealthReport { version: "0.0.1".to_owned(), ..healthy.clone() };
        assert!(fault(&old, 0).starts_with("it runs version 0.0.1"));
        let cut_off = |id| HealthReport {
            unreached: [(id, "no route".to_owned())].into(),
            ..healthy.clone()
        };
        assert_eq!(fault(&cut_off(2), 0), "it cannot reach all peers: no route");
        assert_eq!(fault(&cut_off(3), 0), "", "server 3 is unreachable for the leader too");
    }
}
