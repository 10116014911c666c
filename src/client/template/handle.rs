//! Handle of a task's template runner.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_model::{Allocation, Index};
use tokio::sync::{mpsc, oneshot, watch};

use crate::alloc::health;

/// Environment variables from `env` templates, or the render error.
pub(super) type Rendered = Result<BTreeMap<String, String>, String>;

/// Handle of a template runner. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub(crate) struct Templates {
    pub(super) requests: mpsc::Sender<oneshot::Sender<Rendered>>,
    pub(super) alloc: watch::Sender<Arc<Allocation>>,
    pub(super) health: watch::Receiver<Looked>,
}

/// Render status, with the `AllocModifyIndex` that it refers to.
pub(crate) type Looked = (Index, health::Templates);

impl Templates {
    /// Subscribes to the render status.
    pub(crate) fn health(&self) -> watch::Receiver<Looked> {
        self.health.clone()
    }

    /// Renders all templates, waiting for their dependencies. They are watched from then on.
    pub(crate) async fn render(&self) -> Rendered {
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
