//! Test harness: an in-process server with fake nodes that run no containers.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use stead_model::allocation::AllocDeploymentStatus;
use stead_model::node::DriverInfo;
use stead_model::policy::{MigrateStrategy, UpdateStrategy};
use stead_model::{
    Allocation, ClientStatus, DesiredStatus, Job, JobKey, JobType, Nanos, Node, NodeId, Task,
    TaskGroup,
};
use stead_raft::{RaftConfig, RaftHandle, open};
use stead_server::{AllocCursor, JobChanged, RegisterJob, Server, ServerConfig};
use stead_state::State;
use stead_sys::tasks::{CancellationToken, TaskSet};

/// Timeout of every wait.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// A server and its fake nodes, which run in the background until the harness is dropped.
pub(crate) struct Harness {
    pub(crate) server: Server,
    raft: RaftHandle,
    stop: CancellationToken,
    tasks: TaskSet,
    behaviour: Arc<Mutex<NodeBehaviour>>,
}

/// Behaviour of the fake nodes.
#[derive(Debug, Default, Clone)]
struct NodeBehaviour {
    /// Client status to report, by job ID. Other jobs are running and healthy.
    by_job: HashMap<String, ClientStatus>,
    /// Like `by_job`, for one version of a job. Takes precedence.
    by_version: HashMap<(String, u64), ClientStatus>,
    /// Nodes that send no updates.
    silent: Vec<NodeId>,
}

impl Drop for Harness {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

pub(crate) fn node(name: &str, cpu: i64, memory: i64) -> Node {
    let mut node = Node {
        id: NodeId::from(name),
        name: name.into(),
        datacenter: "dc1".into(),
        node_pool: "default".into(),
        ..Node::default()
    };
    node.node_resources.cpu.cpu_shares = cpu;
    node.node_resources.cpu.total_cpu_cores = 4;
    node.node_resources.memory.memory_mb = memory;
    node.node_resources.disk.disk_mb = 100_000;
    let driver = DriverInfo { detected: true, healthy: true, ..DriverInfo::default() };
    node.drivers.insert("mock_driver".into(), driver);
    node
}

pub(crate) fn job(id: &str, kind: JobType, count: i64, memory: i64) -> Job {
    let mut task = Task { name: "main".into(), driver: "mock_driver".into(), ..Task::default() };
    task.resources.cpu = 10;
    task.resources.memory_mb = memory;
    let group = TaskGroup {
        name: "app".into(),
        count,
        tasks: vec![task],
        migrate: Some(MigrateStrategy { max_parallel: 1, ..MigrateStrategy::default() }),
        ..TaskGroup::default()
    };
    Job {
        id: id.into(),
        name: id.into(),
        namespace: "default".into(),
        kind,
        priority: 50,
        datacenters: vec!["*".into()],
        node_pool: "default".into(),
        task_groups: vec![group].into(),
        ..Job::default()
    }
}

pub(crate) fn rolling(mut job: Job, parallel: i64, canary: i64) -> Job {
    job.task_groups[0].update = Some(UpdateStrategy {
        max_parallel: parallel,
        canary,
        progress_deadline: Nanos::from_secs(600),
        auto_revert: true,
        ..UpdateStrategy::default()
    });
    job
}

pub(crate) fn changed(mut job: Job, value: &str) -> Job {
    job.task_groups[0].tasks[0].env.insert("V".into(), value.into());
    job
}

impl Harness {
    pub(crate) async fn new() -> Self {
        // Disable ACLs, so that callers need no token.
        let config = ServerConfig { has_acl: false, ..ServerConfig::default() };
        Self::with(config, RaftConfig::in_memory()).await
    }

    pub(crate) async fn with(config: ServerConfig, log: RaftConfig) -> Self {
        let stop = CancellationToken::new();
        let raft = open(log).await.expect("the log opens");
        let server = Server::start(raft.clone(), config, &stop);
        assert!(server.wait_until_leading(TIMEOUT).await, "the server did not become leader");
        let tasks = TaskSet::new("crowd", &stop);
        Self { server, raft, stop, tasks, behaviour: Arc::default() }
    }

    /// Registers a fake node, which then reports on its allocations.
    pub(crate) async fn join(&self, node: Node) {
        let id = node.id.clone();
        self.server.register_node(node).await.expect("the node registers");
        let (server, behaviour) = (self.server.clone(), Arc::clone(&self.behaviour));
        let stop = self.tasks.stop_token();
        self.tasks.spawn("node", async move {
            let (mut index, mut seen) = (0, AllocCursor::default());
            loop {
                let desired = tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    response = server.node_allocs(&id, index, seen) => response,
                };
                (index, seen) = (desired.index, desired.seen);
                let behaviour = behaviour.lock().expect("the lock is not poisoned").clone();
                if behaviour.silent.contains(&id) {
                    continue;
                }
                let update: Vec<Allocation> = desired
                    .allocs
                    .iter()
                    .filter_map(|alloc| status_update(alloc, &behaviour))
                    .collect();
                if !update.is_empty() && server.update_allocs(update).await.is_err() {
                    return;
                }
            }
        });
    }

