//! The part of an app on this node: the facts for the idle decision, and the ordered stop.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use stead_model::allocation::TaskPhase;
use stead_model::container::{Hook, Record};
use stead_model::project::{self, Completion};
use stead_model::sleep::{SLEEPING, Settings, WAKING};
use stead_model::{Allocation, CheckStatus, Job, JobKey, job_meta};
use tokio::sync::{oneshot, watch};

use super::{Epoch, Failed, Step, begin_wake, instances, is_asleep, sockets};
use crate::ClientEndpoint;
use crate::alloc::handle::AllocHandle;
use crate::alloc::health::HealthCriteria;
use crate::alloc::lifecycle::LifecycleHook;
use crate::context::ClientContext;
use crate::halt::Order;
use crate::run::AllocHandles;
use crate::task::built_in;
use crate::task::event::TaskEventKind;
use crate::task::handle::{TaskCommand, TaskRunnerHandle};
use crate::task::prepare::TaskRef;
use crate::volume::slept;

/// The allocations of a job on this node.
#[derive(Debug)]
pub struct App {
    client: Arc<ClientContext>,
    key: JobKey,
    job: Arc<Job>,
    instances: Vec<AllocHandle>,
}

/// The use of an app on one node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct Usage {
    /// Whether it is in use, starting or unhealthy.
    pub is_busy: bool,
    /// The source ports of the open connections to the tasks that would sleep.
    pub inbound: BTreeSet<u16>,
    /// The source ports of their own connections. NAT changes the address, and keeps the port.
    pub outbound: BTreeSet<u16>,
}

/// Signals the changes of allocations that can matter to an app.
#[derive(Debug)]
pub struct Changes {
    runners: watch::Receiver<bool>,
    handles: watch::Receiver<AllocHandles>,
}

impl Changes {
    /// Waits for a change. Cancel safe.
    pub async fn changed(&mut self) {
        let has_apps = *self.runners.borrow();
        tokio::select! {
            Ok(()) = self.runners.changed() => {}
            Ok(()) = self.handles.changed(), if has_apps => {}
            else => std::future::pending().await,
        }
    }
}

struct Member {
    alloc: Arc<Allocation>,
    name: String,
    runner: TaskRunnerHandle,
}

impl Member {
    /// Whether the task is between two states, or does work that a stop would interrupt.
    fn is_busy(&self) -> bool {
        let Ok(TaskRef { group, task, .. }) = TaskRef::find(&self.alloc, &self.name) else {
            return true;
        };
        let (snapshot, hook) = (self.runner.snapshot.borrow(), LifecycleHook::of(task));
        let state = &snapshot.state;
        let is_at_rest = state.state == TaskPhase::Dead
            || state.paused == SLEEPING
            || hook == LifecycleHook::Poststop;
        let serves = snapshot.running
            && state.paused.is_empty()
            && (hook == LifecycleHook::Main || hook.is_sidecar())
            && project::completion(group, task) != Some(Completion::Required)
            && Record::of(state).hook != Some(Hook::Running);
        !is_at_rest && !serves
    }
}

impl ClientEndpoint {
    /// Subscribes to the changes of apps.
    pub fn app_changes(&self) -> Changes {
        Changes { runners: self.client.sleep.changed.subscribe(), handles: self.handles.clone() }
    }

    /// Returns the jobs that sleep or may sleep on this node, and forgets the uses of all others.
    pub fn apps(&self) -> BTreeSet<JobKey> {
        let key = |handle: &AllocHandle| {
            let snapshot = handle.snapshot.borrow();
            let is_app = job_meta::sleep_after(snapshot.alloc.job.as_ref()?).is_set()
                || handle.tasks.values().any(is_asleep);
            (is_app && !snapshot.stopping).then(|| snapshot.alloc.job_key())
        };
        let keys: BTreeSet<JobKey> = self.handles.borrow().values().filter_map(key).collect();
        self.client.sleep.prune(|job| keys.contains(job));
        keys
    }

