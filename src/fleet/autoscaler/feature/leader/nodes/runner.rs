//! Performs the journaled operations. [`Operation::step`] makes every decision.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use stead_feature::Store;
use stead_model::node::DrainStrategy;
use stead_model::{Nanos, NodeId, Timestamp};
use stead_state::watch::WatchGuard;
use stead_state::{Table, Topic};
use stead_sys::backoff::{Backoff, Delays};
use stead_sys::{clock, error};

use super::journal::{self, Record};
use super::{Nodes, data, facts, now};
use crate::hetzner::{ApiError, Progress, Template};
use crate::nodes::{Operation, Phase, Step};

/// Delay after a failure. It doubles with each further one.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(1));
/// Interval of the requests while Hetzner creates or deletes a server. It doubles too.
const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(15));
/// Pause after each change of the state, so that a burst of writes causes few scans.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// Maximum wait between two steps.
const MAX_WAIT: Duration = Duration::from_mins(1);

/// The work on one operation.
struct Run<'a> {
    nodes: &'a Nodes,
    store: &'a Store,
    name: &'a str,
    changes: WatchGuard,
    polls: Delays,
    /// The time at `started`. A new leader begins the phase again, because clocks may differ.
    origin: Timestamp,
    started: Instant,
}

impl Nodes {
    /// Performs the operations of this and earlier leaders, for the whole term.
    pub(crate) async fn resume(&self, store: &Store) {
        // Another leader may have changed the servers.
        self.memory().generation += 1;
        for memory in self.memory().policies.values_mut() {
            memory.absent.clear();
        }
        let changes = store.changes();
        let (mut names, mut running) = (BTreeSet::new(), FuturesUnordered::new());
        loop {
            let records = journal::list(store).unwrap_or_else(|error| {
                tracing::error!(%error, "failed to read the autoscaler's journal");
                Vec::new()
            });
            for name in records.into_iter().map(|record| record.operation.name) {
                if names.insert(name.clone()) {
                    running.push(self.perform(store, name));
                }
            }
            tokio::select! {
                () = changes.changed() => {}
                Some(name) = running.next() => {
                    names.remove(&name);
                }
            }
        }
    }

    /// Takes steps until the record of the server `name` is gone. Returns the name.
    async fn perform(&self, store: &Store, name: String) -> String {
        let topics = [Topic::Table(Table::Nodes), Topic::Table(Table::Allocs)];
        let changes = store.0.watch().wait_for(&topics);
        let since = journal::get(store, &name).ok().flatten().and_then(|record| record.since);
        let (origin, started) = (since.unwrap_or_else(now), clock::monotonic());
        let mut run = Run {
            nodes: self,
            store,
            name: &name,
            changes,
            polls: POLL_BACKOFF.start(),
            origin,
            started,
        };
        let mut delays = RETRY_BACKOFF.start();
        loop {
            let result = match journal::get(store, &name) {
                Ok(Some(record)) => run.step(record).await,
                Ok(None) => break,
                Err(error) => Err(error),
            };
            if let Err(error) = result {
                tracing::warn!(server = %name, %error, "failed to scale a cloud server; retrying");
                self.memory().errors.insert(name.clone(), error);
                delays.sleep().await;
            } else {
                self.memory().errors.remove(&name);
                delays.reset();
            }
        }
        drop(run);
        name
    }
}

