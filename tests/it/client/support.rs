//! In-memory servers, and a client that connects to them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use serde_json::json;
use stead_client::alloc::dir::AllocDir;
use stead_client::upstream::{TaskIdentity, WatchQuery, WatchResult};
use stead_client::{
    ClientConfig, ClientDeps, ClientEndpoint, ClientHandle, DesiredAllocs, InitializedClient,
    Lease, Upstream, UpstreamError,
};
use stead_driver::{Drivers, Settings, StoredHandle};
use stead_model::{
    AllocId, Allocation, ClientStatus, DesiredStatus, Index, Job, JobType, Nanos, Node, NodeId,
    Task, TaskGroup,
};
use stead_sys::tasks::CancellationToken;
use stead_testkit::lab::WAIT_TIMEOUT;
use tokio::sync::watch;

use crate::STEAD;

/// Path of a variable whose query panics, which crashes the runner that sends it.
pub(super) const PANICS: &str = "query/panics";

/// State of the servers.
#[derive(Debug, Clone, Default)]
pub(super) struct ServerState {
    pub(super) index: Index,
    pub(super) allocs: BTreeMap<AllocId, Arc<Allocation>>,
    pub(super) node: Option<Arc<Node>>,
    pub(super) registrations: usize,
    pub(super) updates: usize,
    /// Query results, each with the index of its last change.
    results: Vec<(WatchQuery, Index, WatchResult)>,
}

/// In-memory implementation of `Upstream`.
#[derive(Debug, Clone)]
pub(super) struct Servers {
    state: watch::Sender<ServerState>,
    /// Every client status each allocation had, in order.
    history: Arc<Mutex<Vec<(AllocId, ClientStatus)>>>,
}

impl Servers {
    pub(super) fn new() -> Self {
        Self {
            state: watch::channel(ServerState { index: 1, ..ServerState::default() }).0,
            history: Arc::default(),
        }
    }

    /// Sets the result of a query, for all tasks.
    pub(super) fn set_result(&self, query: &WatchQuery, reported: WatchResult) {
        let query = without_identity(query.clone());
        self.state.send_modify(|state| {
            state.index += 1;
            state.results.retain(|(known, ..)| *known != query);
            state.results.push((query.clone(), state.index, reported));
        });
    }

    pub(super) fn place(&self, alloc: Allocation) {
        self.state.send_modify(|state| {
            state.index += 1;
            let index = state.index;
            let alloc = Allocation {
                create_index: index,
                alloc_modify_index: index,
                modify_index: index,
                ..alloc
            };
            state.allocs.insert(alloc.id.clone(), Arc::new(alloc));
        });
    }

    pub(super) fn change(&self, id: &str, change: impl FnOnce(&mut Allocation)) {
        self.state.send_modify(|state| {
            state.index += 1;
            let mut alloc = Allocation::clone(&state.allocs[&AllocId::from(id)]);
            change(&mut alloc);
            alloc.alloc_modify_index = state.index;
            state.allocs.insert(alloc.id.clone(), Arc::new(alloc));
        });
    }

    pub(super) fn stop(&self, id: &str) {
        self.change(id, |alloc| alloc.desired_status = DesiredStatus::Stop);
    }

    pub(super) fn forget(&self, id: &str) {
        self.state.send_modify(|state| {
            state.index += 1;
            state.allocs.remove(&AllocId::from(id));
        });
    }

    pub(super) fn alloc(&self, id: &str) -> Arc<Allocation> {
        Arc::clone(&self.state.borrow().allocs[&AllocId::from(id)])
    }

    pub(super) fn state(&self) -> ServerState {
        self.state.borrow().clone()
    }

    /// Returns the statuses that an allocation went through.
    pub(super) fn statuses(&self, id: &str) -> Vec<ClientStatus> {
        let history = self.history.lock().unwrap();
        history.iter().filter(|(of, _)| of.as_str() == id).map(|(_, status)| *status).collect()
    }

    /// Waits until the allocation satisfies `condition`.
    pub(super) async fn until(
        &self,
        id: &str,
        description: &str,
        condition: impl Fn(&Allocation) -> bool,
    ) -> Arc<Allocation> {
        let id = AllocId::from(id);
        let mut state = self.state.subscribe();
        let waited =
            state.wait_for(|state| state.allocs.get(&id).is_some_and(|alloc| condition(alloc)));
        match tokio::time::timeout(WAIT_TIMEOUT, waited).await {
            Ok(state) => Arc::clone(&state.unwrap().allocs[&id]),
            Err(tokio::time::error::Elapsed { .. }) => {
                panic!("{id} is not {description}: {:#?}", self.alloc(id.as_str()).task_states)
            }
        }
    }

