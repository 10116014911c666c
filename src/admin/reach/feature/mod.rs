//! The lists in the agent.

mod leader;
mod node;
mod routes;

use std::sync::Arc;

use stead_feature::{Context, Feature, Route};
use stead_ingress::feature::Ingress;
use tokio::sync::Mutex;

/// The lists of what apps could reach.
#[derive(Debug)]
pub struct Reach {
    cx: Arc<Context>,
    has_acls: bool,
    ingress: Option<Arc<Ingress>>,
    /// Held while the leader builds a response.
    listing: Mutex<()>,
    /// Held while the node reads its paths, so a hung disk blocks only one thread.
    inspecting: Arc<Mutex<()>>,
}

impl Reach {
    pub fn new(cx: &Arc<Context>, has_acls: bool) -> Self {
        Self {
            cx: Arc::clone(cx),
            has_acls,
            ingress: None,
            listing: Mutex::default(),
            inspecting: Arc::default(),
        }
    }

    /// Also lists the private routes of `ingress` that admit an app.
    #[must_use]
    pub fn with_ingress(self, ingress: &Arc<Ingress>) -> Self {
        Self { ingress: Some(Arc::clone(ingress)), ..self }
    }
}

impl Feature for Reach {
    fn routes() -> &'static [Route<Self>] {
        routes::ALL
    }
}