    pub(crate) fn set_job_status(&self, job: &str, status: ClientStatus) {
        self.behaviour.lock().expect("the lock is not poisoned").by_job.insert(job.into(), status);
    }

    pub(crate) fn set_version_status(&self, job: &str, version: u64, status: ClientStatus) {
        let mut behaviour = self.behaviour.lock().expect("the lock is not poisoned");
        behaviour.by_version.insert((job.into(), version), status);
    }

    pub(crate) fn silence(&self, node: &str) {
        self.behaviour.lock().expect("the lock is not poisoned").silent.push(NodeId::from(node));
    }

    pub(crate) async fn register(&self, job: Job) -> JobChanged {
        let wanted = RegisterJob { job, ..RegisterJob::default() };
        self.server.register_job(wanted).await.expect("the job registers")
    }

    /// Waits until the state satisfies a condition. On timeout, panics with a dump of the state.
    pub(crate) async fn until(
        &self,
        description: &str,
        condition: impl Fn(&State) -> bool,
    ) -> Arc<State> {
        let mut follow = self.server.watch().follow();
        let found = follow.wait_for(|state| condition(state));
        match tokio::time::timeout(TIMEOUT, found).await.ok() {
            Some(state) => Arc::clone(&state.expect("the server is running")),
            None => {
                panic!("timed out waiting until: {description}\n{}", describe(&self.server.state()))
            }
        }
    }

    pub(crate) async fn shutdown(self) {
        self.stop.cancel();
        assert!(self.server.shutdown(TIMEOUT).await, "the loops did not stop");
        self.raft.shutdown().await;
    }
}

fn status_update(alloc: &Allocation, behaviour: &NodeBehaviour) -> Option<Allocation> {
    if alloc.is_client_terminal() {
        return None;
    }
    let mut update = alloc.clone();
    if alloc.is_server_terminal() {
        update.client_status = ClientStatus::Complete;
        return Some(update);
    }
    let of_version = behaviour.by_version.get(&(alloc.job_id.clone(), alloc.version()));
    let wanted = of_version
        .or_else(|| behaviour.by_job.get(&alloc.job_id))
        .copied()
        .unwrap_or(ClientStatus::Running);
    let healthy = wanted == ClientStatus::Running;
    // Like real clients, also report health for groups that a drain could migrate.
    let is_service = alloc.job.as_ref().is_some_and(|job| job.kind == JobType::Service);
    let migrates = is_service && alloc.group().is_some_and(|group| group.migrate.is_some());
    let watched = !alloc.deployment_id.is_empty() || migrates;
    let known = alloc.deployment_status.as_ref().and_then(|status| status.healthy);
    if alloc.client_status == wanted && (!watched || known.is_some()) {
        return None;
    }
    update.client_status = wanted;
    if watched {
        let canary = alloc.deployment_status.as_ref().is_some_and(|status| status.canary);
        update.deployment_status = Some(AllocDeploymentStatus {
            healthy: Some(healthy),
            canary,
            ..AllocDeploymentStatus::default()
        });
    }
    Some(update)
}

pub(crate) fn key(id: &str) -> JobKey {
    JobKey::new("default", id)
}

pub(crate) fn running(state: &State, id: &str) -> usize {
    state
        .allocs_by_job(&key(id))
        .filter(|a| {
            a.client_status == ClientStatus::Running && a.desired_status == DesiredStatus::Run
        })
        .count()
}

pub(crate) fn describe(state: &State) -> String {
    use std::fmt::Write as _;
    let mut text = String::new();
    for alloc in state.allocs() {
        writeln!(
            text,
            "alloc {} {} v{} on {}: {:?}/{:?} {} {:?} next {}",
            alloc.id.short(),
            alloc.name,
            alloc.version(),
            alloc.node_id,
            alloc.desired_status,
            alloc.client_status,
            alloc.desired_description,
            alloc.deployment_status,
            alloc.next_allocation.short(),
        )
        .expect("writing to a String cannot fail");
    }
    for eval in state.evals() {
        writeln!(
            text,
            "eval {} {} {:?} {:?} {}",
            eval.id.short(),
            eval.job_id,
            eval.triggered_by,
            eval.status,
            eval.status_description
        )
        .expect("writing to a String cannot fail");
    }
    for deployment in state.deployments() {
        writeln!(
            text,
            "deployment {} {:?} {:?}",
            deployment.id.short(),
            deployment.status,
            deployment.task_groups
        )
        .expect("writing to a String cannot fail");
    }
    text
}
