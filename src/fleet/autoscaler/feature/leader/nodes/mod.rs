//! The target that creates and deletes cloud servers. Errors are shown in the policy's status.
//!
//! ```text
//! scale ──▶ journal: one record per server ──▶ runner ──▶ Hetzner's API, drains
//! ```
//!
//! `scale` only decides and journals. The runner performs every record, also those that an earlier
//! leader left. A finished server has no record: its labels identify the cluster that created it.

mod access;
mod data;
mod dead;
mod facts;
mod journal;
mod runner;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use stead_feature::{Context, Store};
use stead_model::{Nanos, Timestamp};
use stead_sys::backoff::Backoff;
use stead_sys::{clock, ids};
use stead_view::AutoscalerServer;

use self::dead::Census;
use self::journal::Record;
use crate::feature::now;
use crate::hetzner::{Access, Api, Group, Join, Server, Target, user_data};
use crate::nodes::{Candidate, Operation, Phase, select, servers_to_create};
use crate::policy::Policy;
use crate::settings::Settings;
use crate::target::{NodeTarget, TargetStatus};

/// Age up to which a list of servers is reused. A project has 3,600 requests an hour.
const LISTING_TTL: Duration = Duration::from_mins(1);
const FAILED_LISTING_TTL: Duration = Duration::from_secs(10);
/// Pause after a failed creation. It doubles with each further one, because a server that never
/// joins is billed too.
const CREATE_BACKOFF: Backoff = Backoff::new(Duration::from_mins(1), Duration::from_hours(1));

/// The cloud servers of all policies. Each future is dropped when the term ends.
#[derive(Debug)]
pub(crate) struct Nodes {
    cx: Arc<Context>,
    settings: Settings,
    /// Held from counting a group's servers until the change is journaled.
    deciding: tokio::sync::Mutex<()>,
    memory: Mutex<Memory>,
}

/// A policy with its target, during one evaluation.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    pub store: &'a Store,
    pub policy: &'a Policy,
    pub target: &'a NodeTarget,
}

/// The state that a new leader can do without.
#[derive(Debug, Default)]
struct Memory {
    /// By endpoint.
    clients: BTreeMap<String, Api>,
    /// Counts the finished operations. Each invalidates the listings.
    generation: u64,
    /// By name of the policy.
    policies: BTreeMap<String, PolicyMemory>,
    /// The error that each operation is retrying, by name of the server.
    errors: BTreeMap<String, String>,
}

#[derive(Debug, Default)]
struct PolicyMemory {
    listing: Option<Listing>,
    rows: Vec<AutoscalerServer>,
    /// The latest count of the servers that are not dead.
    live: usize,
    /// The first sight of each server without a ready node, by ID.
    absent: BTreeMap<u64, Instant>,
    /// End of the latest operation.
    changed_at: Timestamp,
    /// Failures of the operations since the latest decision.
    failures: Vec<String>,
    pause: Option<Pause>,
}

#[derive(Debug, Clone)]
struct Listing {
    group: Group,
    generation: u64,
    expires: Instant,
    servers: Result<Vec<Server>, String>,
}

/// The backoff after a failed creation. A change of the target ends it.
#[derive(Debug, Clone)]
struct Pause {
    target: Target,
    length: Duration,
    started: Instant,
    /// The end, for messages.
    until: Timestamp,
    cause: String,
}

/// Parses a target, and returns it with its group.
fn parse(store: &Store, target: &NodeTarget) -> Result<(Target, Access, Group), String> {
    let (access, target) = (Access::parse(&target.plugin.config)?, Target::parse(&target.config)?);
    let cluster = store.0.state().cluster_id().ok_or("the cluster has no ID yet")?.to_owned();
    let group = Group { cluster, label: access.group_label.clone(), id: target.group_id.clone() };
    Ok((target, access, group))
}