    /// Returns the allocations of `key` that are not stopping, if there are any.
    pub fn app(&self, key: &JobKey) -> Option<App> {
        let instances = instances(&self.client, key);
        let jobs = instances.iter().filter_map(|it| it.snapshot.borrow().alloc.job.clone());
        let job = jobs.max_by_key(|job| (job.create_index, job.version))?;
        Some(App { client: Arc::clone(&self.client), key: key.clone(), job, instances })
    }
}

impl App {
    /// Returns the newest version of the job.
    pub fn job(&self) -> &Job {
        &self.job
    }

    /// Whether this node has as many allocations of each group as the job wants.
    pub fn is_whole(&self) -> bool {
        self.job.task_groups.iter().all(|group| {
            let is_own = |it: &&AllocHandle| it.snapshot.borrow().alloc.task_group == group.name;
            let count = self.instances.iter().filter(is_own).count();
            usize::try_from(group.count).is_ok_and(|wanted| count >= wanted)
        })
    }

    fn members(&self) -> Vec<Member> {
        let mut all = Vec::new();
        for handle in &self.instances {
            let alloc = Arc::clone(&handle.snapshot.borrow().alloc);
            for (name, runner) in handle.tasks.iter().filter(|it| !built_in::is(&alloc, it.0)) {
                let (alloc, name) = (Arc::clone(&alloc), name.clone());
                all.push(Member { alloc, name, runner: runner.clone() });
            }
        }
        all
    }

    fn running(&self, groups: &BTreeSet<String>) -> Vec<Member> {
        let mut all = self.members();
        all.retain(|it| {
            groups.contains(&it.alloc.task_group) && it.runner.snapshot.borrow().running
        });
        all
    }

    /// Returns the groups with a sleeping task.
    pub fn sleeping_groups(&self) -> BTreeSet<String> {
        let all = self.members().into_iter();
        let asleep = all.filter(|it| it.runner.snapshot.borrow().state.paused == SLEEPING);
        asleep.map(|it| it.alloc.task_group.clone()).collect()
    }

    /// Returns the IDs of the allocations with a sleeping task and no stopped one.
    pub fn sleeping_allocs(&self) -> BTreeSet<String> {
        let (mut asleep, mut stopped) = (BTreeSet::new(), BTreeSet::new());
        for member in self.members() {
            let (id, snapshot) = (member.alloc.id.to_string(), member.runner.snapshot.borrow());
            if snapshot.state.paused == SLEEPING {
                asleep.insert(id);
            } else if super::is_stopped(&member.alloc, &member.name, &snapshot.state) {
                stopped.insert(id);
            }
        }
        &asleep - &stopped
    }

    /// Whether a service on this node [is stopped](super::is_stopped).
    pub fn has_stopped_service(&self) -> bool {
        let all = self.members();
        all.iter()
            .any(|it| super::is_stopped(&it.alloc, &it.name, &it.runner.snapshot.borrow().state))
    }

    /// Whether all tasks sleep or have exited.
    pub fn is_at_rest(&self) -> bool {
        self.members().iter().all(|it| !it.is_busy() && !it.runner.snapshot.borrow().running)
    }

    /// Begins to wake all tasks, including those whose last wake has failed.
    #[doc(hidden)]
    pub async fn retry_wake(&self) {
        begin_wake(&self.client, &self.key, Failed::Retry).await;
    }

    /// Whether a task is waking.
    pub fn is_waking(&self) -> bool {
        self.members().iter().any(|it| it.runner.snapshot.borrow().state.paused == WAKING)
    }

    /// Whether an allocation is new or updated, and its health is not yet decided.
    pub fn is_deploying(&self) -> bool {
        self.instances.iter().any(|handle| {
            let snapshot = handle.snapshot.borrow();
            snapshot.reported.as_ref().is_some_and(|reported| {
                let mut tasks = reported.task_states.values();
                (reported.deployment_status.is_none()
                    && HealthCriteria::of(&snapshot.alloc).is_some())
                    || tasks.all(|it| it.started_at.is_never() && it.state == TaskPhase::Pending)
            })
        })
    }

