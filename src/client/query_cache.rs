//! Caches server query results for frequent readers such as the DNS server. Each entry is kept
//! current by one blocking query.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use stead_model::NodeId;
use stead_sys::tasks::{Stop, Tasks};
use stead_sys::{clock, error};
use tokio::sync::watch;
use tokio_util::sync::DropGuard;

use super::upstream::{Question, Told, Upstream, retry_after};

/// Maximum number of live queries. Beyond it, the least recently used is evicted.
const OPEN: usize = 1024;
/// An entry unused for this long is evicted when its query next returns.
const KEEP: Duration = Duration::from_mins(5);
/// Time to wait for the first result of a query.
const PATIENCE: Duration = Duration::from_secs(2);

/// Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub(crate) struct Learned {
    upstream: Arc<dyn Upstream>,
    node: NodeId,
    tasks: Tasks,
    /// Never held across an await.
    open: Arc<Mutex<HashMap<Question, Open>>>,
}

#[derive(Debug)]
struct Open {
    told: watch::Receiver<Option<Arc<Told>>>,
    asked: Instant,
    _stops_with_it: DropGuard,
}

impl Learned {
    pub(crate) fn new(upstream: Arc<dyn Upstream>, node: NodeId, tasks: Tasks) -> Self {
        Self { upstream, node, tasks, open: Arc::default() }
    }

    /// Returns the latest result, or `None` if the first one does not arrive in time.
    pub(crate) async fn ask(&self, question: Question) -> Option<Arc<Told>> {
        let mut told = self.follow(question);
        let known = told.borrow().clone();
        if known.is_some() {
            return known;
        }
        let first = tokio::time::timeout(PATIENCE, told.wait_for(Option::is_some)).await;
        first.ok()?.ok()?.clone()
    }

    fn follow(&self, question: Question) -> watch::Receiver<Option<Arc<Told>>> {
        let asked = clock::monotonic();
        let mut open = self.open();
        if let Some(known) = open.get_mut(&question) {
            known.asked = asked;
            return known.told.clone();
        }
        if open.len() >= OPEN {
            let oldest = open.iter().min_by_key(|(_, known)| known.asked);
            let oldest = oldest.map(|(question, _)| question.clone());
            drop(oldest.and_then(|oldest| open.remove(&oldest)));
        }
        let stop = self.tasks.stop_token().child_token();
        let (tell, told) = watch::channel(None);
        let learning = self.clone().learn(question.clone(), tell, stop.clone());
        self.tasks.spawn("learn", learning);
        let known = Open { told: told.clone(), asked, _stops_with_it: stop.drop_guard() };
        open.insert(question, known);
        told
    }

    fn open(&self) -> MutexGuard<'_, HashMap<Question, Open>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn learn(self, question: Question, tell: watch::Sender<Option<Arc<Told>>>, stop: Stop) {
        let (mut after, mut failures) = (0, 0);
        loop {
            let asked = self.upstream.learn(&self.node, question.clone(), after);
            // Cancel safe: the query is read-only.
            let Some(answer) = stop.run_until_cancelled(asked).await else { return };
            match answer {
                Ok((index, told)) => {
                    (after, failures) = (index, 0);
                    tell.send_replace(Some(Arc::new(told)));
                }
                // Keep serving the stale result while the servers are unreachable.
                Err(error) => {
                    tracing::debug!(error = %error::chain(&error), ?question, "cached server query failed");
                    failures += 1;
                    let pause = tokio::time::sleep(retry_after(failures));
                    if stop.run_until_cancelled(pause).await.is_none() {
                        return;
                    }
                }
            }
            let mut open = self.open();
            let is_idle = |known: &Open| known.asked.elapsed() > KEEP;
            if open.get(&question).is_none_or(is_idle) {
                open.remove(&question);
                return;
            }
        }
    }
}