impl Nodes {
    pub(crate) fn new(cx: &Arc<Context>, settings: &Settings) -> Self {
        Self {
            cx: Arc::clone(cx),
            settings: settings.clone(),
            deciding: tokio::sync::Mutex::new(()),
            memory: Mutex::default(),
        }
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn with_policy<T>(&self, name: &str, work: impl FnOnce(&mut PolicyMemory) -> T) -> T {
        work(self.memory().policies.entry(name.to_owned()).or_default())
    }

    /// Checks a target when its policy is loaded.
    pub(crate) fn validate(target: &NodeTarget) -> Result<(), String> {
        let parsed = Target::parse(&target.config)?;
        if !parsed.ignored.is_empty() {
            tracing::warn!(keys = ?parsed.ignored, "ignoring unknown keys of a scaling target");
        }
        Access::parse(&target.plugin.config)?;
        let join = Join { address: "", token: "", region: "" };
        user_data(&parsed.template, &parsed.server_name(0), Some(join)).map(drop)
    }

    /// Starts each evaluation. Calls for one policy never overlap with each other or with `scale`.
    pub(crate) async fn status(&self, scope: Scope<'_>) -> Result<TargetStatus, String> {
        let Scope { store, policy, target } = scope;
        let (parsed, _, group) = parse(store, target)?;
        // The runner invalidates the listings before it deletes a record, so a listing that is read
        // after the journal includes every finished operation.
        let busy = journal::activity(store, &group)?;
        let Census { live, dead } = self.census(scope).await?;
        let state = store.0.state();
        let row = |it: &Candidate| facts::row(&state, it, &group, &parsed);
        let dead = dead.iter().map(|it| AutoscalerServer { status: "dead".to_owned(), ..row(it) });
        let rows = live.iter().map(row).chain(dead).collect();
        let changed_at = self.with_policy(&policy.name, |memory| {
            (memory.rows, memory.live) = (rows, live.len());
            memory.changed_at
        });
        let count = i64::try_from(live.len()).unwrap_or(i64::MAX);
        Ok(TargetStatus { count, busy, changed_at })
    }

    /// Returns the group's servers, from the cache if it is recent.
    async fn listing(&self, scope: Scope<'_>) -> Result<Vec<Server>, String> {
        let (store, policy) = (scope.store, &scope.policy.name);
        let (_, access, group) = &parse(store, scope.target)?;
        let generation = self.memory().generation;
        let cached = self.with_policy(policy, |memory| memory.listing.clone()).filter(|it| {
            it.generation == generation && it.group == *group && clock::monotonic() < it.expires
        });
        if let Some(cached) = cached {
            return cached.servers;
        }
        let api = self.api(store, access).await?;
        let servers = api.servers(group).await.map_err(|error| error.to_string());
        let ttl = if servers.is_ok() { LISTING_TTL } else { FAILED_LISTING_TTL };
        let expires = clock::monotonic() + ttl;
        let listing =
            Listing { group: group.clone(), generation, expires, servers: servers.clone() };
        self.with_policy(policy, |memory| memory.listing = Some(listing));
        servers
    }

    /// Changes the count, and returns when the change is complete.
    pub(crate) async fn scale(&self, scope: Scope<'_>, count: i64) -> Result<(), String> {
        let Scope { store, policy, target } = scope;
        let (parsed, _, group) = parse(store, target)?;
        let plugin = self.plugin_label(&target.plugin)?;
        let deciding = self.deciding.lock().await;
        let operations = self.decide(scope, count).await?;
        let creates = operations.iter().any(|it| matches!(it.phase, Phase::Create(_)));
        for operation in operations {
            let record = Record::new(&policy.name, &plugin, operation);
            journal::put(store, &record).await?;
        }
        drop(deciding);
        journal::settled(store, &group).await?;
        // Refreshes the servers that the status shows.
        drop(self.status(scope).await);
        self.with_policy(&policy.name, |memory| {
            let failure = memory.failures.first().cloned();
            if creates {
                let before = memory.pause.take().filter(|pause| pause.target == parsed);
                let length = CREATE_BACKOFF.after(before.map_or(Duration::ZERO, |it| it.length));
                let seconds = i64::try_from(length.as_secs()).unwrap_or_default();
                let until = Timestamp(Nanos::from_secs(stead_feature::now() + seconds).0);
                memory.pause = failure.clone().map(|cause| Pause {
                    target: parsed,
                    length,
                    started: clock::monotonic(),
                    until,
                    cause,
                });
            }
            failure.map_or(Ok(()), Err)
        })
    }

    /// Counts the servers again, and returns the operations that lead to `count`.
    async fn decide(&self, scope: Scope<'_>, count: i64) -> Result<Vec<Operation>, String> {
        let Scope { store, policy, target: block } = scope;
        let (target, _, group) = parse(store, block)?;
        let [desired, max] = [count, policy.max].map(|it| usize::try_from(it).unwrap_or(0));
        let (evaluated, pause) = self.with_policy(&policy.name, |memory| {
            memory.failures.clear();
            (memory.live, memory.pause.clone())
        });
        // The direction is the evaluation's, even if the count has changed since.
        let grows = desired > evaluated;
        if let Some(pause) =
            pause.filter(|it| grows && it.target == target && it.started.elapsed() < it.length)
        {
            return Err(format!(
                "{}; the next attempt is at {}",
                pause.cause,
                pause.until.rfc3339()
            ));
        }
        if let Some(activity) = journal::activity(store, &group)? {
            return Err(format!("another change of the group is in progress: {activity}"));
        }
        self.with_policy(&policy.name, |memory| memory.listing = None);
        let Census { live: candidates, dead } = self.census(scope).await?;
        if grows {
            // Dead servers are billed too, and their replacements may die of the same cause.
            let limit = max.min(max.saturating_mul(2).saturating_sub(dead.len()));
            if limit < max && candidates.len() >= limit {
                return Err(format!(
                    "with its {} dead servers, the group has twice `max`; hint: repair them, or \
                     save their data and delete them at Hetzner",
                    dead.len()
                ));
            }
            let template = access::template(&target, &block.config).await?;
            let create = |_| {
                let name = target.server_name(ids::random_u64());
                Operation::create(name, group.clone(), template.clone(), target.removal, now())
            };
            return Ok((0..servers_to_create(candidates.len(), desired, limit))
                .map(create)
                .collect());
        }
        let chosen = select(&group, target.selector, &candidates, desired);
        if chosen.is_empty() && candidates.len() > desired {
            let kept = candidates.iter().take(3).map(|it| {
                let reason = it.kept_because(&group, target.selector).unwrap_or_default();
                format!("{} is kept because {reason}", it.server.name)
            });
            let kept = kept.collect::<Vec<_>>().join("; ");
            return Err(format!("no server can be deleted: {kept}"));
        }
        let remove = |it: &Candidate| {
            Operation::remove(it.server.name.clone(), group.clone(), target.removal)
        };
        Ok(chosen.into_iter().map(remove).collect())
    }

    /// Returns the servers of each policy by its name, also of policies that were removed.
    pub(crate) fn servers(&self, store: &Store) -> Vec<(String, AutoscalerServer)> {
        let (state, memory, mut rows) = (store.0.state(), self.memory(), BTreeMap::new());
        for (policy, known) in &memory.policies {
            for row in &known.rows {
                rows.insert((policy.clone(), row.name.clone()), row.clone());
            }
        }
        for Record { policy, operation, .. } in journal::list(store).unwrap_or_default() {
            let status = match operation.phase {
                Phase::Create(_) => "creating",
                Phase::Join => "joining",
                Phase::Drain | Phase::AwaitDrain => "draining",
                Phase::Delete => "deleting",
            };
            let error = memory.errors.get(&operation.name);
            let row = AutoscalerServer {
                name: operation.name.clone(),
                node_id: facts::node_id(&state, &operation.name),
                status: status.to_owned(),
                explanation: error.map(|error| format!("retrying: {error}")).unwrap_or_default(),
            };
            rows.insert((policy, operation.name), row);
        }
        rows.into_iter().map(|((policy, _), row)| (policy, row)).collect()
    }
}
