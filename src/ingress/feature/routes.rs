//! Dispatches the HTTP routes of the ingress. `stead_http`'s route table has their permissions.

use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde_json::json;
use stead_http::feature_api::{FeatureRequest, FeatureResponse, IngressApi};
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::gauge::Gauge;
use stead_model::{Job, TaskGroup};
use stead_sys::error::ErrorKind;

use super::{Ingress, status};
use crate::agent::features::decode;
use crate::cluster::ingress::may_route;

impl IngressApi for Ingress {
    fn call<'a>(
        &'a self,
        request: FeatureRequest<'a>,
    ) -> BoxFuture<'a, NodeApiResult<FeatureResponse>> {
        serve(self, request).boxed()
    }

    fn refusal(&self, job: &Job) -> Option<String> {
        self.port_refusal(job)
    }

    fn drains(&self, group: &TaskGroup) -> bool {
        let settings = self.settings();
        let traefik = settings.traefik.is_some();
        settings.enabled && group.all_services().all(|service| may_route(&service.tags, traefik))
    }

    fn gauges(&self) -> BoxFuture<'_, Vec<Gauge>> {
        self.proxy.status().map(|status| super::metrics::gauges(&status)).boxed()
    }
}

async fn serve(ingress: &Ingress, request: FeatureRequest<'_>) -> NodeApiResult<FeatureResponse> {
    let value = match (request.method.as_str(), request.path) {
        ("GET", "ingress/status") => json!(status::read(ingress, &request).await?),
        ("GET", "client/ingress") => {
            json!(ingress.report(request.param("applied").parse().unwrap_or(0)).await)
        }
        ("GET", "client/ingress/logs") => return super::access_log::read(ingress, &request).await,
        ("PUT", "ingress/drain") => {
            ingress.drain(&decode(request.body)?).await;
            json!({})
        }
        (_, "ingress/ca" | "ingress/certificates" | "ingress/certificates/renew") => {
            super::certificates::api::serve(ingress, &request).await?
        }
        (_, path) => {
            let text = format!("unknown route `{path}`");
            return Err(NodeApiError { kind: ErrorKind::NotFound, text });
        }
    };
    Ok(FeatureResponse::Json(value))
}
