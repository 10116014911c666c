//! Deployments from git as a feature of the agent.
//!
//! - `record` is the stored state of a repository, which `routes` and `settings` change.
//! - `leader` follows each branch, and proposes its commits as changes of the grantor.
//! - `node` stores files and images on the node of a project.

mod leader;
mod node;
mod record;
mod routes;
mod settings;

use std::ops::Deref;
use std::sync::Arc;

use stead_alert::feature::Alerts;
use stead_feature::{Context, Feature, Route, fail};
use stead_http::node_api::NodeApiError;
use stead_operation::feature::Engine;
use stead_sys::error::ErrorKind;
use tokio::sync::{Mutex, Semaphore};

/// Maximum number of commits on the leader's disk.
const MAX_CHECKOUTS: usize = 4;

/// The repositories of one agent.
#[derive(Debug)]
pub struct Git {
    cx: Arc<Context>,
    alerts: Arc<Alerts>,
    /// Held from the read of a record to its write.
    changing: Mutex<()>,
    checkouts: Semaphore,
    /// Held while this node changes a volume, which continues if the leader's request is cancelled.
    writing: Arc<Mutex<()>>,
}

impl Deref for Git {
    type Target = Context;

    fn deref(&self) -> &Context {
        &self.cx
    }
}

impl Feature for Git {
    fn routes() -> &'static [Route<Self>] {
        routes::ALL
    }

    fn start(self: Arc<Self>) {
        if let Err(error) = stead_sys::remove_tree::remove(&crate::fetch::scratch_root(&self)) {
            tracing::warn!(%error, "failed to remove temporary files of git");
        }
        self.while_leading("git", &self, |it, store| Box::pin(leader::lead(it, store)));
    }
}

impl Git {
    pub fn new(cx: &Arc<Context>, alerts: &Arc<Alerts>, _engine: &Arc<Engine>) -> Self {
        Self {
            cx: Arc::clone(cx),
            alerts: Arc::clone(alerts),

            changing: Mutex::default(),
            checkouts: Semaphore::new(MAX_CHECKOUTS),
            writing: Arc::default(),
        }
    }
}

fn invalid(text: impl Into<String>) -> NodeApiError {
    fail(ErrorKind::Invalid, text)
}

fn file_error(error: &std::io::Error) -> NodeApiError {
    fail(ErrorKind::Internal, format!("failed to store the files: {error}"))
}
