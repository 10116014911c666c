//! A node's part of backups and updates.

use std::sync::Arc;

use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::NodeApiResult;

use super::{Maintenance, unknown_route};

/// The state in memory.
#[derive(Debug, Default)]
pub(super) struct Volumes {}

/// Serves a request.
pub(super) async fn serve(
    _cx: &Arc<Maintenance>,
    request: FeatureRequest<'_>,
) -> NodeApiResult<FeatureResponse> {
    Err(unknown_route(&request))
}

/// Completes or undoes the work that the previous agent left.
pub(super) async fn recover(_cx: &Arc<Maintenance>) {}
