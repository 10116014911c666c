//! Stops all tasks of the node in dependency order, as for a host shutdown.
//!
//! ```text
//! agent:          suspended task runners ─┬─▶ order ─▶ mark, signal, wait for the grace period, kill
//! `stead __halt`: journal ────────────────┘
//! ```
//!
//! The stop needs no server and is not reported, so the next agent starts the same allocations. It
//! can be repeated after an interruption, and sends no signal twice. [`units`] makes systemd run
//! the second form if no agent has stopped the tasks.

mod order;
pub mod units;

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use stead_driver::{Drivers, Settings, TaskHandle};
use stead_model::{Allocation, Nanos};
use stead_sys::tasks::CancellationToken;
use tokio::sync::oneshot;
use tokio::time::timeout;

pub(crate) use self::order::{Order, Stage, awaiting_dependents, order_within};
use crate::context::ClientContext;
use crate::journal::{self, TaskRow};
use crate::restrictions;
use crate::run::AllocHandles;
use crate::task::handle::{TaskCommand, TaskRunnerHandle};
use crate::task::kill_until_exit;
use crate::task::prepare::TaskRef;
use crate::volume::csi;

/// First argument that makes the binary run [`main`].
pub const VERB: &str = "__halt";

/// File in a task's state directory that marks its exit as caused by a shutdown.
const MARKER: &str = "halted";
/// Maximum wait for a start in progress, and for the exit after SIGKILL. Both can hang on a disk.
const STUCK_TIMEOUT: Duration = Duration::from_mins(1);

/// A task to stop.
#[derive(Debug)]
pub(crate) struct Target {
    alloc: Arc<Allocation>,
    task: String,
    handle: TaskHandle,
    /// `None` if an ordinary stop has already sent it.
    signal: Option<i32>,
    grace: Duration,
}

impl Target {
    pub(crate) fn new(
        alloc: &Arc<Allocation>,
        task: &str,
        row: &TaskRow,
        handle: TaskHandle,
        grace: Nanos,
    ) -> Self {
        let signal = row.asked_at.is_never().then_some(row.kill_signal);
        let (alloc, task) = (Arc::clone(alloc), task.to_owned());
        Self { alloc, task, handle, signal, grace: grace.to_std() }
    }

    async fn stop(&self) {
        let Self { alloc, task, handle, grace, .. } = self;
        // A task that has exited by itself keeps that exit.
        let signal = self.signal.filter(|_| !was_halted(handle));
        if signal.is_some() && handle.is_alive() {
            tracing::info!(alloc = %alloc.id, task, ?grace, "stopping task for shutdown");
            drop(std::fs::write(marker(handle), ""));
        }
        let is_signaled = signal.is_some_and(|signal| handle.request_stop(signal).is_ok());
        if is_signaled {
            // Needed only if this process is killed before the task exits.
            drop(handle.kill_after(*grace));
        }
        if timeout(*grace, handle.wait()).await.is_err()
            && timeout(STUCK_TIMEOUT, kill_until_exit(handle.clone())).await.is_err()
        {
            tracing::warn!(alloc = %alloc.id, task, "task did not exit after SIGKILL");
        }
        if is_signaled && !was_halted(handle) {
            // The disk is full. The next agent also restarts a task without an exit status.
            handle.forget_end();
        }
    }
}

fn marker(handle: &TaskHandle) -> PathBuf {
    handle.stored().state.join(MARKER)
}

/// Returns whether a shutdown has sent the task its stop signal.
pub(crate) fn was_halted(handle: &TaskHandle) -> bool {
    marker(handle).exists()
}

/// Suspends all task runners until `release` is cancelled, and returns their processes.
pub(crate) async fn suspend(allocs: &AllocHandles, release: &CancellationToken) -> Vec<Target> {
    let mut requests = Vec::new();
    for runner in allocs.values().flat_map(|alloc| alloc.tasks.values()) {
        requests.push(timeout(STUCK_TIMEOUT, suspend_runner(runner, release.clone())));
    }
    join_all(requests).await.into_iter().flatten().flatten().collect()
}

async fn suspend_runner(runner: &TaskRunnerHandle, release: CancellationToken) -> Option<Target> {
    let (reply, target) = oneshot::channel();
    runner.send(TaskCommand::Suspend { reply, release }).await;
    target.await.ok()
}

/// Stops the `targets` of one stage. With a `client`, CSI plugins unmount their volumes first.
pub(crate) async fn stop(targets: &[Target], stage: Stage, client: Option<&ClientContext>) {
    let targets: Vec<&Target> = targets.iter().filter(|it| Stage::of(&it.alloc) == stage).collect();
    let mut order = Order::new(targets.iter().map(|it| (&*it.alloc, it.task.as_str())));
    let mut stopping = FuturesUnordered::new();
    loop {
        while let Some(index) = order.release() {
            let Some(&target) = targets.get(index) else { continue };
            stopping.push(async move {
                if let Some(client) = client {
                    Box::pin(csi::before_halt(client, &target.alloc.id, &target.task)).await;
                }
                target.stop().await;
                index
            });
        }
        let Some(index) = stopping.next().await else { return };
        order.stopped(index);
    }
}

/// Returns the time that the CSI plugins among `targets` may need to stop.
pub(crate) fn plugin_grace(targets: &[Target]) -> Duration {
    targets.iter().filter(|it| it.alloc.is_csi_plugin()).map(|it| it.grace).sum()
}

/// Entry point of `stead __halt <state directory> <max_kill_timeout in nanoseconds>`. Does nothing
/// unless the host is shutting down.
pub fn main(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let state_dir = PathBuf::from(arguments.next().unwrap_or_default());
    let Some(limit) = arguments.next().and_then(|text| text.to_str()?.parse().ok()) else {
        return ExitCode::from(64);
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let stopped = runtime.and_then(|runtime| {
        let stopped = runtime.block_on(async {
            if !units::is_host_shutting_down().await {
                return Ok(());
            }
            stop_from_journal(&state_dir, Nanos(limit)).await
        });
        runtime.shutdown_background();
        stopped
    });
    let Err(error) = stopped else { return ExitCode::SUCCESS };
    tracing::error!(%error, "failed to stop the tasks");
    ExitCode::FAILURE
}

/// Stops the tasks of an agent that is not running. `limit` is its `max_kill_timeout`.
pub async fn stop_from_journal(state_dir: &Path, limit: Nanos) -> io::Result<()> {
    let path = state_dir.join("client.db");
    if !path.exists() {
        return Ok(());
    }
    let recovered = journal::inspect(&path)
        .ok_or_else(|| io::Error::other(format!("failed to read {}", path.display())))?;
    let (drivers, mut targets) = (Drivers::new(Settings::default()), Vec::new());
    for (row, tasks) in recovered.allocs.values() {
        for (name, task) in tasks {
            let Some(stored) = task.handle.clone() else { continue };
            let Ok(driver) = drivers.any(&stored.driver) else { continue };
            let handle = driver.recover(stored).await;
            let grace = TaskRef::find(&row.alloc, name)
                .map_or(limit, |found| restrictions::kill_timeout(found.job, found.task, limit));
            if handle.is_alive() {
                targets.push(Target::new(&row.alloc, name, task, handle, grace));
            }
        }
    }
    for stage in [Stage::Workloads, Stage::StackedPlugins, Stage::Plugins] {
        stop(&targets, stage, None).await;
    }
    Ok(())
}
