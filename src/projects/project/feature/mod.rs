//! The state in memory, and the implementation of [`Feature`].

mod leader;
mod routes;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use futures::future::BoxFuture;
use stead_feature::{Context, Feature, Route};
use stead_http::feature_api::RevertGuard;
use stead_http::node_api::NodeApiResult;
use stead_model::{Job, JobKey};
use tokio::sync::OwnedMutexGuard;

use crate::follow;

/// The stored projects of a cluster.
#[derive(Debug)]
pub struct Projects {
    pub(crate) cx: Arc<Context>,
    locks: Mutex<BTreeMap<JobKey, Weak<tokio::sync::Mutex<()>>>>,
}

impl Projects {
    pub fn new(cx: &Arc<Context>) -> Self {
        Self { cx: Arc::clone(cx), locks: Mutex::default() }
    }

    /// Waits for the other changes of a project on this server.
    pub async fn lock(&self, key: &JobKey) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
            locks.retain(|_, lock| lock.strong_count() > 0);
            let lock = locks.get(key).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(key.clone(), Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }
}

impl Feature for Projects {
    fn routes() -> &'static [Route<Self>] {
        routes::ALL
    }

    fn start(self: Arc<Self>) {
        self.cx.while_leading("projects", &self, |it, store| Box::pin(leader::follow(it, store)));
        self.cx.while_leading("project-adoption", &self, |it, store| {
            Box::pin(leader::adopt(it, store))
        });
    }

    fn prepare_revert<'a>(
        &'a self,
        job: &'a Job,
        author: &'a str,
    ) -> BoxFuture<'a, NodeApiResult<RevertGuard>> {
        Box::pin(follow::prepare_revert(self, job, author))
    }
}
