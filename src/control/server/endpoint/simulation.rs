//! Schedules jobs on a private copy of the state.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_model::{AllocMetric, Allocation, EvalTrigger, JobKey, NodeId};
use stead_state::{Command, Operation, Reply, State, apply};

use super::new_eval;
use crate::scheduler_view::{NodeSets, SchedulerView};
use crate::{Server, ServerError, now, scheduler_config, set_aside};

/// The placements that the scheduler would make for one job.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Simulated {
    /// The node of each allocation, by name.
    pub placed: BTreeMap<String, NodeId>,
    /// The groups that could not be placed completely.
    pub failed: BTreeMap<String, AllocMetric>,
    /// The placed allocations, each with its job.
    #[doc(hidden)]
    pub allocs: Vec<Allocation>,
}

impl Server {
    /// Applies `changes` and then schedules `jobs` one after another, without changing the state.
    pub fn simulate(
        &self,
        changes: Vec<Operation>,
        jobs: &[JobKey],
    ) -> Result<Vec<Simulated>, ServerError> {
        let mut state = State::clone(&self.state());
        for intent in changes {
            apply_to(&mut state, intent)?;
        }
        // The server's cache must not receive nodes that do not exist.
        let (config, nodes) = (scheduler_config(&state), NodeSets::default());
        let mut results = Vec::new();
        for key in jobs {
            let job = state.job(key).cloned().ok_or_else(ServerError::job_not_found)?;
            let eval = new_eval(&job, EvalTrigger::JobRegister, now());
            let view = SchedulerView::without_holds(Arc::new(state.clone()), self);
            let input = view.input(&eval, Some(Arc::clone(&job)), &config, &nodes);
            let outcome = set_aside::schedule(&input, now()).map_err(ServerError::Invalid)?;
            let allocs = outcome.plan.node_allocation.values().flatten();
            let placed =
                allocs.clone().map(|alloc| (alloc.name.clone(), alloc.node_id.clone())).collect();
            let allocs = allocs
                .map(|it| Allocation { job: Some(Arc::clone(&job)), ..Allocation::clone(it) });
            results.push(Simulated { placed, allocs: allocs.collect(), failed: outcome.failed });
            let plan = Box::new(outcome.plan);
            let intent =
                Operation::ApplyPlan { plan, preemption_evals: Vec::new(), on_full: Vec::new() };
            // A rejected plan only leaves more capacity to the next job.
            drop(apply_to(&mut state, intent));
        }
        Ok(results)
    }
}

fn apply_to(state: &mut State, intent: Operation) -> Result<(), ServerError> {
    let index = state.index() + 1;
    match apply(state, &Command { time: now(), intent }, index).reply {
        Reply::Refused(error) => Err(error.into()),
        Reply::Done | Reply::Job { .. } | Reply::Plan(_) | Reply::Variable(_) => Ok(()),
    }
}
