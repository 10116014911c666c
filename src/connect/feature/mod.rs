//! Consul Connect without Envoy.
//!
//! ```text
//! leader: jobs, services, intentions ──catalog──▶ `node`, in each client's agent ──table──▶ proxy
//!    └── CA ◀──────── certificate requests ─────────┘
//! ```
//!
//! The CA and the intentions are records of the `Store`. The leader runs no activity of its own: it
//! only responds to nodes and to the API.

mod intentions;
mod leader;
mod node;
mod scan;
mod status;

use std::sync::Arc;

use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::NodeApiResult;
use tokio::sync::Semaphore;

use super::features::{Context, respond, unknown_route};

#[derive(Debug)]
pub(super) struct Connect {
    cx: Arc<Context>,
    node: Arc<node::Node>,
    /// Its only permit allows a change of the intentions.
    writer: Semaphore,
}

impl Connect {
    pub(super) fn new(cx: &Arc<Context>) -> Arc<Self> {
        Arc::new(Self { cx: Arc::clone(cx), node: node::Node::new(cx), writer: Semaphore::new(1) })
    }

    pub(super) fn start(self: &Arc<Self>) {
        self.node.start();
    }

    /// Stops the proxy, after a shutdown has stopped the tasks. Otherwise it keeps running.
    pub(super) async fn stop_proxy(&self) {
        self.node.stop_proxy().await;
    }

    pub(super) async fn serve(
        self: &Arc<Self>,
        request: FeatureRequest<'_>,
    ) -> NodeApiResult<FeatureResponse> {
        let cx = &self.cx;
        match (request.method.as_str(), request.path) {
            ("GET", "connect/status") => respond(&status::read(cx, &request).await?),
            ("GET", "connect/intentions") => intentions::read(&cx.store()?, &request),
            ("PUT", "connect/intentions") => {
                let _permit = self.writer.acquire().await;
                intentions::put(&cx.store()?, &request).await
            }
            ("DELETE", "connect/intentions") => {
                let _permit = self.writer.acquire().await;
                intentions::delete(&cx.store()?, &request).await
            }
            ("GET", "client/connect") => respond(&self.node.status().await),
            ("PUT", "node-call/connect/catalog") => leader::catalog(&cx.store()?, request).await,
            ("PUT", "node-call/connect/sign") => leader::sign(&cx.store()?, request).await,
            _ => Err(unknown_route(&request)),
        }
    }
}
