//! A server with nodes that report a CSI plugin and serve its calls from a script.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use serde_json::{Value, json};
use stead_model::csi::{self, ClaimResponse, NodeCall, Publication, Volume};
use stead_model::volume::VolumeRequest;
use stead_model::volume_call::{self, CallError, ServerCall};
use stead_model::{Allocation, Job, JobType, Nanos, Node, NodeId};
use stead_raft::RaftConfig;
use stead_server::leader::heartbeat::HeartbeatConfig;
use stead_server::{PutCsiVolume, Server, ServerConfig, ServerError};
use stead_state::State;
use stead_sys::tasks::{CancellationToken, TaskSet};

use crate::harness::{Harness, TIMEOUT, job, key, node};

/// The storage provider's side of the plugin.
#[derive(Debug, Default)]
pub(super) struct Provider {
    /// All calls, in order.
    pub(super) calls: Vec<NodeCall>,
    /// The hosts to which a volume is attached.
    pub(super) attached: BTreeSet<String>,
    /// The error of each failing call, by the name of its variant.
    pub(super) faults: BTreeMap<&'static str, &'static str>,
}

fn name(call: &NodeCall) -> String {
    json!(call).as_object().and_then(|map| map.keys().next().cloned()).expect("a variant")
}

impl Provider {
    pub(super) fn count(&self, variant: &str) -> usize {
        self.calls.iter().filter(|call| name(call) == variant).count()
    }

    fn serve(&mut self, call: &NodeCall) -> Result<Value, CallError> {
        self.calls.push(call.clone());
        if let Some(error) = self.faults.get(name(call).as_str()) {
            return Err(CallError::Failed((*error).to_owned()));
        }
        Ok(match call {
            NodeCall::CreateVolume { name, capacity, .. } => {
                json!({"external_id": format!("ext-{name}"), "capacity_bytes": capacity.required_bytes})
            }
            NodeCall::ControllerPublish { external_node_id, .. } => {
                self.attached.insert(external_node_id.clone());
                json!({"publish_context": {"device": "/dev/sdb"}})
            }
            NodeCall::ControllerUnpublish { external_node_id, .. } => {
                self.attached.remove(external_node_id);
                Value::Null
            }
            NodeCall::ControllerExpand { capacity, .. } => {
                json!({"capacity_bytes": capacity.required_bytes, "node_expansion_required": true})
            }
            NodeCall::CreateSnapshot { name, .. } => json!({"ID": format!("snap-{name}")}),
            _ => Value::Null,
        })
    }
}

/// Returns a node that runs the monolith `p`.
pub(super) fn plugin_node(name: &str) -> Node {
    let mut node = node(name, 1000, 1000);
    let report = json!({
        "Healthy": true,
        "RequiresControllerPlugin": true,
        "NodeInfo": {"ID": format!("host-{name}")},
        "ControllerInfo": {
            "SupportsCreateDelete": true,
            "SupportsAttachDetach": true,
            "SupportsExpand": true,
            "SupportsCreateDeleteSnapshot": true,
        },
    });
    node.csi_node_plugins.insert("p".into(), report.clone());
    node.csi_controller_plugins.insert("p".into(), report);
    node
}

