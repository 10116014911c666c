//! Probes the tasks that [wake](crate::sleep) until they are ready. The regular checks rest
//! meanwhile, so a start neither fails them nor waits for their intervals.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use stead_model::container::{Hook, Record};
use stead_model::sleep::{WAKE_TIMEOUT, WAKING};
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
}

impl Readiness {
    /// Returns the first condition that is not met. One that is met is not probed again.
    async fn obstacle(&mut self) -> Option<String> {
        let snapshot = self.task.snapshot.borrow().clone();
        let Some(handle) = snapshot.handle else { return Some("it does not run".to_owned()) };
        if Record::of(&snapshot.state).hook == Some(Hook::Running) {
            return Some("its `post_start` hook still runs".to_owned());
        }
        while let Some(address) = self.required.last().copied() {
            if !sockets::accepts(&handle, address).await {
                return Some(format!("port {} accepts no connections", address.port()));
            }
            self.required.pop();
        }
        while let Some(check) = self.checks.last() {
            if let Some(failure) = check().await {
                return Some(failure);
            }
            self.checks.pop();
        }
        for address in &self.optional {
            if sockets::accepts(&handle, *address).await {
                return None;
            }
        }
        self.optional.first().map(|_| "no port accepts connections".to_owned())
    }

    /// Probes until the task is ready, and keeps the latest obstacle in `cause`.
    async fn wait(&mut self, cause: &mut String) {
        // An error means that the agent is stopping.
        drop(self.task.snapshot.wait_for(|task| task.running).await);
        let started = clock::monotonic();
        while let Some(obstacle) = self.obstacle().await {
            *cause = obstacle;
            let elapsed = clock::monotonic().saturating_duration_since(started);
            if elapsed > OPTIONAL_PORT_TIMEOUT {
                self.optional.clear();
            }
            tokio::time::sleep((elapsed / DELAY_DIVISOR).clamp(MIN_DELAY, MAX_DELAY)).await;
        }
    }

    async fn run(mut self) {
        let (mut snapshot, mut cause) =
            (self.task.snapshot.clone(), "it has not started".to_owned());
        let is_over = async {
            if snapshot.wait_for(|task| task.state.paused != WAKING).await.is_err() {
                // The next agent continues the wake.
                std::future::pending::<()>().await;
            }
        };
        let waited = tokio::select! {
            () = is_over => return,
            waited = tokio::time::timeout(WAKE_TIMEOUT, self.wait(&mut cause)) => waited,
        };
        let failure = waited.err().map(|_| format!("{cause} after {} s", WAKE_TIMEOUT.as_secs()));
        sleep::apply(&self.task, Step::Finish(failure)).await;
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
            optional.retain(|it| is_unchecked && it.port() < FIRST_EPHEMERAL_PORT);
            let readiness = Readiness { task: task.clone(), required, optional, checks };
            let name = name.clone();
            self.waking.probes.push(Box::pin(async move {
                readiness.run().await;
                name
            }));
        }
    }
}
