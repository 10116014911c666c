//! The built-in autoscaler. It runs on the leader, and only if that server's configuration enables
//! it. `stead_autoscaler` makes the decisions.
//!
//! ```text
//! jobs ──┐                        ┌── `sources`: allocation statistics, Prometheus
//!        ├─▶ `leader` ─▶ `worker` ┼── `groups`, `nodes`: the targets
//! files ─┘  (`policies`)  (each)  └── `history`: the changes, in the store
//! ```

mod groups;
mod history;
mod leader;
mod nodes;
mod policies;
mod sources;
mod status;
mod worker;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::FutureExt as _;
use stead_autoscaler::prometheus::Prometheus;
use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::NodeApiResult;
use stead_model::Timestamp;
use stead_sys::clock;
use stead_view::AutoscalerPolicy;

use self::nodes::Nodes;
pub(super) use self::policies::warnings;
use self::policies::{Key, PolicyFiles};
use super::features::{Context, respond, unknown_route};

#[derive(Debug)]
pub(super) struct Autoscaler {
    cx: Arc<Context>,
    nodes: Nodes,
    files: Arc<PolicyFiles>,
    /// By the label of the `apm` block.
    prometheus: BTreeMap<String, Prometheus>,
    /// The latest evaluation of each policy in this term.
    reports: Mutex<BTreeMap<Key, AutoscalerPolicy>>,
}

impl Autoscaler {
    pub(super) fn new(cx: &Arc<Context>) -> Arc<Self> {
        let settings = &cx.config.autoscaler;
        // The configuration has been validated.
        let prometheus = settings.sources.iter().filter_map(|(label, plugin)| {
            Some((label.clone(), Prometheus::new(&plugin.config).ok()?))
        });
        Arc::new(Self {
            cx: Arc::clone(cx),
            nodes: Nodes::new(cx),
            files: PolicyFiles::new(settings),
            prometheus: prometheus.collect(),
            reports: Mutex::default(),
        })
    }

    pub(super) fn start(self: &Arc<Self>) {
        if self.cx.config.autoscaler.enabled {
            self.cx.while_leading("autoscaler", self, |it, store| leader::run(it, store).boxed());
        }
    }

    pub(super) async fn serve(
        self: &Arc<Self>,
        request: FeatureRequest<'_>,
    ) -> NodeApiResult<FeatureResponse> {
        match request.path {
            "scaling/status" => respond(&status::read(self, request).await?),
            _ => Err(unknown_route(&request)),
        }
    }

    fn reports(&self) -> MutexGuard<'_, BTreeMap<Key, AutoscalerPolicy>> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn now() -> Timestamp {
    Timestamp(clock::unix_nanos())
}
