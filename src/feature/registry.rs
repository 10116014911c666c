//! Starts the features of an agent, and passes each request to the one that serves its path.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use stead_http::Router;
use stead_http::feature_api::{FeatureApi, FeatureRequest, FeatureResponse, JobOrigin};
use stead_http::node_api::NodeApiResult;
use stead_model::Job;

use super::Context;
use crate::agent::autoscaler::Autoscaler;
use crate::agent::connect::Connect;
use crate::agent::maintenance::Maintenance;
use crate::agent::mesh::Mesh;
use crate::agent::node_removal;

/// The features of one agent. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub(in crate::agent) struct Features {
    cx: Arc<Context>,
    pub autoscaler: Arc<Autoscaler>,
    pub connect: Arc<Connect>,
    pub maintenance: Arc<Maintenance>,
    pub mesh: Arc<Mesh>,
}

impl Features {
    pub(in crate::agent) fn new(cx: Arc<Context>) -> Self {
        Self {
            autoscaler: Autoscaler::new(&cx),
            connect: Connect::new(&cx),
            maintenance: Maintenance::new(&cx),
            mesh: Mesh::new(&cx),
            cx,
        }
    }

    /// Starts the features' work, which calls the agent's API through `routes`.
    pub(in crate::agent) fn start(&self, routes: Router) {
        self.cx.connect(routes);
        self.autoscaler.start();
        self.connect.start();
        self.maintenance.start();
        self.mesh.start();
    }
}

impl FeatureApi for Features {
    fn pin_images(&self, job: &mut Job, origin: JobOrigin) -> Result<Vec<String>, Vec<String>> {
        self.maintenance.pin_images(job, origin)
    }

    fn call<'a>(
        &'a self,
        request: FeatureRequest<'a>,
    ) -> BoxFuture<'a, NodeApiResult<FeatureResponse>> {
        let mut segments = request.path.split('/');
        match segments.find(|segment| !matches!(*segment, "client" | "node-call")) {
            Some("connect") => self.connect.serve(request).boxed(),
            Some("mesh") => self.mesh.serve(request).boxed(),
            Some("node") => node_removal::serve(&self.cx, request).boxed(),
            Some("scaling") => self.autoscaler.serve(request).boxed(),
            _ => self.maintenance.serve(request).boxed(),
        }
    }
}
