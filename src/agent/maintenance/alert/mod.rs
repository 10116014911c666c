//! Alerts.

use std::sync::Arc;

use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::NodeApiResult;

use super::{Maintenance, unknown_route};

/// The state in memory.
#[derive(Debug, Default)]
pub(super) struct Alerts {}

/// Serves a request.
pub(super) async fn serve(
    _cx: &Arc<Maintenance>,
    request: FeatureRequest<'_>,
) -> NodeApiResult<FeatureResponse> {
    Err(unknown_route(&request))
}

/// Does the work of the leader during one term.
pub(super) async fn lead(_cx: &Arc<Maintenance>, _store: &super::Store) {
    std::future::pending().await
}

/// Reports a lost quorum, which no leader can.
pub(super) async fn watch_quorum(_cx: &Arc<Maintenance>) {}
