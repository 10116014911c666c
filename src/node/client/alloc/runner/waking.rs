//! Probes the tasks that [wake](crate::sleep) until they are ready. The regular checks rest
//! meanwhile, so a start neither fails them nor waits for their intervals.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use stead_model::container::{Hook, Record, keeps_containers};
use stead_model::sleep::{WAKE_TIMEOUT, WAKING};
use stead_network::held_port;
use stead_sys::clock;

use super::Runner;
use crate::alloc::services::Prober;
use crate::sleep::{self, Step, sockets};
use crate::task::handle::TaskRunnerHandle;
use crate::task::kept_layer;

/// The delay between probes is the time since the start divided by this, within the bounds below.
const DELAY_DIVISOR: u32 = 16;
const MIN_DELAY: Duration = Duration::from_millis(1);
const MAX_DELAY: Duration = Duration::from_millis(500);
/// Maximum wait for a port that no service names. The task may open it only on demand.
const OPTIONAL_PORT_TIMEOUT: Duration = Duration::from_secs(30);
/// From this port on, the kernel may have chosen a listener's number.
const FIRST_EPHEMERAL_PORT: u16 = 32768;
/// Time after which a start holds connections. A lookup of the task's name waits longer than this.
const HOLD_DELAY: Duration = Duration::from_secs(1);
const HOLD_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_HELD_PORTS: usize = 16;

#[derive(Default)]
pub(super) struct Waking {
    /// Each returns the name of its task. They do not delay the agent's shutdown.
    pub(super) probes: FuturesUnordered<BoxFuture<'static, String>>,
    pub(super) active: BTreeSet<String>,
}

struct Readiness {
    task: TaskRunnerHandle,
    /// The ports of services on which the task listened before its sleep.
    required: Vec<SocketAddr>,
    /// The other ports of a task without services and checks. One of them suffices.
    optional: Vec<SocketAddr>,
    checks: Vec<Prober>,
    /// The tasks that fail together with it. Its start or its checks may need them.
    siblings: Vec<(String, TaskRunnerHandle)>,
}

/// Waits until the next wake of a sibling has failed, and returns the cause.
async fn sibling_failure(name: String, mut task: TaskRunnerHandle) -> Option<String> {
    drop(task.snapshot.wait_for(|it| !sleep::has_failed(it)).await);
    let cause = task.snapshot.wait_for(sleep::has_failed).await.ok()?.wake_failure.clone()?;
    Some(format!("task `{name}` failed: {cause}"))
}

/// Makes the clients of `address` wait while the task does not listen there. A task in the host's
/// network, or on a kernel without owned tables, refuses them.
async fn hold_connections(task: &TaskRunnerHandle, address: SocketAddr) {
    tokio::time::sleep(HOLD_DELAY).await;
    let netns = task.sandbox.borrow().netns.clone();
    let (Some(netns), mut held) = (netns, None) else { return };
    loop {
        let handle = task.snapshot.borrow().handle.clone();
        if let Some(handle) = handle
            && sockets::accepts(&handle, address).await
        {
            return;
        }
        if held.is_none() {
            held = Some(held_port::hold(netns.clone(), address.port()).await);
        }
        tokio::time::sleep(HOLD_POLL_INTERVAL).await;
    }
}

impl Readiness {
    /// Returns the first condition that is not met. The first `met` are not probed again.
    async fn obstacle(&self, met: &mut usize, elapsed: Duration) -> Option<String> {
        let snapshot = self.task.snapshot.borrow().clone();
        let Some(handle) = snapshot.handle else { return Some("it does not run".to_owned()) };
        if Record::of(&snapshot.state).hook == Some(Hook::Running) {
            return Some("its `post_start` hook still runs".to_owned());
        }
        for address in self.required.iter().copied().skip(*met) {
            if !sockets::accepts(&handle, address).await {
                return Some(format!("port {} accepts no connections", address.port()));
            }
            *met += 1;
        }
        for check in self.checks.iter().skip(*met - self.required.len()) {
            if let Some(failure) = check().await {
                return Some(failure);
            }
            *met += 1;
        }
        if elapsed > OPTIONAL_PORT_TIMEOUT {
            return None;
        }
        for address in &self.optional {
            if sockets::accepts(&handle, *address).await {
                return None;
            }
        }
        self.optional.first().map(|_| "no port accepts connections".to_owned())
    }

