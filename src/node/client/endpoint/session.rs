//! Sessions with a container, and its counters for `compose stats`.

use serde_json::{Value, json};
use stead_docker::Host;
use stead_driver::{ExecSession, Operation};

use super::{ClientEndpoint, blocking};
use crate::docker_api::usage;
use crate::error::ClientError;
use crate::task::files;
use crate::volume::access::StartPermit;
use crate::volume::guard;

impl ClientEndpoint {
    /// Starts an operation on a task. Keep the second value until the session ends: it keeps a
    /// restore from replacing the volumes during a copy, and the app from falling asleep.
    pub async fn session(
        &self,
        alloc: &str,
        task: &str,
        operation: &Operation,
    ) -> Result<(ExecSession, impl Send + use<>), ClientError> {
        let awake = self.wake_for_operator(alloc).await;
        let is_copy = matches!(operation, Operation::Read { .. } | Operation::Write { .. });
        let handle = match self.driver_handle(alloc, task) {
            Err(ClientError::NotRunning) if is_copy => {
                let (runner, alloc) = (self.runner(alloc)?, self.alloc(alloc)?);
                let runner = runner.tasks.get(task).ok_or(ClientError::TaskNotFound)?;
                let opened = files::open(&self.client, &alloc, task, runner, operation).await;
                return opened.map(|(session, permit)| (session, (permit, awake)));
            }
            handle => handle?,
        };
        let permit = if matches!(operation, Operation::Write { .. }) {
            self.client.volume_access.admit(guard::sources(&handle), drop).await
        } else {
            StartPermit::default()
        };
        Ok((handle.session(operation).await.map_err(ClientError::Driver)?, (permit, awake)))
    }

    /// Returns the cumulative counters and the memory of a running task.
    pub async fn usage(&self, alloc: &str, task: &str) -> Result<Value, ClientError> {
        let handle = self.driver_handle(alloc, task)?;
        let total = self.node().attributes.get("memory.totalbytes").and_then(|it| it.parse().ok());
        let host = Host { memory_bytes: total.unwrap_or(0), ..Host::default() };
        let used =
            blocking(move || usage::read(&handle, &host).ok_or(ClientError::NotRunning)).await?;
        let [read, written] = used.disk_bytes.unwrap_or_default();
        Ok(json!({
            "Time": used.time.0,
            "CpuNanos": used.cpu_nanos,
            "MemoryBytes": used.memory_bytes.saturating_sub(used.inactive_cache_bytes),
            "MemoryLimitBytes": used.memory_limit_bytes,
            "ReceivedBytes": used.interfaces.iter().map(|it| it.received[0]).sum::<u64>(),
            "SentBytes": used.interfaces.iter().map(|it| it.sent[0]).sum::<u64>(),
            "ReadBytes": read,
            "WrittenBytes": written,
            "Threads": used.threads,
        }))
    }
}