impl Run<'_> {
    /// Returns the time for deadlines, which no change of the wall clock affects.
    fn now(&self) -> Timestamp {
        self.origin.plus(Nanos(i64::try_from(self.started.elapsed().as_nanos()).unwrap_or(0)))
    }

    async fn step(&mut self, record: Record) -> Result<(), String> {
        if self.settle_actions(&record).await? {
            return Ok(());
        }
        let (store, operation) = (self.store, &record.operation);
        let mut server = None;
        if operation.needs_server() {
            let api = self.nodes.api_of(store, &record.plugin).await?;
            server = api.server(self.name).await.map_err(|error| error.to_string())?;
        }
        let members = self.nodes.members().await?;
        let node = facts::of(&self.nodes.cx, store, &members, self.name);
        match operation.step(server.as_ref(), node.as_ref(), self.now()) {
            // Hetzner removes a server whose creation fails, and its action then has the cause.
            Step::Wait | Step::Create(_) if !record.actions.is_empty() => self.polls.sleep().await,
            Step::Wait => self.wait(operation).await,
            Step::Advance(next) => self.advance(record, *next).await?,
            Step::Create(template) => self.create(&record, &template).await?,
            Step::Drain(next) => {
                let strategy = DrainStrategy {
                    deadline: operation.removal.deadline,
                    ignore_system_jobs: operation.removal.ignores_system_jobs,
                    ..DrainStrategy::default()
                };
                self.set_drain(Some(strategy), "the autoscaler is deleting the server").await?;
                self.advance(record, *next).await?;
            }
            Step::Delete(id) => {
                let api = self.nodes.api_of(store, &record.plugin).await?;
                api.delete(id).await.map_err(|error| error.to_string())?;
                self.polls.sleep().await;
            }
            Step::AwaitDeletion => self.polls.sleep().await,
            Step::Finish { purges } => {
                for id in if purges { self.node_ids() } else { Vec::new() } {
                    store.0.purge_node(&id).await.map_err(|cause| error::chain(&cause))?;
                }
                let signs = data::path(self.name);
                if operation.phase == Phase::Delete && store.contains(&signs) {
                    store.delete(&signs).await.map_err(|error| error.text)?;
                }
                self.finish(&record, operation.failure.clone()).await?;
            }
            Step::Abort { reason, undoes_drain } => {
                if undoes_drain {
                    self.set_drain(None, &reason).await?;
                }
                self.finish(&record, Some(reason)).await?;
            }
        }
        Ok(())
    }

    /// Journals the result of the actions that create the server. Returns whether there is one.
    async fn settle_actions(&self, record: &Record) -> Result<bool, String> {
        let operation = &record.operation;
        if record.actions.is_empty() {
            return Ok(false);
        }
        let mut next = Record { actions: Vec::new(), ..record.clone() };
        if matches!(operation.phase, Phase::Create(_) | Phase::Join) {
            let api = self.nodes.api_of(self.store, &record.plugin).await?;
            match api.progress(&record.actions).await {
                // The node or the deadline decides if the actions cannot be read.
                Ok(Progress::Running) | Err(_) => return Ok(false),
                Ok(Progress::Succeeded) => {}
                Ok(Progress::Failed(cause)) => next.operation = operation.abandon(&cause),
            }
        }
        journal::put(self.store, &next).await.map(|()| true)
    }

    async fn wait(&self, operation: &Operation) {
        let left =
            operation.deadline.map_or(MAX_WAIT, |deadline| deadline.since(self.now()).to_std());
        drop(tokio::time::timeout(left.min(MAX_WAIT), self.changes.changed()).await);
        tokio::time::sleep(DEBOUNCE).await;
    }

    async fn advance(&self, record: Record, operation: Operation) -> Result<(), String> {
        let step = operation.describe();
        journal::put(self.store, &Record { operation, since: Some(self.now()), ..record }).await?;
        tracing::info!(server = self.name, %step, "scaling a cloud server");
        Ok(())
    }

    async fn create(&self, record: &Record, template: &Template) -> Result<(), String> {
        let api = self.nodes.api_of(self.store, &record.plugin).await?;
        let created = match self.nodes.user_data(template, self.name).await {
            Ok(text) => {
                api.start_creation(&record.operation.group, self.name, template, &text).await
            }
            Err(error) => Err(error),
        };
        match created {
            Ok(actions) => journal::put(self.store, &Record { actions, ..record.clone() }).await,
            Err(ApiError::Uncertain(error)) => Err(error),
            // An earlier attempt may have succeeded meanwhile, and used up the project's limit.
            Err(ApiError::Rejected(error)) => {
                match api.server(self.name).await.map_err(|error| error.to_string())? {
                    Some(_) => Ok(()),
                    None => self.finish(record, Some(error)).await,
                }
            }
        }
    }

    fn node_ids(&self) -> Vec<NodeId> {
        facts::nodes(&self.store.0.state(), self.name).iter().map(|it| it.id.clone()).collect()
    }

    /// Starts the drain of the server's newest node, or ends it and makes the node eligible.
    async fn set_drain(&self, drain: Option<DrainStrategy>, message: &str) -> Result<(), String> {
        let Some(id) = self.node_ids().pop() else { return Ok(()) };
        let meta = BTreeMap::from([("message".to_owned(), message.to_owned())]);
        let is_eligible = drain.is_none();
        let updated = self.store.0.update_node_drain(&id, drain, is_eligible, meta).await;
        updated.map(drop).map_err(|cause| error::chain(&cause))
    }

    async fn finish(&self, record: &Record, failure: Option<String>) -> Result<(), String> {
        if let Some(error) = &failure {
            tracing::warn!(server = self.name, %error, "failed to scale a cloud server");
        } else {
            tracing::info!(server = self.name, "scaled a cloud server");
        }
        self.nodes.memory().generation += 1;
        self.nodes.with_policy(&record.policy, |memory| {
            memory.changed_at = now();
            memory.rows.retain(|row| row.name != self.name);
            memory.failures.extend(failure);
        });
        journal::delete(self.store, self.name).await
    }
}