    pub(super) async fn until_status(&self, id: &str, status: ClientStatus) -> Arc<Allocation> {
        self.until(id, &format!("{status:?}"), |alloc| alloc.client_status == status).await
    }
}

/// Removes the task identity from a query.
fn without_identity(mut query: WatchQuery) -> WatchQuery {
    match &mut query {
        WatchQuery::Service(_) | WatchQuery::Services { .. } => {}
        WatchQuery::Variable { by, .. }
        | WatchQuery::Variables { by, .. }
        | WatchQuery::Identity { by, .. } => *by = TaskIdentity::default(),
    }
    query
}

impl Upstream for Servers {
    fn register(&self, node: Arc<Node>) -> BoxFuture<'_, Result<Lease, UpstreamError>> {
        self.state.send_modify(|state| {
            state.node = Some(node);
            state.registrations += 1;
        });
        Box::pin(async {
            Ok(Lease { ttl: Duration::from_secs(10), has_neighbours: false, term: 0, since: 0 })
        })
    }

    fn heartbeat(&self, _node: &NodeId) -> BoxFuture<'_, Result<Lease, UpstreamError>> {
        Box::pin(async {
            Ok(Lease { ttl: Duration::from_secs(10), has_neighbours: false, term: 0, since: 0 })
        })
    }

    fn desired(
        &self,
        _node: &NodeId,
        after: Index,
    ) -> BoxFuture<'_, Result<DesiredAllocs, UpstreamError>> {
        let mut state = self.state.subscribe();
        Box::pin(async move {
            let state = state.wait_for(|state| state.index > after).await.unwrap();
            let allocs = state.allocs.values().cloned().collect();
            Ok(DesiredAllocs { index: state.index, allocs, ..DesiredAllocs::default() })
        })
    }

    fn learn(
        &self,
        _node: &NodeId,
        query: WatchQuery,
        after: Index,
    ) -> BoxFuture<'_, Result<(Index, WatchResult), UpstreamError>> {
        assert!(!format!("{query:?}").contains(PANICS), "{PANICS}");
        let (mut state, query) = (self.state.subscribe(), without_identity(query));
        let find = move |state: &ServerState| {
            let found = state.results.iter().find(|(known, ..)| *known == query);
            let found = found.map(|(_, index, reported)| (*index, reported.clone()));
            let nothing = match &query {
                WatchQuery::Service(_) => WatchResult::Service(Vec::new()),
                WatchQuery::Services { .. } => WatchResult::Services(BTreeMap::new()),
                WatchQuery::Variable { .. } => WatchResult::Variable(None),
                WatchQuery::Variables { .. } => WatchResult::Variables(Vec::new()),
                WatchQuery::Identity { .. } => WatchResult::Identity(String::new()),
            };
            found.or_else(|| (after == 0).then_some((1, nothing)))
        };
        Box::pin(async move {
            let is_newer =
                |state: &ServerState| find(state).is_some_and(|(index, _)| index > after);
            let state = state.wait_for(is_newer).await.unwrap();
            Ok(find(&state).unwrap())
        })
    }

    fn update(
        &self,
        _node: &NodeId,
        allocs: Vec<Allocation>,
    ) -> BoxFuture<'_, Result<(), UpstreamError>> {
        self.state.send_modify(|state| {
            state.updates += 1;
            for reported in allocs {
                self.history.lock().unwrap().push((reported.id.clone(), reported.client_status));
                let Some(alloc) = state.allocs.get(&reported.id) else { continue };
                let alloc = Allocation {
                    client_status: reported.client_status,
                    client_description: reported.client_description,
                    task_states: reported.task_states,
                    deployment_status: reported.deployment_status,
                    network_status: reported.network_status,
                    services: reported.services,
                    ..Allocation::clone(alloc)
                };
                state.allocs.insert(reported.id, Arc::new(alloc));
            }
        });
        Box::pin(async { Ok(()) })
    }
}

/// Directory of a node. Dropping it stops the node's tasks and removes everything, even if the test
/// fails.
pub(super) struct NodeDir {
    dir: tempfile::TempDir,
    cgroup_parent: String,
}

impl NodeDir {
    pub(super) fn new() -> Self {
        let dir = tempfile::Builder::new().prefix("stead-client-").tempdir().unwrap();
        let name = dir.path().file_name().unwrap().to_string_lossy().into_owned();
        Self { dir, cgroup_parent: format!("/{name}.slice") }
    }

    pub(super) fn path(&self) -> &Path {
        self.dir.path()
    }

