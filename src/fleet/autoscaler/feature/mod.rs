//! The autoscaler as a feature of the agent. It runs on the leader, and only if that server's
//! configuration enables it.
//!
//! ```text
//! jobs ──┐                        ┌── `sources`: allocation statistics, Prometheus
//!        ├─▶ `leader` ─▶ `worker` ┼── `groups`, `nodes`: the targets
//! files ─┘  (`policies`)  (each)  └── `history`: the changes, in the store
//! ```

mod leader;
mod policies;
mod routes;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::FutureExt as _;
use stead_feature::{Context, Feature, Route};
use stead_model::{Job, Timestamp};
use stead_state::State;
use stead_sys::clock;
use stead_sys::sort::CollectMap as _;
use stead_view::AutoscalerPolicy;

use self::leader::nodes::Nodes;
use self::policies::{Key, PolicyFiles};
use crate::prometheus::Prometheus;
use crate::settings::Settings;

/// The autoscaler of one agent.
#[derive(Debug)]
pub struct Autoscaler {
    cx: Arc<Context>,
    settings: Settings,
    nodes: Nodes,
    files: Arc<PolicyFiles>,
    /// By the label of the `apm` block.
    prometheus: BTreeMap<String, Prometheus>,
    /// The latest evaluation of each policy in this term.
    reports: Mutex<BTreeMap<Key, AutoscalerPolicy>>,
}

impl Feature for Autoscaler {
    fn routes() -> &'static [Route<Self>] {
        routes::ALL
    }

    fn start(self: Arc<Self>) {
        if self.settings.enabled {
            self.cx.while_leading("autoscaler", &self, |it, store| leader::run(it, store).boxed());
        }
    }

    fn warnings(&self, job: &Job, _state: Option<&State>) -> Vec<String> {
        policies::warnings(job, &self.settings)
    }
}

impl Autoscaler {
    pub fn new(cx: &Arc<Context>, settings: &Settings) -> Self {
        // The configuration has been validated.
        let prometheus = settings.sources.iter().filter_map(|(label, plugin)| {
            Some((label.clone(), Prometheus::new(&plugin.config).ok()?))
        });
        Self {
            cx: Arc::clone(cx),
            settings: settings.clone(),
            nodes: Nodes::new(cx, settings),
            files: PolicyFiles::new(settings),
            prometheus: prometheus.collect_map(),
            reports: Mutex::default(),
        }
    }

    fn reports(&self) -> MutexGuard<'_, BTreeMap<Key, AutoscalerPolicy>> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn now() -> Timestamp {
    Timestamp(clock::unix_nanos())
}
