//! Measures placements per second. Run with `cargo bench --bench scheduler`.
//!
//! Runs only the pure scheduler, for several cluster sizes and job counts. A second table adds many
//! unrelated allocations, to show that they do not affect the cost. Times are the CPU time of one
//! thread, so other load on the host does not count.

#![expect(clippy::print_stdout, reason = "a benchmark prints")]

#[path = "common/table.rs"]
mod table;

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use stead_model::node::DriverInfo;
use stead_model::resources::AllocatedTaskResources;
use stead_model::usage::NodeUsage;
use stead_model::{
    AllocId, Allocation, Constraint, Evaluation, Job, JobKey, NetworkResource, Node, NodeId,
    NodeStatus, Port, Spread, Task, TaskGroup, Timestamp,
};
use stead_scheduler::{Config, Input, Lookup, NodeSet, schedule};
use table::{check_budget, head, row, show};

/// Target: placements per second without spread.
const MIN_PLACEMENTS_PER_SECOND: f64 = 50_000.0;

#[derive(Debug, Default)]
struct Cluster {
    nodes: HashMap<NodeId, Arc<Node>>,
    usage: HashMap<NodeId, Arc<NodeUsage>>,
}

impl Lookup for Cluster {
    fn node(&self, id: &NodeId) -> Option<Arc<Node>> {
        self.nodes.get(id).cloned()
    }

    fn usage(&self, id: &NodeId) -> Cow<'_, NodeUsage> {
        self.usage.get(id).map(|usage| Cow::Borrowed(&**usage)).unwrap_or_default()
    }

    fn alloc(&self, _: &AllocId) -> Option<Arc<Allocation>> {
        None
    }

    fn allocs_on(&self, _: &NodeId) -> Vec<Arc<Allocation>> {
        Vec::new()
    }

    fn job_version(&self, _: &JobKey, _: u64) -> Option<Arc<Job>> {
        None
    }

    fn will_roll(&self, _: &JobKey, _: Range<Timestamp>) -> bool {
        false
    }
}

fn cluster(nodes: usize) -> Cluster {
    let mut cluster = Cluster::default();
    for i in 0..nodes {
        let mut node = Node {
            id: NodeId::from(format!("{i:08x}-0000-4000-8000-000000000000")),
            name: format!("node-{i}"),
            datacenter: "dc1".into(),
            node_pool: "default".into(),
            status: NodeStatus::Ready,
            ..Node::default()
        };
        for attribute in 0..60 {
            node.attributes.insert(format!("attribute.{attribute}"), "value".into());
        }
        node.attributes.insert("kernel.name".into(), "linux".into());
        node.node_resources.cpu.cpu_shares = 1_000_000_000;
        node.node_resources.memory.memory_mb = 1_000_000_000;
        node.node_resources.disk.disk_mb = 1_000_000_000;
        let driver = DriverInfo { detected: true, healthy: true, ..DriverInfo::default() };
        node.drivers.insert("container".into(), driver);
        node.computed_class = stead_scheduler::feasible::computed_class(&node);
        cluster.nodes.insert(node.id.clone(), Arc::new(node));
    }
    cluster
}

#[expect(clippy::fn_params_excessive_bools, reason = "a table of variants")]
fn job(count: i64, ports: bool, spread: bool) -> Job {
    let mut task = Task { name: "main".into(), driver: "container".into(), ..Task::default() };
    task.resources.cpu = 100;
    task.resources.memory_mb = 128;
    let mut group =
        TaskGroup { name: "app".into(), count, tasks: vec![task], ..TaskGroup::default() };
    if ports {
        let port = Port { label: "http".into(), ..Port::default() };
        let network = NetworkResource { dynamic_ports: vec![port], ..NetworkResource::default() };
        group.networks.push(network);
    }
    if spread {
        group.spreads.push(Spread {
            attribute: "${node.datacenter}".into(),
            weight: 50,
            ..Spread::default()
        });
    }
    group.constraints.push(Constraint {
        left: "${attr.kernel.name}".into(),
        right: "linux".into(),
        operator: "=".into(),
    });
    Job {
        id: "bench".into(),
        namespace: "default".into(),
        priority: 50,
        datacenters: vec!["*".into()],
        node_pool: "default".into(),
        task_groups: vec![group].into(),
        ..Job::default()
    }
}

