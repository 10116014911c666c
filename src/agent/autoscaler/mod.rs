//! The built-in autoscaler.

mod nodes;

use std::sync::Arc;

use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::NodeApiResult;

use super::features::{Context, unknown_route};

#[derive(Debug)]
pub(super) struct Autoscaler {
    cx: Arc<Context>,
}

impl Autoscaler {
    pub(super) fn new(cx: &Arc<Context>) -> Arc<Self> {
        Arc::new(Self { cx: Arc::clone(cx) })
    }

    pub(super) fn start(self: &Arc<Self>) {}

    pub(super) async fn serve(
        self: &Arc<Self>,
        request: FeatureRequest<'_>,
    ) -> NodeApiResult<FeatureResponse> {
        Err(unknown_route(&request))
    }
}
