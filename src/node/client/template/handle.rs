//! Handle of a task's template runner.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_model::{Allocation, Index};
use tokio::sync::{mpsc, oneshot, watch};

use crate::alloc::health;

/// Environment variables from `env` templates, or the render error.
pub(super) type RenderResult = Result<BTreeMap<String, String>, String>;

/// Handle of a template runner. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub(crate) struct TemplateHandle {
    pub(super) requests: mpsc::Sender<oneshot::Sender<RenderResult>>,
    pub(super) alloc: watch::Sender<Arc<Allocation>>,
    pub(super) health: watch::Receiver<TemplateStatus>,
}

/// Render status, with the `AllocModifyIndex` that it refers to.
pub(crate) type TemplateStatus = (Index, health::TemplateHealth);

impl TemplateHandle {
    /// Subscribes to the render status.
    pub(crate) fn health(&self) -> watch::Receiver<TemplateStatus> {
        self.health.clone()
    }

    /// Renders all templates, waiting for their dependencies. They are watched from then on.
    pub(crate) async fn render(&self) -> RenderResult {
        let (reply, rendered) = oneshot::channel();
        // If the runner has exited, the reply channel reports that.
        drop(self.requests.send(reply).await);
        rendered.await.unwrap_or_else(|_| Err("the agent is stopping".to_owned()))
    }

    /// Passes on an in-place update, which may change the templates.
    pub(crate) fn update(&self, alloc: &Arc<Allocation>) {
        self.alloc.send_replace(Arc::clone(alloc));
    }
}
