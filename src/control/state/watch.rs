//! Publishes the current state snapshot, wakes blocking queries and feeds the event stream.
//!
//! A waiter registers for topics. A change wakes only the waiters of its topics, and costs nothing
//! if there are none. A wake-up is only a hint: the query runs again, and the index of its result
//! decides.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use stead_model::{DeploymentId, EvalId, Index, JobKey, NodeId, ServiceKey};
use tokio::sync::{Notify, broadcast, watch};

use super::event::{Change, Object, StateEvent};
use super::key::{RowKey, Table};
use super::tables::State;

/// Number of event batches retained for late subscribers. Nomad's `event_buffer_size`.
const EVENT_BUFFER_SIZE: usize = 100;

/// A set of rows that a waiter can watch.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Topic {
    /// Any row of a table.
    Table(Table),
    /// One row.
    Row(RowKey),
    /// Rows of a table that belong to a job: allocations, evaluations, deployments, versions.
    OfJob(Table, JobKey),
    /// Allocations of a node.
    AllocsOfNode(NodeId),
    /// Allocations that an evaluation placed.
    AllocsOfEval(EvalId),
    /// Allocations of a deployment.
    AllocsOfDeployment(DeploymentId),
    /// Registrations of a service.
    Service(ServiceKey),
}

impl Topic {
    fn for_each_affected(change: &Change, mut visit: impl FnMut(Self)) {
        if matches!(&change.row, RowKey::Variable(key) if stead_model::audit::is_page(key)) {
            return;
        }
        visit(Self::Table(change.row.table()));
        visit(Self::Row(change.row.clone()));
        if let Some(job) = change.job_key() {
            visit(Self::OfJob(change.row.table(), job));
        }
        match &change.object {
            Object::Alloc(alloc) => {
                visit(Self::AllocsOfNode(alloc.node_id.clone()));
                visit(Self::AllocsOfEval(alloc.eval_id.clone()));
                visit(Self::AllocsOfDeployment(alloc.deployment_id.clone()));
            }
            Object::Service(service) => {
                let (namespace, name) = (&*service.namespace, &*service.service_name);
                visit(Self::Service(ServiceKey::new(namespace, name)));
            }
            Object::Node(_)
            | Object::Job(_)
            | Object::Eval(_)
            | Object::Deployment(_)
            | Object::Row(_)
            | Object::AclPolicy(_)
            | Object::AclRole(_)
            | Object::AclToken(_)
            | Object::Variable(_)
            | Object::None => {}
        }
    }
}

/// The current snapshot and its waiters. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub struct Watch {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    current: watch::Sender<Arc<State>>,
    waiters: Mutex<Waiters>,
    /// Recent batches. Locked while sending, so that a new subscriber gets each batch exactly once.
    batches: Mutex<VecDeque<Arc<EventBatch>>>,
    sender: broadcast::Sender<Arc<EventBatch>>,
    /// Number of times the whole state has been replaced.
    replaced: AtomicU64,
}

type Waiter = (u64, Arc<Notify>);

#[derive(Debug, Default)]
struct Waiters {
    next: u64,
    by_topic: HashMap<Topic, Vec<Waiter>>,
}

