//! Alerts.

use std::sync::Arc;

use stead_alert::{Alert, Event};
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

/// Reports a problem. Until it is resolved, further calls with its event and subject send nothing.
pub(super) async fn raise(_cx: &Maintenance, _alert: Alert) {}

/// Ends a problem and sends a recovery notice. Does nothing if the problem is not active.
pub(super) async fn resolve(_cx: &Maintenance, _event: Event, _subject: &str) {}

/// Reports a single event. A call with the event, subject and `id` of a recent one sends nothing.
pub(super) async fn notify(_cx: &Maintenance, _alert: Alert, _id: &str) {}

/// Ignores the failures of a job from now on, until [`unmute_job`] or for at most a day.
pub(super) async fn mute_job(_cx: &Maintenance, _namespace: &str, _id: &str) {}

/// Reports the new failures of a job again. Those before this call stay ignored.
pub(super) async fn unmute_job(_cx: &Maintenance, _namespace: &str, _id: &str) {}
