//! Server metrics: the Raft log, evaluation queues, jobs and nodes.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use stead_model::gauge::{Gauge, Labels, float, launch};
use stead_model::{Job, JobStatus, NodeId, NodeStatus};
use stead_server::{Queues, RaftStats};
use stead_state::State;

fn plain<const N: usize>(numbers: [(&'static str, f64); N]) -> Vec<Gauge> {
    numbers.map(|(name, value)| Gauge::new(name, &Labels::new(), value)).into()
}

pub(super) fn of_log(stats: &RaftStats, silence: Duration) -> Vec<Gauge> {
    plain([
        ("nomad.raft.apply", float(stats.entries)),
        ("nomad.raft.applied_index", float(stats.applied_index)),
        ("nomad.raft.last_index", float(stats.last_log_index)),
        ("nomad.raft.leader.lastContact", silence.as_secs_f64() * 1000.0),
    ])
}

pub(super) fn of_quorum(is_healthy: bool, tolerance: usize) -> Vec<Gauge> {
    let tolerance = u32::try_from(tolerance).unwrap_or(u32::MAX);
    plain([
        ("nomad.autopilot.healthy", f64::from(u8::from(is_healthy))),
        ("nomad.autopilot.failure_tolerance", f64::from(tolerance)),
    ])
}

pub(super) fn of_queues(queues: &Queues) -> Vec<Gauge> {
    let count = |count: usize| f64::from(u32::try_from(count).unwrap_or(u32::MAX));
    plain([
        ("nomad.nomad.broker.total_ready", count(queues.ready)),
        ("nomad.nomad.broker.total_unacked", count(queues.unacked)),
        ("nomad.nomad.broker.total_pending", count(queues.pending)),
        ("nomad.nomad.broker.total_waiting", count(queues.waiting)),
        ("nomad.nomad.blocked_evals.total_blocked", count(queues.blocked)),
    ])
}

/// Adds the node's status and eligibility, which only servers know, as labels to its metrics.
pub(super) fn with_standing(gauges: &mut [Gauge], state: &State) {
    for gauge in gauges {
        let id = gauge.labels.get("node_id").map(|id| NodeId::from(id.as_str()));
        let Some(node) = id.and_then(|id| state.node(&id)) else { continue };
        let word = |value: Value| value.as_str().unwrap_or_default().to_owned();
        let eligibility = json!(node.scheduling_eligibility);
        gauge.labels.insert("node_status", word(json!(node.status)));
        gauge.labels.insert("node_scheduling_eligibility", word(eligibility));
    }
}

/// Returns gauges for jobs, their allocations and nodes.
pub(super) fn of_state(state: &State) -> Vec<Gauge> {
    let jobs =
        |wanted: JobStatus| float(state.jobs().filter(|job| job.status == wanted).count() as u64);
    let nodes = state.nodes().filter(|node| node.status == NodeStatus::Ready).count() as u64;
    let mut gauges = plain([
        ("nomad.nomad.heartbeat.active", float(nodes)),
        ("nomad.nomad.job_status.pending", jobs(JobStatus::Pending)),
        ("nomad.nomad.job_status.running", jobs(JobStatus::Running)),
        ("nomad.nomad.job_status.dead", jobs(JobStatus::Dead)),
    ]);
    gauges.extend(state.jobs().flat_map(|job| of_job(state, job)));
    gauges
}

fn of_job(state: &State, job: &Job) -> Vec<Gauge> {
    let Some(summary) = state.job_summary(&job.key()) else { return Vec::new() };
    let mut own: Labels =
        BTreeMap::from([("job", job.id.clone()), ("namespace", job.namespace.clone())]);
    own.extend(launch(&job.id, &job.parent_id));
    let of_group = |(group, count): (&String, &stead_model::job::GroupSummary)| {
        let mut labels = own.clone();
        labels.insert("task_group", group.clone());
        [
            ("nomad.nomad.job_summary.queued", count.queued),
            ("nomad.nomad.job_summary.starting", count.starting),
            ("nomad.nomad.job_summary.running", count.running),
            ("nomad.nomad.job_summary.complete", count.complete),
            ("nomad.nomad.job_summary.failed", count.failed),
            ("nomad.nomad.job_summary.lost", count.lost),
            ("nomad.nomad.job_summary.unknown", count.unknown),
        ]
        .map(|(name, value)| Gauge::new(name, &labels, float(value)))
    };
    summary.summary.iter().flat_map(of_group).collect()
}