/// The events of one command.
#[derive(Debug, Clone, PartialEq)]
pub struct EventBatch {
    /// Raft index of the command.
    pub index: Index,
    /// The events, one per published change.
    pub events: Vec<StateEvent>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // The guarded data is consistent after every statement, so poisoning can be ignored.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Watch {
    /// Creates a watch with `state` as the current snapshot.
    pub fn new(state: Arc<State>) -> Self {
        let inner = Inner {
            current: watch::Sender::new(state),
            waiters: Mutex::default(),
            batches: Mutex::default(),
            sender: broadcast::Sender::new(EVENT_BUFFER_SIZE),
            replaced: AtomicU64::new(0),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Returns the current snapshot.
    pub fn state(&self) -> Arc<State> {
        Arc::clone(&self.inner.current.borrow())
    }

    /// Returns a receiver of every new snapshot. Intended for the few loops that depend on all
    /// rows; others should wait for topics.
    pub fn follow(&self) -> watch::Receiver<Arc<State>> {
        self.inner.current.subscribe()
    }

    /// Makes `state` the current snapshot, sends the events and wakes the waiters of the changed
    /// rows. Called only by `raft`.
    pub fn publish<'a>(
        &self,
        state: Arc<State>,
        changes: impl IntoIterator<Item = &'a Change>,
        batches: impl IntoIterator<Item = EventBatch>,
    ) {
        self.inner.current.send_replace(state);
        for batch in batches.into_iter().filter(|batch| !batch.events.is_empty()) {
            let batch = Arc::new(batch);
            let mut retained = lock(&self.inner.batches);
            retained.push_back(Arc::clone(&batch));
            if retained.len() > EVENT_BUFFER_SIZE {
                retained.pop_front();
            }
            // Sending fails if there are no subscribers.
            let _listeners = self.inner.sender.send(batch).unwrap_or_default();
        }
        let waiters = lock(&self.inner.waiters);
        if waiters.by_topic.is_empty() {
            return;
        }
        for change in changes {
            Topic::for_each_affected(change, |topic| {
                for (_, waiter) in waiters.by_topic.get(&topic).into_iter().flatten() {
                    waiter.notify_one();
                }
            });
        }
    }

    /// Replaces the whole state after a snapshot is installed, and wakes all waiters. Called only
    /// by `raft`.
    pub fn replace(&self, state: Arc<State>) {
        self.inner.current.send_replace(state);
        self.inner.replaced.fetch_add(1, Ordering::Release);
        lock(&self.inner.batches).clear();
        for (_, waiter) in lock(&self.inner.waiters).by_topic.values().flatten() {
            waiter.notify_one();
        }
    }

    /// Runs a blocking query. Re-runs `query` whenever one of `topics` changes, until its index
    /// exceeds `min_index` or `timeout` elapses, and returns the last result.
    ///
    /// `query` must return the index of the queried data (the row, or the table if the row is
    /// missing), not that of the state. A `min_index` of 0 returns immediately. The wait also ends
    /// if the whole state is replaced, because the awaited index may never be reached.
    pub async fn block<T>(
        &self,
        topics: &[Topic],
        min_index: Index,
        timeout: Duration,
        mut query: impl FnMut(&State) -> (Index, T),
    ) -> (Arc<State>, Index, T) {
        if min_index == 0 {
            let state = self.state();
            let (index, result) = query(&state);
            return (state, index, result);
        }
        let guard = self.wait_for(topics);
        let replaced = self.inner.replaced.load(Ordering::Acquire);
        let deadline = tokio::time::sleep(timeout);
        tokio::pin!(deadline);
        loop {
            let state = self.state();
            let (index, result) = query(&state);
            if index > min_index || self.inner.replaced.load(Ordering::Acquire) != replaced {
                return (state, index, result);
            }
            tokio::select! {
                biased;
                () = &mut deadline => return (state, index, result),
                // Cancellation may drop a wake-up, which is harmless because the query then
                // returns.
                () = guard.changed() => {}
            }
        }
    }

    /// Registers for `topics` until the guard is dropped.
    pub fn wait_for(&self, topics: &[Topic]) -> WatchGuard {
        let notify = Arc::new(Notify::new());
        let mut waiters = lock(&self.inner.waiters);
        waiters.next += 1;
        let id = waiters.next;
        for topic in topics {
            let list = waiters.by_topic.entry(topic.clone()).or_default();
            list.push((id, Arc::clone(&notify)));
        }
        drop(waiters);
        WatchGuard { id, topics: topics.to_vec(), notify, inner: Arc::clone(&self.inner) }
    }

    /// Subscribes to events from `index` on, as far back as they are retained. 0 starts at the
    /// oldest retained batch, and `None` at the next new one.
    pub fn subscribe(&self, index: Option<Index>) -> Subscription {
        let batches = lock(&self.inner.batches);
        let backlog = match index {
            None => VecDeque::new(),
            Some(index) => batches.iter().filter(|b| b.index >= index).cloned().collect(),
        };
        let receiver = self.inner.sender.subscribe();
        drop(batches);
        Subscription { backlog, receiver }
    }
}

/// A registration for topics, removed on drop.
#[derive(Debug)]
pub struct WatchGuard {
    id: u64,
    topics: Vec<Topic>,
    notify: Arc<Notify>,
    inner: Arc<Inner>,
}

impl WatchGuard {
    /// Waits for a change since the registration or the previous call. Cancel-safe.
    pub async fn changed(&self) {
        self.notify.notified().await;
    }
}

impl Drop for WatchGuard {
    fn drop(&mut self) {
        let mut waiters = lock(&self.inner.waiters);
        for topic in &self.topics {
            if let Some(list) = waiters.by_topic.get_mut(topic) {
                list.retain(|(id, _)| *id != self.id);
                if list.is_empty() {
                    waiters.by_topic.remove(topic);
                }
            }
        }
    }
}

/// A stream of event batches: the retained backlog first, then live ones.
#[derive(Debug)]
pub struct Subscription {
    backlog: VecDeque<Arc<EventBatch>>,
    receiver: broadcast::Receiver<Arc<EventBatch>>,
}

/// Reason a subscription ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SubscriptionEnd {
    /// The subscriber fell behind and missed events.
    #[error("the subscriber was too slow and missed events")]
    Lagged,
    /// The server is shutting down.
    #[error("the server is shutting down")]
    Closed,
}

