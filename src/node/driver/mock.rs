//! `mock_driver`: simulated tasks for tests and benchmarks. Does not need root.
//!
//! Mock tasks exist only in the agent's memory, so they do not survive an agent restart.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map, Value};
use stead_sys::clock::unix_nanos;
use tokio::sync::watch;

use super::config::{Keys, Schema};
use super::context::TaskContext;
use super::plan::{MockPlan, Plan, PlanKind};
use super::shim::state_files::{ExitResult, StoredHandle};
use super::{DriverError, Fingerprint};
use crate::logs::Stream;
use crate::logs::rotate::{Policy, Writer};

const SCHEMA: Schema = Schema {
    driver: "mock_driver",
    known: &[
        "run_for",
        "exit_code",
        "exit_signal",
        "exit_err_msg",
        "start_error",
        "start_error_recoverable",
        "start_block_for",
        "kill_after",
        "signal_error",
        "stdout_string",
        "stdout_repeat",
    ],
    unsupported: &[],
};

pub(crate) fn plan(config: &Map<String, Value>) -> Result<Plan, DriverError> {
    let keys = Keys::check(&SCHEMA, config)?;
    let work = MockPlan {
        run_for_ms: keys.duration_ms("run_for")?,
        exit_code: read_i32(&keys, "exit_code")?,
        exit_signal: read_i32(&keys, "exit_signal")?,
        exit_err: keys.text("exit_err_msg")?,
        start_error: keys.text("start_error")?,
        start_error_recoverable: keys.flag("start_error_recoverable")?,
        start_block_for_ms: keys.duration_ms("start_block_for")?.unwrap_or(0),
        kill_after_ms: keys.duration_ms("kill_after")?.unwrap_or(0),
        signal_error: keys.text("signal_error")?,
        stdout: keys.text("stdout_string")?.unwrap_or_default(),
        stdout_repeat: keys.unsigned("stdout_repeat")?.unwrap_or(0),
    };
    Ok(Plan::new(PlanKind::Mock(work)))
}

fn read_i32(keys: &Keys<'_>, key: &str) -> Result<i32, DriverError> {
    let number = keys.integer(key)?.unwrap_or(0);
    i32::try_from(number).map_err(|_| keys.invalid(key, "is out of range"))
}

pub(crate) fn fingerprint() -> Fingerprint {
    Fingerprint {
        attributes: BTreeMap::from([("driver.mock_driver".to_owned(), "1".to_owned())]),
        detected: true,
        healthy: true,
        description: "Healthy".to_owned(),
    }
}

/// Signal delivered to a mock task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PendingSignal {
    Nothing,
    Signal(i32),
    Kill,
}

/// A simulated task.
#[derive(Debug, Clone)]
pub(crate) struct MockTask {
    stored: StoredHandle,
    plan: Arc<MockPlan>,
    started_at: i64,
    started: tokio::time::Instant,
    pending_signal: watch::Sender<PendingSignal>,
    exited: watch::Sender<Option<ExitResult>>,
}

pub(crate) async fn start(
    plan: MockPlan,
    stored: StoredHandle,
    context: &TaskContext,
) -> Result<MockTask, DriverError> {
    tokio::time::sleep(Duration::from_millis(plan.start_block_for_ms)).await;
    if let Some(reason) = &plan.start_error {
        return Err(DriverError::Start { task: stored.task, reason: reason.clone() });
    }
    if !plan.stdout.is_empty() {
        write_output(&plan, context).map_err(|source| DriverError::State {
            task: stored.task.clone(),
            doing: "write output to",
            path: context.dirs.logs.clone(),
            source,
        })?;
    }
    let task = MockTask {
        stored,
        plan: Arc::new(plan),
        started_at: unix_nanos(),
        started: tokio::time::Instant::from_std(stead_sys::clock::monotonic()),
        pending_signal: watch::channel(PendingSignal::Nothing).0,
        exited: watch::channel(None).0,
    };
    Ok(task)
}