/// Returns the specification of the volume `data`, with `changes` to its JSON.
pub(super) fn spec(changes: &Value) -> Volume {
    let mut json = json!({
        "ID": "data",
        "Namespace": "default",
        "PluginID": "p",
        "RequestedCapacityMin": 100,
        "RequestedCapabilities": [{"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}],
        "Secrets": {"passphrase": "hunter2"},
        "MountOptions": {"FSType": "ext4", "MountFlags": ["password=swordfish"]},
    });
    for (key, value) in changes.as_object().into_iter().flatten() {
        json[key] = value.clone();
    }
    serde_json::from_value(json).expect("a volume")
}

/// Returns a service job that writes the volume `data`.
pub(super) fn writer(id: &str) -> Job {
    let mut job = job(id, JobType::Service, 1, 10);
    let request = VolumeRequest {
        kind: "csi".into(),
        source: "data".into(),
        access_mode: "single-node-writer".into(),
        attachment_mode: "file-system".into(),
        ..VolumeRequest::default()
    };
    job.task_groups[0].volumes.insert("v".into(), request);
    job
}

/// Returns the volume `data`, or an empty one.
pub(super) fn data(state: &State) -> Volume {
    state.csi_volume("default", "data").unwrap_or_default()
}

/// A server and its plugin.
pub(super) struct Lab {
    pub(super) harness: Harness,
    pub(super) server: Server,
    provider: Arc<Mutex<Provider>>,
    tasks: TaskSet,
}

impl Lab {
    /// Starts a server with the node `a` and the volume `data`.
    pub(super) async fn new() -> Self {
        let lab = Self::start(ServerConfig::default(), RaftConfig::in_memory()).await;
        lab.join(plugin_node("a")).await;
        lab.create(&json!({})).await.expect("the volume is created");
        lab
    }

    pub(super) async fn start(config: ServerConfig, log: RaftConfig) -> Self {
        // The nodes send no heartbeats.
        let pace = HeartbeatConfig { grace: Nanos::from_secs(600), ..HeartbeatConfig::default() };
        let harness = Harness::with(ServerConfig { pace, ..config }, log).await;
        let tasks = TaskSet::new("plugin", &CancellationToken::new());
        Self { server: harness.server.clone(), harness, provider: Arc::default(), tasks }
    }

    pub(super) fn provider(&self) -> MutexGuard<'_, Provider> {
        self.provider.lock().expect("the lock is not poisoned")
    }

    /// Registers a node, which then serves the leader's calls.
    pub(super) async fn join(&self, node: Node) {
        let (id, server) = (node.id.clone(), self.server.clone());
        self.harness.join(node).await;
        let (stop, provider) = (self.tasks.stop_token(), Arc::clone(&self.provider));
        self.tasks.spawn("calls", async move {
            stop.run_until_cancelled(serve(&server, &id, &provider)).await;
        });
    }

    pub(super) async fn create(&self, changes: &Value) -> Result<Volume, ServerError> {
        let request = PutCsiVolume { volume: spec(changes), create: true, is_operator: false };
        self.server.put_csi_volume(request).await
    }

    /// Waits until the job has a live allocation other than `not`.
    pub(super) async fn placed(&self, id: &str, not: Option<&Allocation>) -> Arc<Allocation> {
        let find = |state: &State| {
            let mut allocs = state.allocs_by_job_non_terminal(&key(id));
            allocs.find(|alloc| not.is_none_or(|old| old.id != alloc.id)).cloned()
        };
        let state = self.harness.until("the job is placed", |state| find(state).is_some()).await;
        find(&state).expect("an allocation")
    }

    /// Runs a writer, and claims the volume for it.
    pub(super) async fn run(&self, id: &str) -> Arc<Allocation> {
        self.harness.register(writer(id)).await;
        let alloc = self.placed(id, None).await;
        self.mount(&alloc, "boot").await;
        alloc
    }

    pub(super) async fn claim(
        &self,
        alloc: &Allocation,
        boot_id: &str,
    ) -> Result<ClaimResponse, ServerError> {
        let (alloc_id, boot_id) = (alloc.id.clone(), boot_id.to_owned());
        let call = csi::ServerCall::Claim { alloc_id, request: "v".into(), boot_id };
        let response = self.server.serve_node_call(&alloc.node_id, call.into()).await?;
        Ok(serde_json::from_value(response).expect("a response to a claim"))
    }

    /// Claims the volume until that is granted.
    pub(super) async fn mount(&self, alloc: &Allocation, boot_id: &str) -> Publication {
        let granted = async {
            loop {
                match self.claim(alloc, boot_id).await.expect("the server responds") {
                    ClaimResponse::Granted(publication) => return *publication,
                    ClaimResponse::Waiting { .. } => {}
                    ClaimResponse::Refused { reason } => panic!("{reason}"),
                }
            }
        };
        let granted = tokio::time::timeout(TIMEOUT, granted).await;
        granted.unwrap_or_else(|_| panic!("no grant: {:#?}", data(&self.server.state())))
    }

    pub(super) async fn release(&self, alloc: &Allocation) {
        let (namespace, volume_id) = ("default".to_owned(), "data".to_owned());
        let call = csi::ServerCall::Release { alloc_id: alloc.id.clone(), namespace, volume_id };
        self.server
            .serve_node_call(&alloc.node_id, call.into())
            .await
            .expect("the server responds");
    }

    pub(super) async fn stop(&self, id: &str) {
        let mut stopped = writer(id);
        stopped.task_groups[0].count = 0;
        self.harness.register(stopped).await;
    }

    pub(super) async fn until_released(&self) {
        self.harness.until("the volume is released", |state| !data(state).is_in_use()).await;
        assert!(self.provider().attached.is_empty());
    }

    pub(super) async fn shutdown(self) {
        self.tasks.shutdown(TIMEOUT).await;
        self.harness.shutdown().await;
    }
}

async fn serve(server: &Server, node: &NodeId, provider: &Mutex<Provider>) -> Option<()> {
    loop {
        let poll = ServerCall::Poll { running: BTreeSet::new() };
        let calls = server.serve_node_call(node, poll).await.ok()?;
        for (id, call) in
            serde_json::from_value::<Vec<(String, volume_call::NodeCall)>>(calls).ok()?
        {
            let volume_call::NodeCall::Csi(call) = call else { return None };
            let result = provider.lock().ok()?.serve(&call);
            server.serve_node_call(node, ServerCall::Respond { id, result }).await.ok()?;
        }
    }
}
