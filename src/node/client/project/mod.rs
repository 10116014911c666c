//! Runs the groups of a job as a [project]: makes tasks wait for their
//! dependencies, and gives the DNS server the names of the groups.
//!
//! Allocation runners publish their progress here. A node decides from its own allocations, so the
//! order also holds after a reboot, before any server responds.

pub(crate) mod endpoint;
mod progress;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

pub(crate) use progress::{Progress, Start};
use stead_model::endpoint::Names;
use stead_model::handover::HandoverPhase;
use stead_model::{AllocId, Allocation, DeploymentId, container, fixed_address, job_meta, project};
use stead_network::NetworkPlan;
use stead_network::types::Attachment;
use tokio::sync::watch;

use self::progress::{Instance, Neighbours, Obstacle};
use crate::alloc::bridge_options;
use crate::context::ClientContext;
use crate::discovery::dns::peer::Peer;
use crate::discovery::dns::project::{Member, Rank};
use crate::journal::AllocRow;
use crate::task::event::TaskEventKind;
use crate::task::prepare::TaskRef;
use crate::upstream::DesiredAllocs;

/// Maximum wait for the dependencies after a reboot.
const RESUME_TIMEOUT: Duration = Duration::from_mins(2);

/// The result of a task's wait for its dependencies.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Gate {
    /// The task has run since this agent started.
    Passed,
    /// A dependency has failed during this deployment.
    Blocked(DeploymentId),
}

type Gates = BTreeMap<AllocId, BTreeMap<String, Gate>>;

/// The allocations of projects on this node.
#[derive(Debug, Default)]
pub(crate) struct Projects {
    pub(crate) endpoints: endpoint::Endpoints,
    local: watch::Sender<BTreeMap<AllocId, Instance>>,
    /// Never held across an await.
    gates: Mutex<Gates>,
    desired: OnceLock<watch::Receiver<Option<Arc<DesiredAllocs>>>>,
}

impl Projects {
    /// Provides the servers' list of the node's allocations. Call it before the first one starts.
    pub(crate) fn attach(&self, desired: watch::Receiver<Option<Arc<DesiredAllocs>>>) {
        self.desired.get_or_init(|| desired);
    }

    /// Returns the allocations that the servers assign, which are `None` before their first response.
    pub(crate) fn desired(&self) -> Option<watch::Receiver<Option<Arc<DesiredAllocs>>>> {
        self.desired.get().cloned()
    }

    /// Records the progress of an allocation's tasks.
    pub(crate) fn publish(&self, alloc: &Arc<Allocation>, tasks: BTreeMap<String, Progress>) {
        for (task, _) in tasks.iter().filter(|(_, progress)| progress.is_running()) {
            self.gates()
                .entry(alloc.id.clone())
                .or_default()
                .entry(task.clone())
                .or_insert(Gate::Passed);
        }
        self.local.send_if_modified(|local| {
            let is_same = |old: &Instance| Arc::ptr_eq(&old.alloc, alloc) && old.tasks == tasks;
            let is_new = !local.get(&alloc.id).is_some_and(is_same);
            local.insert(alloc.id.clone(), Instance { alloc: Arc::clone(alloc), tasks });
            is_new
        });
    }

    /// Returns the allocation that runs `task` in the project of `own`: `own` itself, or else the
    /// first replica of the newest version.
    pub(crate) fn running(&self, own: &Allocation, task: &str) -> Option<Arc<Allocation>> {
        let name = job_meta::project(own.job.as_ref()?).text?;
        let local = self.local.borrow();
        let running = local.values().filter(|it| {
            it.alloc.namespace == own.namespace
                && [name, own.job_id.as_str()].contains(&it.alloc.job_id.as_str())
                && it.tasks.get(task).is_some_and(|progress| progress.is_running())
        });
        let best = running.map(|it| &it.alloc).max_by_key(|alloc| {
            (alloc.id == own.id, alloc.version(), std::cmp::Reverse(alloc.index()))
        });
        best.cloned()
    }

