//! The client's side of Connect: the allocations that the node's proxy must serve.
//!
//! An allocation is a member from its arrival until its teardown, so its upstreams answer for all
//! of its tasks. The agent runs the proxy for the members, and reports which of them are served.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use stead_model::{AllocId, Allocation, Node, Task};
use tokio::sync::watch;

use crate::ClientEndpoint;
use crate::alloc::dir::AllocDir;
use crate::alloc::lifecycle::LifecycleHook;
use crate::context::ClientContext;
use crate::task::env::{self, EnvInputs};
use crate::task::event::TaskEventKind;
use crate::task::interpolate::Interpolator;
use crate::task::prepare::TaskSandbox;

/// A shorter wait for the proxy records no task event.
const QUIET_WAIT: Duration = Duration::from_secs(3);

/// The allocations with a sidecar or a gateway. One has no value until its network is set up.
pub type Members = BTreeMap<AllocId, Option<Arc<Member>>>;

/// An allocation whose network is set up.
#[derive(Debug)]
pub struct Member {
    /// The allocation, with its job.
    pub alloc: Arc<Allocation>,
    /// Its network namespace, or `None` for the host's.
    pub netns: Option<PathBuf>,
    /// The directory that its tasks share.
    pub shared_dir: PathBuf,
    node: Arc<Node>,
    region: String,
    env: BTreeMap<String, String>,
}

impl Member {
    /// Returns `None` if the allocation's job is lost.
    pub(crate) fn new(
        client: &ClientContext,
        alloc: Arc<Allocation>,
        sandbox: &TaskSandbox,
    ) -> Option<Self> {
        let (job, group) = (alloc.job.as_deref()?, alloc.group()?);
        let (node, region) = (Arc::clone(&client.node.borrow()), client.settings.region.clone());
        let inputs = EnvInputs::public(&alloc, job, group, &node, &region);
        let env = env::environment(&EnvInputs { network: sandbox.status.as_ref(), ..inputs });
        let shared_dir = AllocDir::new(&client.settings.alloc_dir, &alloc.id).shared();
        let netns = sandbox.netns.clone();
        Some(Self { alloc, netns, shared_dir, node, region, env })
    }

    /// Interpolates a string of the job, as in a `service` block of the group.
    pub fn fill(&self, text: &str) -> String {
        Interpolator { node: &self.node, region: &self.region, env: &self.env }.fill(text)
    }
}

/// The state of an allocation in the proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Readiness {
    /// Not served yet, for this cause.
    Waiting(String),
    /// Its listeners are open.
    Served,
    /// Its listeners cannot be opened, for this cause.
    Failed(String),
}

/// The exchange between the runners and the agent.
#[derive(Debug, Default)]
pub(crate) struct Sidecars {
    members: watch::Sender<Members>,
    states: watch::Sender<BTreeMap<AllocId, Readiness>>,
    pub(crate) native: crate::connect_native::Registry,
}

impl Sidecars {
    /// Announces an allocation. The proxy keeps its configuration from an earlier agent.
    pub(crate) fn expect(&self, alloc: &Allocation) {
        if alloc.group().is_some_and(|group| group.tasks.iter().any(Task::is_built_in)) {
            self.members.send_modify(|members| drop(members.insert(alloc.id.clone(), None)));
        }
    }

    pub(crate) fn remove(&self, alloc: &AllocId) {
        self.members.send_if_modified(|members| members.remove(alloc).is_some());
        self.native.remove(alloc);
    }

    /// Waits until the proxy serves the allocation of `task`, if that is a member. A poststop task
    /// does not wait, because a stopped allocation may get no certificate.
    pub(crate) async fn wait(
        &self,
        alloc: &Allocation,
        task: &str,
        emit: impl Fn(TaskEventKind),
    ) -> Result<(), String> {
        let hook = alloc.group().and_then(|group| group.task(task)).map(LifecycleHook::of);
        if hook == Some(LifecycleHook::Poststop) || !self.members.borrow().contains_key(&alloc.id) {
            return Ok(());
        }
        let (mut states, mut reported) = (self.states.subscribe(), None);
        let is_decided = |states: &BTreeMap<AllocId, Readiness>| {
            matches!(states.get(&alloc.id), Some(Readiness::Served | Readiness::Failed(_)))
        };
        drop(tokio::time::timeout(QUIET_WAIT, states.wait_for(is_decided)).await);
        loop {
            let state = states.borrow_and_update().get(&alloc.id).cloned();
            match state {
                Some(Readiness::Served) => return Ok(()),
                Some(Readiness::Failed(cause)) => return Err(format!("Connect proxy: {cause}")),
                Some(Readiness::Waiting(cause)) if reported.as_ref() != Some(&cause) => {
                    let message = format!("Waiting for the Connect proxy: {cause}");
                    emit(TaskEventKind::Source { source: "Connect", message });
                    reported = Some(cause);
                }
                Some(Readiness::Waiting(_)) | None => {}
            }
            // The sender is a part of `self`.
            states.changed().await.unwrap_or_default();
        }
    }
}

/// Describes a member after the setup of its network, or after an update.
pub(crate) fn update(client: &ClientContext, alloc: Arc<Allocation>, sandbox: &TaskSandbox) {
    client.sidecars.native.update(&alloc.id, || Member::new(client, Arc::clone(&alloc), sandbox));
    client.sidecars.members.send_if_modified(|members| {
        let Some(entry) = members.get_mut(&alloc.id) else { return false };
        let Some(member) = Member::new(client, alloc, sandbox) else { return false };
        *entry = Some(Arc::new(member));
        true
    });
}

impl ClientEndpoint {
    /// Returns the allocations that the Connect proxy must serve. They include all recovered ones.
    pub fn connect_members(&self) -> watch::Receiver<Members> {
        self.client.sidecars.members.subscribe()
    }

    /// Reports the state of the members. Their tasks start once they are served.
    pub fn set_connect_states(&self, states: BTreeMap<AllocId, Readiness>) {
        self.client.sidecars.states.send_replace(states);
    }
}
