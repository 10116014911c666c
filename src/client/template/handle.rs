//! ◇ The templates of a task, as others see them.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_model::{Allocation, Index};
use tokio::sync::{mpsc, oneshot, watch};

use crate::alloc::health;

/// The variables that templates give to their task's environment, or why there are none.
pub(super) type Rendered = Result<BTreeMap<String, String>, String>;

/// The templates of a task. Clones are the same ones.
#[derive(Debug, Clone)]
pub(crate) struct Templates {
    pub(super) requests: mpsc::Sender<oneshot::Sender<Rendered>>,
    pub(super) alloc: watch::Sender<Arc<Allocation>>,
    pub(super) health: watch::Receiver<Looked>,
}

/// How the templates are, and which change of the allocation they are of.
pub(crate) type Looked = (Index, health::Templates);

impl Templates {
    /// How they are.
    pub(crate) fn health(&self) -> watch::Receiver<Looked> {
        self.health.clone()
    }

    /// Renders all of them, and waits until everything is known that they need. From then on they are watched.
    pub(crate) async fn render(&self) -> Rendered {
        let (reply, rendered) = oneshot::channel();
        // Whoever does not take it has ended, and the answer says so.
        drop(self.requests.send(reply).await);
        rendered.await.unwrap_or_else(|_| Err("the agent stops".to_owned()))
    }

    /// The servers changed the allocation in place: its templates may read differently.
    pub(crate) fn update(&self, alloc: &Arc<Allocation>) {
        self.alloc.send_replace(Arc::clone(alloc));
    }
}
