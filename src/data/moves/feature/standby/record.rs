//! The replicated record of a set: the data and the jobs that a move would take from one node.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_image::Digest;
use stead_model::standby::{self, Settings};
use stead_model::{JobKey, NodeId};
use stead_server::ServerError;
use stead_state::State;
use stead_state::records::Record;
use stead_sys::error::ErrorKind;
use stead_sys::sort::Order as _;

use super::age::Taken;
use crate::feature::journal::Journal;
use crate::feature::leader::users::needs_command;

/// Number of attempts of a check-and-set.
const MAX_ATTEMPTS: usize = 16;

/// `Server::node_data` reads `source`, `error` and the target of `copy` too.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts of a stored record")]
pub(crate) struct Set {
    pub id: String,
    /// The job from which the selection starts.
    pub owner: JobKey,
    /// The jobs that must stay on one node, including the owner.
    pub jobs: BTreeSet<JobKey>,
    pub source: NodeId,
    pub source_name: String,
    /// Increases when the source changes. A standby rejects the passes of an earlier epoch.
    pub epoch: u64,
    /// ID of the failover that has taken the set over. Only that operation changes it meanwhile.
    pub failover: Option<String>,
    /// The plan of the next pass, unless that is the plan of `copy`. Stored before the pass.
    pub next: Option<Journal>,
    /// The last complete copy.
    pub copy: Option<Replica>,
    /// The former sources, whose outdated data is not in the trash yet. They cannot be the standby.
    pub outdated: BTreeSet<NodeId>,
    /// The read-only data that failovers have copied from former sources, and left in place there.
    #[serde(default)]
    pub left_behind: BTreeSet<(NodeId, PathBuf)>,
    /// The node that becomes the standby as soon as it can.
    pub preferred: Option<NodeId>,
    /// The nodes that may have a complete or partial copy.
    pub holders: BTreeSet<NodeId>,
    /// The images that were transferred for the copy, and are removed once it has newer ones.
    #[serde(default)]
    pub images: BTreeSet<(NodeId, Digest)>,
    /// The reason why the last pass failed or was skipped.
    pub error: String,
    /// The reason why the jobs cannot start on the standby.
    pub blocker: String,
    /// Whether an operation on the data got stuck, and the jobs have not been started since.
    pub is_doubtful: bool,
    /// Whether the record remains only until its holders have moved their copies to the trash.
    pub is_retired: bool,
    /// Whether the standby has reported that it lacks `copy`, as after its host was rebuilt. The
    /// record stays, because the disk with the copy may return.
    #[serde(default)]
    pub is_missing: bool,
    /// Whether the leases of the source did not expire at the last pass. Outlasts the node's record.
    #[serde(default)]
    pub is_unlimited: bool,
}

/// A complete copy.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Replica {
    /// A move to the standby, with the images that wrote the data. Its `planned_index` is the
    /// revision that the standby stores with the copy.
    pub plan: Journal,
    pub taken: Taken,
    pub sent_bytes: u64,
    /// The names of the written items that were not empty.
    pub filled: BTreeSet<String>,
}

impl Record for Set {
    const PREFIX: &'static str = "standby/";
}

impl Set {
    pub(crate) fn new(id: String, owner: JobKey, source: NodeId, source_name: String) -> Self {
        Self {
            id,
            jobs: [owner.clone()].into(),
            owner,
            source,
            source_name,
            epoch: 1,
            failover: None,
            next: None,
            copy: None,
            outdated: BTreeSet::new(),
            left_behind: BTreeSet::new(),
            preferred: None,
            holders: BTreeSet::new(),
            images: BTreeSet::new(),
            error: String::new(),
            blocker: String::new(),
            is_doubtful: false,
            is_retired: false,
            is_missing: false,
            is_unlimited: false,
        }
    }

    pub(crate) fn all(state: &State) -> Vec<Self> {
        state.records::<Self>("").map(|row| row.value).collect()
    }

    pub(crate) fn find(state: &State, id: &str) -> Option<Self> {
        state.record::<Self>(id).map(|row| row.value)
    }

    /// Returns the sets of a job, one for each node on which it has data.
    pub(crate) fn of_job(state: &State, job: &JobKey) -> Vec<Self> {
        let own = Self::all(state).into_iter().filter(|set| set.jobs.contains(job));
        let mut own: Vec<_> = own.filter(|set| !super::duty::is_superseded(state, set)).collect();
        // While two sets merge, only one of them may have the job's data.
        own.order_by_key(|set| !set.copied_jobs().contains(job));
        own
    }

