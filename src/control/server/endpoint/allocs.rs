//! Allocation endpoints: the nodes' blocking query, their status updates, and `alloc stop`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_model::Nanos;
use stead_model::allocation::DesiredTransition;
use stead_model::handover::HandoverPhase;
use stead_model::{
    AllocId, Allocation, ClientStatus, EvalTrigger, Evaluation, Index, JobKey, JobType, NodeId,
};
use stead_state::watch::Topic;
use stead_state::{Operation, State, Table};

use super::jobs::JobChanged;
use super::new_eval;
use crate::{Server, ServerError, now};

/// Maximum blocking time of [`Server::node_allocs`].
const MAX_BLOCKING_TIME: Duration = Duration::from_mins(5);

/// Summary of the last response sent to a node: the number of allocations and their highest
/// server-side modify index. A deletion changes only the count.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllocCursor {
    count: usize,
    newest: Index,
    /// Raft term of the response. After a leader change the cluster may have lost state.
    #[serde(default)]
    term: u64,
}

/// The allocations assigned to a node.
#[derive(Debug, Clone, Default)]
pub struct NodeAllocs {
    /// Index of the state that was read.
    pub index: Index,
    /// The cluster ID. Empty until the cluster has had a job, or a snapshot is restored.
    pub cluster: String,
    /// Every allocation of the node, each with its job.
    pub allocs: Vec<Arc<Allocation>>,
    /// Cursor for the next query.
    pub seen: AllocCursor,
    /// Raft term in which the state was read.
    pub term: u64,
}

impl Server {
    /// Stops an allocation, which the scheduler then replaces.
    pub async fn stop_alloc(
        &self,
        id: &AllocId,
        no_shutdown_delay: bool,
    ) -> Result<JobChanged, ServerError> {
        let no_shutdown_delay = no_shutdown_delay.then_some(true);
        let transition = DesiredTransition { no_shutdown_delay, ..DesiredTransition::default() };
        self.stop_alloc_with(id, transition).await
    }

    /// Like [`Server::stop_alloc`], and also requests the flags of `transition`.
    pub async fn stop_alloc_with(
        &self,
        id: &AllocId,
        transition: DesiredTransition,
    ) -> Result<JobChanged, ServerError> {
        let state = self.state();
        let alloc = state
            .alloc(id)
            .cloned()
            .ok_or_else(|| ServerError::NotFound("allocation not found".to_owned()))?;
        let _ticket = self.check_job_lease(&alloc.job_key())?;
        let eval =
            state.job(&alloc.job_key()).map(|job| new_eval(job, EvalTrigger::AllocStop, now()));
        let eval_id = eval.as_ref().map(|eval| eval.id.clone()).unwrap_or_default();
        let transition = DesiredTransition { migrate: Some(true), ..transition };
        let intent = Operation::UpdateDesiredTransitions {
            transitions: BTreeMap::from([(id.clone(), transition)]),
            evals: eval.into_iter().collect(),
        };
        let index = self.propose(intent).await?.index;
        Ok(JobChanged { index, eval_id, eval_create_index: index, ..JobChanged::default() })
    }

    /// Returns the node's allocations once they differ from `seen`, or after five minutes. Pass the
    /// returned index and cursor to the next call.
    ///
    /// The node must report a terminal status for every stopped allocation, including those it
    /// never started. Their resources stay reserved until then.
    pub async fn node_allocs(
        &self,
        node: &NodeId,
        mut after: Index,
        seen: AllocCursor,
    ) -> NodeAllocs {
        loop {
            let term = self.raft().stats().term;
            let allocs = self.node_allocs_in(term, node, after, seen).await;
            if self.raft().stats().term == term {
                return allocs;
            }
            // The leader changed during the query, so read again without blocking.
            after = 0;
        }
    }

    async fn node_allocs_in(
        &self,
        term: u64,
        node: &NodeId,
        after: Index,
        seen: AllocCursor,
    ) -> NodeAllocs {
        let was_used = is_used(&self.state());
        let newest = |state: &State| {
            let indexes = state.allocs_by_node(node).map(|alloc| alloc.alloc_modify_index);
            let (count, newest) =
                indexes.fold((0, 0), |(count, max), index| (count + 1, index.max(max)));
            let now = AllocCursor { count, newest, term };
            let is_changed = now != seen || is_used(state) != was_used;
            // Index 0 means unchanged: it never satisfies a blocking query.
            (if after == 0 || is_changed { state.index().max(1) } else { 0 }, now)
        };
        let mut topics = vec![Topic::AllocsOfNode(node.clone())];
        topics.extend((!was_used).then_some(Topic::Table(Table::Jobs)));
        let (state, _, seen) = self.watch().block(&topics, after, MAX_BLOCKING_TIME, newest).await;
        NodeAllocs {
            index: state.index().max(1),
            cluster: state.cluster_id().filter(|_| is_used(&state)).unwrap_or_default().to_owned(),
            allocs: state.allocs_by_node(node).cloned().collect(),
            seen,
            term,
        }
    }