fn write_output(plan: &MockPlan, context: &TaskContext) -> std::io::Result<()> {
    if context.logs.disabled {
        return Ok(());
    }
    let policy = Policy {
        max_files: context.logs.max_files.into(),
        max_file_size: u64::from(context.logs.max_file_size_mb) << 20,
    };
    let mut log = Writer::open(&context.dirs.logs, &context.task, Stream::Stdout, policy)?;
    (0..=plan.stdout_repeat).try_for_each(|_| log.write(plan.stdout.as_bytes()))
}

/// Returns an already exited task, because mock tasks do not survive an agent restart.
pub(crate) fn recover(stored: StoredHandle) -> MockTask {
    let exited = ExitResult {
        exit_code: 1,
        signal: 0,
        oom_killed: false,
        err: Some("mock tasks do not survive an agent restart".to_owned()),
        finished_at: unix_nanos(),
    };
    MockTask {
        stored,
        plan: Arc::default(),
        started_at: 0,
        started: tokio::time::Instant::from_std(stead_sys::clock::monotonic()),
        pending_signal: watch::channel(PendingSignal::Nothing).0,
        exited: watch::channel(Some(exited)).0,
    }
}

impl MockTask {
    pub(crate) fn stored(&self) -> StoredHandle {
        self.stored.clone()
    }

    pub(crate) fn started_at(&self) -> i64 {
        self.started_at
    }

    pub(crate) fn signal(&self, signal: i32) -> Result<(), DriverError> {
        let task = self.stored.task.clone();
        if let Some(reason) = &self.plan.signal_error {
            let source = std::io::Error::other(reason.clone());
            return Err(DriverError::Signal { task, signal, source });
        }
        if self.exited.borrow().is_some() {
            return Err(DriverError::NotRunning { task });
        }
        self.pending_signal.send_replace(PendingSignal::Signal(signal));
        Ok(())
    }

    pub(crate) fn kill(&self) {
        self.pending_signal.send_replace(PendingSignal::Kill);
    }

    /// Simulates the task inside each caller. The first caller to reach the exit publishes the
    /// result to the others.
    pub(crate) async fn wait(&self) -> ExitResult {
        let known = self.exited.borrow().clone();
        if let Some(exited) = known {
            return exited;
        }
        let mut pending_signal = self.pending_signal.subscribe();
        let mut exited = self.exited.subscribe();
        let end = self.plan.run_for_ms.map(|ms| self.started + Duration::from_millis(ms));
        let run_timer = async {
            match end {
                Some(end) => tokio::time::sleep_until(end).await,
                None => std::future::pending().await,
            }
        };
        let result = tokio::select! {
            Ok(published) = exited.wait_for(Option::is_some) => return published.clone().unwrap_or_else(|| self.result(0)),
            () = run_timer => self.result(0),
            signal = self.wait_for_signal(&mut pending_signal) => self.result(signal),
        };
        self.exited.send_if_modified(|published| {
            let first = published.is_none();
            published.get_or_insert_with(|| result.clone());
            first
        });
        self.exited.borrow().clone().unwrap_or(result)
    }

    async fn wait_for_signal(&self, pending_signal: &mut watch::Receiver<PendingSignal>) -> i32 {
        let received = pending_signal
            .wait_for(|pending_signal| *pending_signal != PendingSignal::Nothing)
            .await
            .map(|pending_signal| *pending_signal);
        let signal = match received {
            Ok(PendingSignal::Signal(signal)) => signal,
            Ok(PendingSignal::Kill | PendingSignal::Nothing) | Err(_) => libc::SIGKILL,
        };
        if signal != libc::SIGKILL {
            tokio::time::sleep(Duration::from_millis(self.plan.kill_after_ms)).await;
        }
        signal
    }

    fn result(&self, killed_by: i32) -> ExitResult {
        let (exit_code, signal) = match killed_by {
            0 => (self.plan.exit_code, self.plan.exit_signal),
            // As in Nomad, a mock task that handles its stop signal exits successfully.
            signal if signal != libc::SIGKILL => (0, 0),
            signal => (128 + signal, signal),
        };
        ExitResult {
            exit_code,
            signal,
            oom_killed: false,
            err: self.plan.exit_err.clone().filter(|_| killed_by == 0),
            finished_at: unix_nanos(),
        }
    }
}