    /// Returns the epoch once the idle period has passed, or else the least time until then.
    pub fn idle(&self) -> Result<Epoch, Duration> {
        let settings = Settings::of(&self.job).ok_or(Duration::ZERO)?;
        self.client.sleep.idle(&self.key, settings.after.to_std())
    }

    /// Limits the idle period to `after` for the next seconds. Returns whether `groups` are without
    /// processes.
    pub fn hurry(&self, groups: &BTreeSet<String>, after: Duration) -> bool {
        self.client.sleep.hurry(&self.key, after);
        self.members().iter().filter(|it| groups.contains(&it.alloc.task_group)).all(|it| {
            !it.is_busy() && it.runner.snapshot.borrow().state.state != TaskPhase::Running
        })
    }

    /// Returns the app's use, with the connections of `groups`.
    pub async fn usage(&self, groups: &BTreeSet<String>) -> std::io::Result<Usage> {
        // Sleep would hide a failing check.
        let is_healthy = self.instances.iter().all(|handle| {
            let reported = handle.snapshot.borrow().reported.clone();
            reported
                .is_some_and(|it| it.services.iter().all(|it| it.status == CheckStatus::Success))
        });
        let is_busy = self.idle().is_err()
            || !is_healthy
            || self.is_deploying()
            || self.members().iter().any(Member::is_busy);
        let mut usage = Usage { is_busy, ..Usage::default() };
        if is_busy {
            return Ok(usage);
        }
        for member in self.running(groups) {
            let handle = member.runner.snapshot.borrow().handle.clone();
            let Some(handle) = handle else { continue };
            let found = sockets::of(handle).await?;
            usage.inbound.extend(found.inbound);
            usage.outbound.extend(found.outbound);
        }
        Ok(usage)
    }

    /// Records the reason why the app stays awake as an event of its running tasks.
    pub fn explain(&self, reason: &str) {
        for member in self.members().iter().filter(|it| it.runner.snapshot.borrow().running) {
            let message = format!("Not sleeping: {reason}");
            let event = TaskEventKind::Source { source: "Awake", message };
            // With a full mailbox, the event is lost.
            drop(member.runner.commands.try_send(TaskCommand::Emit(event)));
        }
    }

    /// Stops the tasks of `groups`, dependents first. If `epoch` ends meanwhile or a task cannot
    /// sleep, the stopped ones start again, and the result is false. Not cancel safe.
    pub async fn fall_asleep(&self, groups: &BTreeSet<String>, epoch: Epoch) -> bool {
        let members = self.running(groups);
        for Member { alloc, name, runner } in &members {
            let handle = runner.snapshot.borrow().handle.clone();
            if let Some(handle) = handle
                && let Err(error) = slept::record(&self.client, alloc, name, handle).await
            {
                self.explain(&format!("failed to record the mounts for backups: {error}"));
                return false;
            }
        }
        let mut order = Order::new(members.iter().map(|it| (&*it.alloc, it.name.as_str())));
        let (mut stopping, mut continues) = (FuturesUnordered::new(), true);
        loop {
            while continues && let Some(index) = order.release() {
                let (task, (reply, done)) = (&members[index].runner, oneshot::channel());
                let command = TaskCommand::Sleep { step: Step::Sleep, reply };
                let send = || task.commands.try_send(command).is_ok();
                continues = self.client.sleep.step(&self.key, epoch, send);
                stopping
                    .push(async move { (index, done.await.is_ok() && has_stopped(task).await) });
            }
            let Some((index, sleeps)) = stopping.next().await else { break };
            continues &= sleeps;
            order.stopped(index);
        }
        self.client.sleep.finish(&self.key);
        if !continues {
            begin_wake(&self.client, &self.key, Failed::Skip).await;
        }
        continues
    }
}

/// Waits for the exit of a task that is falling asleep. Returns whether it sleeps.
async fn has_stopped(task: &TaskRunnerHandle) -> bool {
    let mut snapshot = task.snapshot.clone();
    let stopped =
        snapshot.wait_for(|it| it.state.paused != SLEEPING || it.state.state != TaskPhase::Running);
    stopped.await.is_ok_and(|it| it.state.paused == SLEEPING)
}