    /// Applies a node's status updates, and creates evaluations for jobs with failed or reconnected
    /// allocations.
    pub async fn update_allocs(&self, allocs: Vec<Allocation>) -> Result<Index, ServerError> {
        let state = self.state();
        let evals = evals_for(&state, &allocs);
        let intent = Operation::UpdateAllocsFromClient { allocs, evals };
        self.propose(intent).await.map(|proposed| proposed.index)
    }
}

/// Whether the cluster has had a job or a restore. Until then, nodes keep their former cluster's state.
fn is_used(state: &State) -> bool {
    state.table_index(Table::Jobs) > 0 || state.jobs().next().is_some()
}

/// Creates one evaluation for each job that the updates affect.
fn evals_for(state: &State, reported: &[Allocation]) -> Vec<Evaluation> {
    let mut jobs: BTreeMap<JobKey, (EvalTrigger, &Allocation)> = BTreeMap::new();
    for reported in reported {
        let Some(current) = state.alloc(&reported.id) else { continue };
        if let Some(trigger) = eval_trigger(current, reported) {
            jobs.insert(current.job_key(), (trigger, current));
        }
    }
    let eval = |(key, (trigger, alloc)): (&JobKey, &(EvalTrigger, &Allocation))| {
        let job = state.job(key).filter(|job| !job.is_stopped())?;
        let mut eval = new_eval(job, *trigger, now());
        if (job.kind, *trigger) == (JobType::System, EvalTrigger::AllocFailure) {
            eval.wait_until = now().plus(system_retry_delay(state, alloc));
        }
        Some(eval)
    };
    jobs.iter().filter_map(eval).collect()
}

/// Returns the delay before a failed allocation of a system job is replaced. Such a job has no
/// reschedule policy. The delay doubles with each predecessor that has failed within the last hours.
fn system_retry_delay(state: &State, alloc: &Allocation) -> Nanos {
    const FIRST_DELAY_SECS: i64 = 30;
    const MAX_DOUBLINGS: usize = 5;
    const WINDOW: Nanos = Nanos::from_secs(3 * 3600);
    let first = state.alloc(&alloc.previous_allocation);
    let earlier = std::iter::successors(first, |it| state.alloc(&it.previous_allocation));
    let failures = earlier.take(MAX_DOUBLINGS).take_while(|it| {
        it.client_status == ClientStatus::Failed && now().since(it.create_time) < WINDOW
    });
    Nanos::from_secs(FIRST_DELAY_SECS << failures.count())
}

fn eval_trigger(current: &Allocation, reported: &Allocation) -> Option<EvalTrigger> {
    if current.client_status == ClientStatus::Unknown
        && reported.client_status != ClientStatus::Unknown
    {
        return Some(EvalTrigger::Reconnect);
    }
    if matches!(
        current.handover_phase().zip(reported.handover_phase()),
        Some(
            (HandoverPhase::Pulling, HandoverPhase::Pulled)
                | (HandoverPhase::Switching, HandoverPhase::Draining | HandoverPhase::Switched)
        )
    ) {
        return Some(EvalTrigger::DeploymentWatcher);
    }
    let ended = reported.client_status.is_terminal() && !current.is_terminal();
    let failed = ended && reported.client_status == ClientStatus::Failed;
    let kind = current.job.as_ref().map_or(JobType::Service, |job| job.kind);
    match kind {
        JobType::Service | JobType::Batch | JobType::System if failed => {
            Some(EvalTrigger::AllocFailure)
        }
        // The allocation was stopped after the point to which a snapshot restore rewound the state.
        JobType::Service if ended => Some(EvalTrigger::AllocStop),
        JobType::Batch if ended && reported.client_status == ClientStatus::Lost => {
            Some(EvalTrigger::AllocStop)
        }
        JobType::Service | JobType::Batch | JobType::System | JobType::Sysbatch => None,
    }
}