/// Returns the total CPU time of this thread, in seconds.
fn cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map(Duration::from);
    time.unwrap_or_default().as_secs_f64()
}

/// Schedules the job as new, repeatedly, for one second. Returns placements per second and
/// microseconds per evaluation.
fn measure(cluster: &mut Cluster, nodes: &Arc<NodeSet>, job: &Job) -> (f64, f64) {
    let (config, job) = (Config::default(), Arc::new(job.clone()));
    let eval =
        Evaluation { job_id: job.id.clone(), kind: "service".into(), ..Evaluation::default() };
    let (mut placed, mut evals) = (0usize, 0u32);
    let start = cpu_seconds();
    while cpu_seconds() - start < 1.0 {
        evals += 1;
        let input = Input {
            eval: &eval,
            job: Some(Arc::clone(&job)),
            allocs: Vec::new(),
            deployment: None,
            nodes: Arc::clone(nodes),
            config: &config,
            snapshot_index: 1,
            lookup: cluster,
        };
        let outcome = schedule(&input, u64::from(evals), Timestamp(1));
        for (node, allocs) in &outcome.plan.node_allocation {
            placed += allocs.len();
            let usage = Arc::make_mut(cluster.usage.entry(node.clone()).or_default());
            // Record only CPU usage, because ports would run out.
            usage.cpu += i64::try_from(allocs.len()).unwrap_or(0);
        }
        assert!(outcome.is_complete(), "{:?}", outcome.failed);
    }
    let seconds = cpu_seconds() - start;
    #[expect(clippy::cast_precision_loss, reason = "counts are small")]
    let rate = placed as f64 / seconds;
    (rate, seconds / f64::from(evals) * 1e6)
}

fn main() {
    table::load("before");
    head(&[
        "nodes",
        "count",
        "ports",
        "spread",
        "placements per second",
        "µs per evaluation",
        "budget",
    ]);
    for nodes in [1, 100, 1000, 5000] {
        for (count, ports, spread) in [
            (1, false, false),
            (10, false, false),
            (10, true, false),
            (1000, false, false),
            (10, false, true),
        ] {
            let mut cluster = cluster(nodes);
            let set = NodeSet::new(cluster.nodes.values(), "default", &["*".to_owned()]);
            let job = job(count, ports, spread);
            let (rate, each) = measure(&mut cluster, &Arc::new(set), &job);
            let budget =
                (!spread).then(|| check_budget('≥', MIN_PLACEMENTS_PER_SECOND, Some(rate)));
            row(&[
                nodes.to_string(),
                count.to_string(),
                ports.to_string(),
                spread.to_string(),
                show(Some(rate)),
                show(Some(each)),
                budget.unwrap_or_default(),
            ]);
        }
    }
    unrelated();
    table::load("after");
}

/// Measures the same evaluation with increasing numbers of unrelated allocations.
fn unrelated() {
    println!();
    head(&["unrelated allocations on 100 nodes", "µs per evaluation, count 10 with ports"]);
    for others in [0usize, 10_000, 100_000] {
        let mut cluster = cluster(100);
        let ids: Vec<NodeId> = cluster.nodes.keys().cloned().collect();
        for i in 0..others {
            let id = AllocId::from(format!("{i:036}"));
            let mut alloc = Allocation { id, ..Allocation::default() };
            alloc
                .allocated_resources
                .tasks
                .insert("main".into(), AllocatedTaskResources::default());
            let usage = cluster.usage.entry(ids[i % ids.len()].clone()).or_default();
            Arc::make_mut(usage).add(&alloc);
        }
        let set = Arc::new(NodeSet::new(cluster.nodes.values(), "default", &["*".to_owned()]));
        let (_, each) = measure(&mut cluster, &set, &job(10, true, false));
        row(&[others.to_string(), show(Some(each))]);
    }
}