    /// Probes each run of the task, and reports one that is ready. Keeps the latest obstacle in
    /// `cause`. Returns only when the agent stops.
    async fn wait(&self, cause: &mut String) {
        let mut snapshot = self.task.snapshot.clone();
        let (mut run, mut met, mut started) = (None, 0, clock::monotonic());
        loop {
            let current = snapshot.wait_for(|task| task.running).await.map(|task| task.started);
            let Ok(current) = current else { return };
            if current != run {
                (run, met, started) = (current, 0, clock::monotonic());
            }
            match self.obstacle(&mut met, started.elapsed()).await {
                Some(obstacle) => *cause = obstacle,
                None => sleep::apply(&self.task, Step::Finish(None)).await,
            }
            let delay = started.elapsed() / DELAY_DIVISOR;
            tokio::time::sleep(delay.clamp(MIN_DELAY, MAX_DELAY)).await;
        }
    }

    /// Holds the connections to `held` meanwhile.
    async fn run(mut self, held: Vec<SocketAddr>) {
        let mut failures: FuturesUnordered<_> =
            self.siblings.drain(..).map(|(name, task)| sibling_failure(name, task)).collect();
        let (mut snapshot, mut cause) =
            (self.task.snapshot.clone(), "it has not started".to_owned());
        let is_over = async {
            if snapshot.wait_for(|task| task.state.paused != WAKING).await.is_err() {
                // The next agent continues the wake.
                std::future::pending::<()>().await;
            }
        };
        let holds: Vec<_> = held.into_iter().map(|it| hold_connections(&self.task, it)).collect();
        let probes = async {
            tokio::join!(self.wait(&mut cause), join_all(holds));
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = is_over => return,
            Some(Some(failure)) = failures.next() => {
                return sleep::apply(&self.task, Step::Finish(Some(failure))).await;
            }
            _ = tokio::time::timeout(WAKE_TIMEOUT, probes) => {}
        }
        let task = self.task.snapshot.borrow().clone();
        // The last event of a task that has not run names what it waits for.
        let last = task.state.events.last().map(|it| it.display_message.clone());
        let cause = task
            .wake_failure
            .filter(|_| task.handle.is_some())
            .or(last)
            .filter(|_| !task.running)
            .unwrap_or(cause);
        let failure = format!("not ready after {} s: {cause}", WAKE_TIMEOUT.as_secs());
        sleep::apply(&self.task, Step::Finish(Some(failure))).await;
    }
}

impl Runner {
    /// Whether a service is registered at `port`, or at a host port that leads to it.
    fn is_service_port(&self, port: u16) -> bool {
        let mapped = &self.row.alloc.allocated_resources.shared.ports;
        self.services.resolved().iter().map(|it| it.registration.port).any(|listed| {
            listed == port || mapped.iter().any(|it| (it.value, it.to) == (listed, port))
        })
    }

    /// Begins to probe each task that has begun to wake.
    pub(super) fn probe_waking_tasks(&mut self) {
        for (name, task) in &self.task_runners {
            let is_due = !self.is_setting_up && task.snapshot.borrow().state.paused == WAKING;
            if !is_due || !self.waking.active.insert(name.clone()) {
                continue;
            }
            let state = self.client.task_state_dir(self.row.alloc.id.as_str(), name);
            let listeners = kept_layer::listeners(&state).into_iter();
            let (required, mut optional): (Vec<_>, Vec<_>) =
                listeners.partition(|it| self.is_service_port(it.port()));
            let checks = self.services.probers(name, &self.task_runners);
            let is_unchecked = required.is_empty() && checks.is_empty();
            optional.retain(|it| it.port() < FIRST_EPHEMERAL_PORT);
            let held = required.iter().chain(&optional).take(MAX_HELD_PORTS).copied().collect();
            optional.retain(|_| is_unchecked);
            let mut siblings = Vec::from_iter(self.task_runners.clone());
            siblings.retain(|(other, _)| other != name && !keeps_containers(&self.row.alloc));
            let readiness = Readiness { task: task.clone(), required, optional, checks, siblings };
            let name = name.clone();
            self.waking.probes.push(Box::pin(async move {
                readiness.run(held).await;
                name
            }));
        }
    }
}