impl Subscription {
    /// Returns the next batch. Cancel-safe.
    pub async fn next(&mut self) -> Result<Arc<EventBatch>, SubscriptionEnd> {
        if let Some(batch) = self.backlog.pop_front() {
            return Ok(batch);
        }
        self.receiver.recv().await.map_err(|error| match error {
            broadcast::error::RecvError::Lagged(_) => SubscriptionEnd::Lagged,
            broadcast::error::RecvError::Closed => SubscriptionEnd::Closed,
        })
    }
}

#[cfg(test)]
mod tests {
    use stead_model::{Node, Timestamp};

    use super::*;
    use crate::{Command, Operation, apply};

    /// Applies and publishes a node registration, as `raft` would.
    fn register(watch: &Watch, id: &str) {
        let mut state = State::clone(&watch.state());
        let node = Node { id: id.into(), ..Node::default() };
        let command =
            Command { time: Timestamp(1), intent: Operation::RegisterNode(Box::new(node)) };
        let index = state.index() + 1;
        let applied = apply(&mut state, &command, index);
        let batch = EventBatch { index, events: applied.events };
        watch.publish(Arc::new(state), &applied.changes, [batch]);
    }

    fn node_index(state: &State) -> (Index, usize) {
        (state.table_index(Table::Nodes), state.nodes().count())
    }

    #[tokio::test]
    async fn a_query_waits_for_its_table() {
        let watch = Watch::new(Arc::new(State::new()));
        register(&watch, "a");
        let topics = [Topic::Table(Table::Nodes)];
        let (_, index, count) = watch.block(&topics, 0, Duration::from_secs(9), node_index).await;
        assert_eq!((index, count), (1, 1));
        let long = Duration::from_mins(1);
        let (waited, ()) = tokio::join!(watch.block(&topics, 1, long, node_index), async {
            register(&watch, "b");
        });
        assert_eq!((waited.1, waited.2), (2, 2));
        assert!(lock(&watch.inner.waiters).by_topic.is_empty(), "a waiter was left behind");
    }

    #[tokio::test]
    async fn query_without_a_change_returns_at_its_deadline() {
        let watch = Watch::new(Arc::new(State::new()));
        register(&watch, "a");
        let topics = [Topic::Row(RowKey::Node("b".into()))];
        let (_, index, count) =
            watch.block(&topics, 1, Duration::from_millis(20), node_index).await;
        assert_eq!((index, count), (1, 1));
    }

    #[tokio::test]
    async fn only_waiters_of_the_changed_row_are_woken() {
        let watch = Watch::new(Arc::new(State::new()));
        let one = watch.wait_for(&[Topic::Row(RowKey::Node("one".into()))]);
        let two = watch.wait_for(&[Topic::Row(RowKey::Node("two".into()))]);
        register(&watch, "two");
        two.changed().await;
        let woken = tokio::time::timeout(Duration::from_millis(1), one.changed()).await;
        assert!(woken.is_err(), "woken by a change to another row");
    }

    #[tokio::test]
    async fn late_subscriber_gets_the_backlog_and_slow_one_is_dropped() {
        let watch = Watch::new(Arc::new(State::new()));
        register(&watch, "0");
        let mut slow = watch.subscribe(None);
        for n in 1..=150 {
            register(&watch, &n.to_string());
        }
        let mut late = watch.subscribe(Some(0));
        register(&watch, "last");
        let first = late.next().await.unwrap();
        assert_eq!(first.index, 52);
        let mut last = first.index;
        while last < 152 {
            let batch = late.next().await.unwrap();
            assert_eq!(batch.index, last + 1);
            last = batch.index;
        }
        assert_eq!(slow.next().await, Err(SubscriptionEnd::Lagged));
    }
}