    /// Returns the jobs that a failover would start.
    pub(super) fn copied_jobs(&self) -> BTreeSet<JobKey> {
        self.copy.iter().flat_map(|copy| copy.plan.jobs()).collect()
    }

    /// Changes the stored record with a check-and-set, and returns the result. `change` may be
    /// called more than once.
    pub(crate) async fn update(
        store: &Store,
        id: &str,
        change: impl Fn(&mut Self) -> NodeApiResult<()> + Send + Sync,
    ) -> NodeApiResult<Self> {
        for _ in 0..MAX_ATTEMPTS {
            let Some(mut row) = store.0.state().record::<Self>(id) else {
                return Err(fail(ErrorKind::NotFound, format!("standby copy {id} was removed")));
            };
            change(&mut row.value)?;
            match store.0.put_record(id, &row.value, Some(row.modify_index)).await {
                Ok(_) => return Ok(row.value),
                Err(ServerError::Conflict(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(fail(ErrorKind::Unavailable, format!("standby copy {id} keeps changing")))
    }

    /// Returns the node that has the last complete copy.
    pub(crate) fn standby(&self) -> Option<&NodeId> {
        self.copy.as_ref().map(|copy| &copy.plan.target)
    }

    /// Returns whether `node` has the copy, or the data from before a failover.
    pub(super) fn has_copy_on(&self, node: &NodeId) -> bool {
        self.standby() == Some(node) || self.outdated.contains(node)
    }

    /// Returns the plan of the revision that the standby reports. That is `next` if a leader was
    /// lost between a pass and its record.
    pub(crate) fn plan_of(&self, revision: u64) -> Option<&Journal> {
        let mut plans = self.copy.iter().map(|copy| &copy.plan).chain(&self.next);
        plans.find(|plan| plan.planned_index == revision)
    }

    /// Returns the settings of the jobs that request the copy.
    pub(crate) fn settings(&self, state: &State) -> Vec<Settings> {
        self.jobs.iter().filter_map(|key| Settings::of(state.job(key)?)).collect()
    }

    /// Returns whether every job with data is fenced, so that a failover needs no command.
    pub(crate) fn is_automatic(&self, state: &State) -> bool {
        let mut jobs = self.jobs.iter().filter_map(|key| state.job(key));
        self.has_leases(state) && !jobs.any(|job| needs_command(state, job))
    }

    /// Returns whether one of the jobs stops when its node's agent does.
    pub(crate) fn has_leases(&self, state: &State) -> bool {
        let mut jobs = self.jobs.iter().filter_map(|key| state.job(key));
        jobs.any(|job| standby::is_automatic(job)) && !super::duty::is_superseded(state, self)
    }

    /// Makes `node` the source after a failover. Can be repeated.
    pub(crate) fn promote(&mut self, node: &NodeId, name: &str) {
        if self.source != *node {
            let old = std::mem::replace(&mut self.source, node.clone());
            name.clone_into(&mut self.source_name);
            self.outdated.insert(old.clone());
            let items = self.copy.iter().flat_map(|copy| &copy.plan.items);
            let read_only = items.filter(|item| !item.is_written);
            self.left_behind.extend(read_only.map(|item| (old.clone(), item.path.clone())));
            (self.next, self.copy, self.preferred) = (None, None, Some(old));
            self.epoch += 1;
            self.error.clear();
            self.blocker.clear();
            self.is_doubtful = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};
    use stead_view::{Move, MoveRequest};

    use super::*;
    use crate::feature::journal::Step;

    #[test]
    fn the_standby_and_a_former_source_have_a_copy() {
        let plan = json!({
            "view": Move::default(), "step": Step::Queued, "request": MoveRequest::default(),
            "source": "one", "target": "two", "items": [], "static_volumes": [], "instances": [],
            "outline": [], "substitutions": [], "planned_index": 1,
        });
        let plan: Journal = from_value(plan).unwrap();
        let (one, two) = (plan.source.clone(), plan.target.clone());
        let mut set =
            Set::new("id".into(), JobKey::new("default", "app"), one.clone(), "one".into());
        set.copy =
            Some(Replica { plan, taken: Taken::default(), sent_bytes: 0, filled: BTreeSet::new() });
        assert!(set.has_copy_on(&two) && !set.has_copy_on(&one));
        set.promote(&two, "two");
        assert!(set.has_copy_on(&one) && !set.has_copy_on(&two));
    }
}
