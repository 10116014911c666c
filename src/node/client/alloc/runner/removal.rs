//! Removes the allocation from the node, once its tasks have stopped.

use stead_sys::error;

use super::{CleanupState, Runner};
use crate::alloc::background::remove;
use crate::alloc::lifecycle::Action;
use crate::alloc::retain;
use crate::task::lifecycle::ShutdownDelay;

impl Runner {
    /// Like [`Self::begin_removal`], but keeps the data for the next agent.
    pub(super) fn uninstall(&mut self) -> Vec<Action> {
        let runs_again = !self.row.ended && !self.should_stop();
        if !self.row.doomed
            && let Err(error) = retain::mark(&self.client, &self.row.alloc, runs_again)
        {
            self.log_cleanup_errors(&[error::chain(&error)]);
            self.cleanup = CleanupState::Finished;
            return Vec::new();
        }
        self.begin_removal()
    }

    pub(super) fn begin_removal(&mut self) -> Vec<Action> {
        self.row.doomed = true;
        self.save();
        if self.row.ended {
            self.destroy();
            return Vec::new();
        }
        self.stop(ShutdownDelay::Skip)
    }

    pub(super) fn log_cleanup_errors(&self, failures: &[String]) {
        for failure in failures {
            tracing::warn!(alloc = %self.row.alloc.id, %failure, "failed to clean up the allocation");
        }
    }

    pub(super) fn remove_from_journal(&mut self) {
        self.cleanup = CleanupState::Finished;
        if let Err(error) = retain::journal_removal(&self.client, &self.row) {
            tracing::warn!(alloc = %self.row.alloc.id, error = %error::chain(&error), "failed to remove the allocation from the journal");
        }
    }

    pub(super) fn destroy(&mut self) {
        if self.cleanup != CleanupState::Pending {
            return;
        }
        self.cleanup = CleanupState::Removing;
        self.background.push(Box::pin(remove(self.setup_args())));
    }
}