    pub(super) fn config(&self) -> ClientConfig {
        ClientConfig {
            cgroup_parent: self.cgroup_parent.clone(),
            // Tests read the files of terminal allocations, however full the host's disk is.
            gc_disk_usage: 100,
            ..ClientConfig::new(self.path().join("client"), self.path().join("alloc"))
        }
    }

    /// Returns every task that still has a state directory.
    fn tasks(&self) -> Vec<(String, String, PathBuf)> {
        let below = |dir: &Path| -> Vec<PathBuf> {
            std::fs::read_dir(dir).into_iter().flatten().flatten().map(|e| e.path()).collect()
        };
        let name = |path: &Path| path.file_name().unwrap().to_string_lossy().into_owned();
        let allocs = below(&self.path().join("client/tasks"));
        let tasks = allocs.iter().flat_map(|dir| below(dir));
        tasks.map(|task| (name(task.parent().unwrap()), name(&task), task)).collect()
    }
}

impl Drop for NodeDir {
    fn drop(&mut self) {
        let (tasks, cgroup_parent) = (self.tasks(), self.cgroup_parent.clone());
        let destroy = move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let driver = drivers().get("raw_exec").unwrap();
                for (alloc_id, task, state) in tasks {
                    let driver_name = "raw_exec".to_owned();
                    let cgroup_parent = cgroup_parent.clone();
                    let stored =
                        StoredHandle { driver: driver_name, alloc_id, task, state, cgroup_parent };
                    drop(driver.recover(stored).await.destroy().await);
                }
            });
        };
        drop(std::thread::spawn(destroy).join());
        for dir in ["alloc", "client/private"].map(|dir| self.path().join(dir)) {
            for entry in std::fs::read_dir(&dir).into_iter().flatten().flatten() {
                let id = entry.file_name().to_string_lossy().into_owned();
                drop(AllocDir::new(&dir, &id.as_str().into()).remove());
            }
        }
        Drivers::remove_cgroup_parent(&self.cgroup_parent);
    }
}

fn drivers() -> Drivers {
    Drivers::new(Settings {
        program: STEAD.into(),
        raw_exec: true,
        mock: true,
        ..Settings::default()
    })
}

/// A running client.
pub(super) struct NodeUnderTest {
    pub(super) client: ClientEndpoint,
    running: ClientHandle,
    stop: CancellationToken,
}

impl NodeUnderTest {
    pub(super) async fn start(place: &NodeDir, servers: &Servers) -> Self {
        Self::start_with(place.config(), servers).await
    }

    pub(super) async fn start_with(config: ClientConfig, servers: &Servers) -> Self {
        let parts = ClientDeps { drivers: drivers(), images: None };
        let stop = CancellationToken::new();
        let prepared = InitializedClient::new(config, parts).unwrap();
        let (client, running) =
            ClientEndpoint::start(prepared, Arc::new(servers.clone()), &stop).await.unwrap();
        Self { client, running, stop }
    }

    pub(super) async fn destroy(self) {
        self.running.destroy().await;
    }

    pub(super) async fn shutdown(self) {
        self.stop.cancel();
        self.running.shutdown().await;
    }
}

/// Returns a task for the mock driver.
#[expect(clippy::needless_pass_by_value, reason = "callers pass `json!` literals")]
pub(super) fn mock(name: &str, config: serde_json::Value) -> Task {
    Task {
        name: name.to_owned(),
        driver: "mock_driver".to_owned(),
        config: config.as_object().cloned(),
        kill_timeout: Nanos::from_secs(5),
        ..Task::default()
    }
}

/// Returns a `raw_exec` task that runs a shell script.
pub(super) fn script(name: &str, script: &str) -> Task {
    let config = json!({ "command": "/bin/sh", "args": ["-c", script] });
    Task { driver: "raw_exec".to_owned(), ..mock(name, config) }
}

/// Returns an allocation of a group with these tasks.
pub(super) fn alloc(id: &str, kind: JobType, tasks: Vec<Task>) -> Allocation {
    let group = TaskGroup { name: "app".to_owned(), count: 1, tasks, ..TaskGroup::default() };
    let job = Job {
        id: "web".to_owned(),
        name: "web".to_owned(),
        namespace: "default".to_owned(),
        kind,
        task_groups: vec![group].into(),
        ..Job::default()
    };
    Allocation {
        id: id.into(),
        name: "web.app[0]".to_owned(),
        namespace: "default".to_owned(),
        job_id: "web".to_owned(),
        task_group: "app".to_owned(),
        job: Some(Arc::new(job)),
        ..Allocation::default()
    }
}

/// Returns the types of a task's events.
pub(super) fn events(alloc: &Allocation, task: &str) -> Vec<String> {
    alloc.task_states[task].events.iter().map(|event| event.kind.clone()).collect()
}
