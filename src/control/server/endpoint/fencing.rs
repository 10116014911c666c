//! The effects of automatic failover on a server.

use std::collections::BTreeSet;

use stead_model::fencing::LEASE;
use stead_model::standby::is_automatic;
use stead_model::{JobKey, NodeId};
use stead_raft::Role;
use stead_state::JobClass;

use crate::Server;

#[doc(hidden)]
impl Server {
    /// Names the jobs that a failover takes from a node with their data. A drain leaves them alone,
    /// and waits for them until its deadline.
    pub fn expect_handovers(&self, jobs: &BTreeSet<(NodeId, JobKey)>) {
        if self.loops().is_some_and(|it| it.flags.handovers.send_replace(jobs.clone()) != *jobs) {
            self.wake_drainer();
        }
    }

    /// Returns whether no other server can lead, so that no job can fail over from this host.
    pub fn is_only_voter(&self) -> bool {
        let voters = self.raft().members().into_iter().filter(|it| it.role == Role::Voter);
        voters.map(|it| it.id).eq([self.raft().id()]) && !self.raft().is_outcast()
    }

    /// Returns the jobs that stop without a leader.
    pub fn fenced_jobs(&self) -> Vec<JobKey> {
        let state = self.state();
        let jobs = state.jobs_of_class(JobClass::WithStandby);
        jobs.filter(|job| !job.stop && is_automatic(job)).map(|job| job.key()).collect()
    }

    /// Returns the name of this host if it has had no leader for a whole fencing lease.
    pub fn fenced_host(&self) -> Option<String> {
        let raft = Some(self.raft()).filter(|it| it.is_lost() && it.last_contact() > LEASE)?;
        raft.members().into_iter().find(|it| it.id == raft.id()).map(|it| it.member.name)
    }
}
