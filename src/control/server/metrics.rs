//! The server's samples and counters, under Nomad's names.

use stead_model::Evaluation;
use stead_state::{Operation, Reply};
use stead_sys::metrics::{self, Kind, Timer};

/// Returns a timer for the proposal of `operation`, if Nomad measures its counterpart.
pub(crate) fn proposal_timer(operation: &Operation) -> Option<Timer> {
    let name = match operation {
        Operation::ApplyPlan { .. } | Operation::RegisterJob { first_plan: Some(_), .. } => {
            "nomad.nomad.plan.apply"
        }
        Operation::UpsertEvals(_) => "nomad.nomad.eval.update",
        Operation::UpdateAllocsFromClient { .. } => "nomad.nomad.client.update_alloc",
        Operation::RegisterNode(_) => "nomad.nomad.client.register",
        _ => return None,
    };
    Some(Timer::start(name))
}

/// Counts the nodes on which a plan was rejected.
pub(crate) fn count_rejections(reply: &Reply) {
    let Reply::Plan(result) = reply else { return };
    let count = f64::from(u32::try_from(result.rejected_nodes.len()).unwrap_or(u32::MAX));
    metrics::record(Kind::Counter, "nomad.nomad.plan.node_rejected", &[], count);
}

/// Returns the name of the sample of the scheduler that processes `eval`.
pub(crate) fn scheduler_sample(eval: &Evaluation) -> &'static str {
    match eval.kind.as_str() {
        "batch" => "nomad.nomad.worker.invoke_scheduler.batch",
        "system" => "nomad.nomad.worker.invoke_scheduler.system",
        "sysbatch" => "nomad.nomad.worker.invoke_scheduler.sysbatch",
        _ => "nomad.nomad.worker.invoke_scheduler.service",
    }
}