    /// Whether a running task of the job of `alloc` has a grant of access to the host.
    pub(crate) fn reaches_host(&self, alloc: &Allocation) -> bool {
        let local = self.local.borrow();
        let same = local.values().filter(|it| it.alloc.job_key() == alloc.job_key());
        same.filter_map(|it| Some((it.alloc.group()?, &it.tasks))).any(|(group, progress)| {
            let mut trusted =
                group.tasks.iter().filter(|task| stead_model::grant::reaches_host(task));
            trusted.any(|task| progress.get(&task.name).is_some_and(|it| it.is_running()))
        })
    }

    /// Returns the node's previous allocation of the same replica, as the servers list it.
    pub(crate) fn predecessor(&self, alloc: &Allocation) -> Option<Arc<Allocation>> {
        let desired = self.desired.get()?.borrow().clone()?;
        let earlier = desired.allocs.iter().filter(|old| {
            (&old.name, &old.job_id, &old.namespace)
                == (&alloc.name, &alloc.job_id, &alloc.namespace)
                && old.create_index < alloc.create_index
        });
        earlier.max_by_key(|old| old.create_index).cloned()
    }

    pub(crate) fn remove(&self, alloc: &AllocId) {
        self.gates().remove(alloc);
        self.local.send_if_modified(|local| local.remove(alloc).is_some());
    }

    fn gates(&self) -> MutexGuard<'_, Gates> {
        self.gates.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn gate(&self, alloc: &Allocation, task: &str) -> Option<Gate> {
        self.gates().get(&alloc.id)?.get(task).cloned()
    }

    fn set_gate(&self, alloc: &Allocation, task: &str, gate: Gate) {
        self.gates().entry(alloc.id.clone()).or_default().insert(task.to_owned(), gate);
    }

    /// Whether a failed dependency has prevented the task's start in the allocation's deployment.
    pub(crate) fn is_blocked(&self, alloc: &Allocation, task: &str) -> bool {
        matches!(self.gate(alloc, task), Some(Gate::Blocked(id)) if id == alloc.deployment_id)
    }

    /// Waits for the dependencies of `task`, unless it restarts after a crash. Cancel safe.
    pub(crate) async fn wait_for_dependencies(
        &self,
        alloc: &Allocation,
        task: &str,
        has_run: bool,
        emit: impl Fn(TaskEventKind),
    ) {
        if !has_run {
            self.wait(alloc, task, Start::First, emit).await;
        } else if self.gate(alloc, task).is_none() {
            let resumed = self.wait(alloc, task, Start::Resumed, emit);
            tokio::time::timeout(RESUME_TIMEOUT, resumed).await.unwrap_or_default();
        }
        if alloc.job.as_deref().is_some_and(project::is_project) {
            self.set_gate(alloc, task, Gate::Passed);
        }
    }

    /// Returns whether the dependencies are ready, and reports each new reason for the wait. Only a
    /// requested start gives up: a first one continues if a failed dependency recovers. Cancel safe.
    pub(crate) async fn wait(
        &self,
        alloc: &Allocation,
        task: &str,
        start: Start,
        emit: impl Fn(TaskEventKind),
    ) -> bool {
        let has_dependencies = TaskRef::find(alloc, task).is_ok_and(|found| {
            project::is_project(found.job)
                && project::dependencies(found.group, found.task).next().is_some()
        });
        let Some(mut desired) = self.desired.get().filter(|_| has_dependencies).cloned() else {
            return true;
        };
        let (mut local, mut reported) = (self.local.subscribe(), String::new());
        loop {
            let assigned = desired.borrow_and_update().clone();
            let assigned = assigned.as_ref().map(|it| it.allocs.as_slice()).unwrap_or_default();
            // An update in place may have changed the dependencies' groups.
            let newest = assigned.iter().find(|own| own.id == alloc.id).map_or(alloc, |own| &**own);
            let obstacle = {
                let local = local.borrow_and_update();
                Neighbours { local: &local, assigned }.obstacle(newest, task, start)
            };
            let Some(Obstacle { message, has_failed }) = obstacle else { return true };
            let is_new_failure = has_failed && !self.is_blocked(newest, task);
            if is_new_failure {
                self.set_gate(newest, task, Gate::Blocked(newest.deployment_id.clone()));
            }
            // The event also wakes the allocation's runner.
            if is_new_failure || message != reported {
                reported.clone_from(&message);
                emit(TaskEventKind::Source { source: "Dependency", message });
            }
            if has_failed && start == Start::Requested {
                return false;
            }
            if has_failed && newest.standby_for().is_some() {
                // The servers discard it. It must not start against the dependency's old version.
                return std::future::pending().await;
            }
            // `self` holds the sender of `local`, so that branch is never disabled.
            tokio::select! {
                _ = local.changed() => {}
                Ok(()) = desired.changed() => {}
            }
        }
    }
}

