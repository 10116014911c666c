//! Consul Connect without Envoy, as a feature of the agent.
//!
//! ```text
//! leader: jobs, services, intentions ───feed────▶ `node`, in each client's agent ──table──▶ proxy
//!    └── CA ◀──────── certificate requests ─────────┘
//! ```
//!
//! The CA and the intentions are records of the `Store`. The leader runs no activity of its own: it
//! only responds to nodes and to the API.

mod leader;
mod node;
mod routes;

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use stead_feature::{Context, Feature, Route, StopPhase};
use tokio::sync::Semaphore;

/// The Connect services of one agent.
#[derive(Debug)]
pub struct Connect {
    cx: Arc<Context>,
    node: Arc<node::Node>,
    /// Its only permit allows a change of the intentions.
    writer: Semaphore,
}

impl Feature for Connect {
    fn routes() -> &'static [Route<Self>] {
        routes::ALL
    }

    fn start(self: Arc<Self>) {
        self.node.start();
    }

    fn stop(&self, phase: StopPhase) -> BoxFuture<'_, ()> {
        async move {
            if phase == StopPhase::AfterTasks {
                self.node.stop_proxy().await;
            }
        }
        .boxed()
    }
}

impl Connect {
    pub fn new(cx: &Arc<Context>) -> Self {
        Self { cx: Arc::clone(cx), node: node::Node::new(cx), writer: Semaphore::new(1) }
    }

    /// Returns the access of the native task of this node that has `token`.
    pub fn session(&self, token: &str) -> Option<Box<dyn stead_consul::api::connect::Session>> {
        self.node.session(token)
    }
}
