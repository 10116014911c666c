//! Server metrics: the Raft log, evaluation queues, jobs and nodes.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use stead_model::gauge::{Gauge, Labels, float, launch};
use stead_model::{EvalStatus, Job, JobStatus, NodeId, NodeStatus};
use stead_server::{BrokerStats, RaftStats};
use stead_state::State;

fn unlabelled<const N: usize>(numbers: [(&'static str, f64); N]) -> Vec<Gauge> {
    numbers.map(|(name, value)| Gauge::new(name, &Labels::new(), value)).into()
}

pub(super) fn raft_gauges(stats: &RaftStats, last_contact: Duration) -> Vec<Gauge> {
    unlabelled([
        ("nomad.raft.apply", float(stats.entries)),
        ("nomad.raft.applied_index", float(stats.applied_index)),
        ("nomad.raft.last_index", float(stats.last_log_index)),
        ("nomad.raft.appliedIndex", float(stats.applied_index)),
        ("nomad.raft.lastIndex", float(stats.last_log_index)),
        ("nomad.raft.leader.lastContact", last_contact.as_secs_f64() * 1000.0),
    ])
}

pub(super) fn peers_gauge(members: usize) -> Gauge {
    Gauge::new("nomad.raft.peers", &Labels::new(), float(members as u64))
}

/// The shorter names are those of 0.1.0.
pub(super) fn autopilot_gauges(is_healthy: bool, tolerance: usize) -> Vec<Gauge> {
    let tolerance = u32::try_from(tolerance).unwrap_or(u32::MAX);
    unlabelled([
        ("nomad.nomad.autopilot.healthy", f64::from(u8::from(is_healthy))),
        ("nomad.nomad.autopilot.failure_tolerance", f64::from(tolerance)),
        ("nomad.autopilot.healthy", f64::from(u8::from(is_healthy))),
        ("nomad.autopilot.failure_tolerance", f64::from(tolerance)),
    ])
}

pub(super) fn broker_gauges(queues: &BrokerStats) -> Vec<Gauge> {
    let count = |count: usize| f64::from(u32::try_from(count).unwrap_or(u32::MAX));
    unlabelled([
        ("nomad.nomad.broker.total_ready", count(queues.ready)),
        ("nomad.nomad.broker.total_unacked", count(queues.unacked)),
        ("nomad.nomad.broker.total_pending", count(queues.pending)),
        ("nomad.nomad.broker.total_waiting", count(queues.waiting)),
        ("nomad.nomad.blocked_evals.total_blocked", count(queues.blocked)),
    ])
}

/// Adds the node's status and eligibility, which only servers know, as labels to its metrics.
pub(super) fn add_node_labels(gauges: &mut [Gauge], state: &State) {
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
pub(super) fn state_gauges(state: &State) -> Vec<Gauge> {
    let jobs =
        |status: JobStatus| float(state.jobs().filter(|job| job.status == status).count() as u64);
    let nodes = state.nodes().filter(|node| node.status == NodeStatus::Ready).count() as u64;
    let mut gauges = unlabelled([
        ("nomad.nomad.heartbeat.active", float(nodes)),
        ("nomad.nomad.job_status.pending", jobs(JobStatus::Pending)),
        ("nomad.nomad.job_status.running", jobs(JobStatus::Running)),
        ("nomad.nomad.job_status.dead", jobs(JobStatus::Dead)),
    ]);
    gauges.extend(state.jobs().flat_map(|job| job_gauges(state, job)));
    gauges.extend(blocked_gauges(state));
    gauges
}

/// Returns the CPU and memory that the blocked evaluations of each job lack.
fn blocked_gauges(state: &State) -> Vec<Gauge> {
    let (mut jobs, mut escaped) = (BTreeMap::<_, (i64, i64)>::new(), 0_u64);
    for eval in state.evals().filter(|eval| eval.status == EvalStatus::Blocked) {
        escaped += u64::from(eval.escaped_computed_class);
        let (cpu, memory) = jobs.entry((eval.namespace.clone(), eval.job_id.clone())).or_default();
        for lacking in eval.failed_tg_allocs.values().flat_map(|it| it.resources_exhausted.values())
        {
            *cpu = cpu.saturating_add(lacking.cpu);
            *memory = memory.saturating_add(lacking.memory_mb);
        }
    }
    let mut gauges = unlabelled([("nomad.nomad.blocked_evals.total_escaped", float(escaped))]);
    for ((namespace, job), (cpu, memory)) in jobs {
        let labels = Labels::from([("job", job), ("namespace", namespace)]);
        gauges.push(Gauge::new("nomad.nomad.blocked_evals.job.cpu", &labels, float(cpu)));
        gauges.push(Gauge::new("nomad.nomad.blocked_evals.job.memory", &labels, float(memory)));
    }
    gauges
}

fn job_gauges(state: &State, job: &Job) -> Vec<Gauge> {
    let Some(summary) = state.job_summary(&job.key()) else { return Vec::new() };
    let mut job_labels: Labels =
        BTreeMap::from([("job", job.id.clone()), ("namespace", job.namespace.clone())]);
    job_labels.extend(launch(&job.id, &job.parent_id));
    let group_gauges = |(group, count): (&String, &stead_model::job::GroupSummary)| {
        let mut labels = job_labels.clone();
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
    summary.summary.iter().flat_map(group_gauges).collect()
}
