//! Keeps the rules of [`crate::undeclared`] while a task is in the host's network.

use std::fs;

use super::{Actor, log};
use crate::error::NetworkError;
use crate::undeclared::HostTasks;

impl Actor {
    /// See [`crate::Network::filter_undeclared`].
    pub(super) fn filter_undeclared(&mut self, mut tasks: HostTasks) -> Result<(), NetworkError> {
        tasks.allocs.extend(self.host_tasks.allocs.iter().cloned());
        self.host_tasks = tasks;
        if self.host_tasks.allocs.is_empty() {
            return Ok(());
        }
        self.record_host_tasks();
        self.sync_filter(None)
    }

    pub(super) fn forget_host_tasks(&mut self, alloc_id: &str) {
        if self.host_tasks.allocs.remove(alloc_id) && self.host_tasks.allocs.is_empty() {
            self.sync_filter(None).unwrap_or_else(|error| log(&error));
            self.record_host_tasks();
        }
    }

    /// Records whether the rules exist, so that a next agent that does not need them removes them.
    pub(super) fn record_host_tasks(&self) {
        let file = self.config.host_tasks_file();
        if self.host_tasks.allocs.is_empty() {
            fs::remove_file(file).unwrap_or_default();
        } else if let Err(error) =
            fs::create_dir_all(&self.config.runtime_dir).and_then(|()| fs::write(&file, ""))
        {
            tracing::warn!(%error, file = %file.display(), "network: failed to record the filter of undeclared ports");
        }
    }
}
