//! The catalog in the agent. The leader serves all routes, and works only during requests.

mod leader;
mod routes;

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_feature::{Context, Feature, Route};
use tokio::sync::Mutex;

/// The catalog of apps.
pub struct Apps {
    cx: Arc<Context>,
    /// The last download of each index, by name. Never held across an await.
    attempts: Mutex<BTreeMap<String, leader::indexes::Attempt>>,
    /// Held while an index is downloaded, added or removed.
    changing: Mutex<()>,
    /// The secret from which generated values follow. Each installation replaces it. Held during
    /// an installation.
    seed: Mutex<Option<String>>,
}

stead_sys::redacted_debug!(Apps);

impl Apps {
    pub fn new(cx: &Arc<Context>) -> Self {
        Self {
            cx: Arc::clone(cx),
            attempts: Mutex::default(),
            changing: Mutex::default(),
            seed: Mutex::default(),
        }
    }
}

impl Feature for Apps {
    fn routes() -> &'static [Route<Self>] {
        routes::ALL
    }
}