/// Returns the rank of an allocation that is not stopping.
pub(crate) fn rank(row: &AllocRow, is_healthy: bool) -> Rank {
    let is_proven = row.health.as_ref().is_some_and(|health| health.healthy == Some(true));
    if row.alloc.is_server_terminal() {
        Rank::Leaving
    } else if row.alloc.handover_phase() == Some(HandoverPhase::Standby) && !is_proven {
        Rank::Standby
    } else if is_healthy {
        Rank::Serving
    } else {
        Rank::Unhealthy
    }
}

/// Makes the names of an allocation resolve in its networks, if it has any.
pub(crate) fn announce(client: &ClientContext, row: &AllocRow, rank: Rank, presence: Presence) {
    let alloc = &row.alloc;
    let (Some(resolver), Some(job), Some(group)) = (&client.resolver, &alloc.job, alloc.group())
    else {
        return;
    };
    let networks = project::networks(job, group);
    if networks.is_empty() {
        return;
    }
    let plan = row.network.as_ref().filter(|_| !row.ended);
    let plan = plan.and_then(|plan| stead_sys::json::from_ref::<NetworkPlan>(plan).ok());
    let Some(NetworkPlan { attachment: Attachment::Bridge { v4, .. }, hostname, .. }) = plan else {
        return resolver.set_member(alloc.id.as_str(), None);
    };
    let tasks = job.task_groups.iter().flat_map(|group| &group.tasks);
    let predecessor = alloc.handover.as_ref().filter(|_| alloc.is_taking_over());
    client.projects.endpoints.define(alloc, group);
    let mut names = Vec::new();
    if let Some(task) = group.tasks.first().filter(|_| project::is_project(job)) {
        // Reverse lookups return the first name.
        names.push(container::name(job, task, alloc.index().unwrap_or_default() + 1));
        names.extend(presence.container_id.into_iter().chain([hostname]));
    }
    names.extend(bridge_options::aliases(client, alloc));
    let member = Member {
        alloc_id: alloc.id.to_string(),
        namespace: alloc.namespace.clone(),
        job_id: alloc.job_id.clone(),
        address: v4.address,
        networks,
        names,
        reserved: tasks.flat_map(fixed_address::aliases).map(str::to_owned).collect(),
        rank,
        replaces: predecessor.map(|handover| handover.from.to_string()),
    };
    let peer = Peer {
        member,
        assigned: client.projects.endpoints.assigned(alloc.id.as_str()),
        names: Names::read(group).unwrap_or_default(),
        is_stopped: presence.is_stopped,
        upstream: endpoint::upstream(client, alloc),
    };
    resolver.set_member(alloc.id.as_str(), Some(peer));
}

/// The state of the containers that matters for their names. The default is that of a starting group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Presence {
    pub(crate) is_stopped: bool,
    /// Short ID of the container that owns the group's network.
    pub(crate) container_id: Option<String>,
}
