//! Suspends a task runner while [`crate::halt`] stops its process. The runner then neither restarts
//! the task nor records its exit.

use futures::StreamExt as _;
use stead_sys::tasks::CancellationToken;
use tokio::sync::oneshot;

use super::{Completion, Event, Runner};
use crate::context;
use crate::halt::Target;
use crate::task::lifecycle::ShutdownDelay;

impl Runner {
    /// Returns false when the agent stops. After `release`, the task is stopped for good.
    pub(super) async fn suspend(
        &mut self,
        reply: oneshot::Sender<Target>,
        release: &CancellationToken,
        stop: &CancellationToken,
    ) -> bool {
        self.finish_start().await;
        if let Some(handle) = self.handle.clone().filter(|_| !self.row.is_over) {
            let grace = self.lifecycle.kill_timeout();
            // The caller may have timed out.
            drop(reply.send(Target::new(&self.alloc, &self.task, &self.row, handle, grace)));
        } else {
            drop(reply);
        }
        let mut completions = Vec::new();
        loop {
            tokio::select! {
                biased;
                () = release.cancelled() => break,
                () = stop.cancelled() => return false,
                // Other waiters for the exit depend on the progress of this runner's waiter.
                Some(completion) = self.background.next() => completions.push(completion),
            }
        }
        // Poststop tasks still run, and CSI plugins must unmount the volumes of the others.
        if !self.lifecycle.is_waiting() && !self.alloc.is_csi_plugin() {
            self.step(Event::Kill { because: None, delay: ShutdownDelay::Skip });
        }
        for completion in completions {
            self.complete(completion);
        }
        true
    }

    pub(super) async fn finish_start(&mut self) {
        while self.lifecycle.is_starting()
            && let Some(completion) = self.background.next().await
        {
            self.complete(completion);
        }
    }

    pub(super) fn complete(&mut self, completion: Completion) {
        if let Some(event) = self.on_completion(completion) {
            self.step(event);
        }
        self.publish();
    }

    pub(super) fn step(&mut self, event: Event) {
        let actions = self.lifecycle.step(event, context::step_clock());
        self.perform_all(actions);
    }
}
