//! Server side of the blocking queries that nodes make for their tasks: healthy service instances,
//! variables and workload identities.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use stead_client::discovery::catalog;
use stead_client::discovery::placed::{PlacedQuery, PlacedServices};
use stead_client::template::cycle;
use stead_client::upstream::{TaskIdentity, WatchQuery, WatchResult};
use stead_model::address_scope::is_usable;
use stead_model::exposure::peer_addresses;
use stead_model::isolation::{RemoteMembers, is_isolated};
use stead_model::{
    AllocId, Allocation, ClientStatus, Index, JobType, NodeId, Registration, Variable,
    VariableMetadata,
};
use stead_scheduler::reschedule;
use stead_server::{Server, ServerError, Workload};
use stead_state::{RowKey, State, Table, Topic};
use stead_sys::sort::Order as _;

/// Maximum time a query blocks.
const MAX_WAIT: Duration = Duration::from_mins(5);

/// Blocks until the result's index exceeds `after` or `MAX_WAIT` elapses. `node` is the calling
/// node.
pub async fn watch(
    server: &Server,
    node: &NodeId,
    query: &WatchQuery,
    after: Index,
) -> Result<(Index, WatchResult), ServerError> {
    watch_as(server, node, query, after, |by| caller(server, node, by)).await
}

/// Like [`watch`], for the task that `caller` resolves.
pub async fn watch_as(
    server: &Server,
    node: &NodeId,
    query: &WatchQuery,
    after: Index,
    caller: impl Fn(&TaskIdentity) -> Result<Workload, ServerError> + Send + Sync,
) -> Result<(Index, WatchResult), ServerError> {
    match query {
        WatchQuery::Service(key) => {
            let read = |state: &State| {
                let mut instances = catalog::instances(state.allocs_by_service(key), &key.name);
                instances.retain(|it| {
                    match (state.alloc(&it.alloc_id), state.node(&it.node_id), state.node(node)) {
                        (Some(alloc), Some(host), Some(from)) => {
                            is_usable(&it.address, alloc, host, from)
                        }
                        _ => true,
                    }
                });
                Ok(WatchResult::Service(instances))
            };
            block_on_topic(server, Topic::Service(key.clone()), Table::Services, after, read).await
        }
        WatchQuery::Services { namespace } => {
            let read = |state: &State| {
                let here = state.services().filter(|(key, _)| *key.namespace == **namespace);
                Ok(WatchResult::Services(catalog::names(here.map(|(_, alloc)| alloc))))
            };
            block_on_topic(server, Topic::Table(Table::Services), Table::Services, after, read)
                .await
        }
        WatchQuery::Variable { by, key } => {
            caller(by)?.check_read(key)?;
            let read = |state: &State| {
                let decrypted =
                    state.variable(key).map(|encrypted| server.open_variable(state, encrypted));
                let without_lock =
                    |open: Variable| Variable { metadata: without_lock(&open.metadata), ..open };
                Ok(WatchResult::Variable(decrypted.transpose()?.map(without_lock)))
            };
            let row = Topic::Row(RowKey::Variable(key.clone()));
            block_on_topic(server, row, Table::Variables, after, read).await
        }
        WatchQuery::Variables { by, namespace, prefix } => {
            let caller = caller(by)?;
            let is_visible = |found: &&VariableMetadata| {
                (namespace == "*" || *found.key.namespace == **namespace)
                    && found.key.path.starts_with(prefix.as_str())
                    && caller.may_read(&found.key)
            };
            let read = |state: &State| {
                let found = state.variables().map(|found| &found.metadata);
                Ok(WatchResult::Variables(found.filter(is_visible).map(without_lock).collect()))
            };
            block_on_topic(server, Topic::Table(Table::Variables), Table::Variables, after, read)
                .await
        }
        // Tokens are signed on demand, so this query never blocks.
        WatchQuery::Identity { by, name } => {
            let token = server.sign_identity(&caller(by)?, name).await?;
            Ok((after.max(1), WatchResult::Identity(token)))
        }
    }
}

/// Returns the public addresses of the nodes once they differ from `known`, or after `MAX_WAIT`.
pub async fn peers(server: &Server, known: &[IpAddr]) -> Vec<IpAddr> {
    // Comparing values instead of indexes ignores other node changes, and survives a restore.
    let read = |state: &State| {
        let addresses = peer_addresses(state.nodes().map(|node| &**node));
        (if addresses == known { 1 } else { 2 }, addresses)
    };
    server.watch().block(&[Topic::Table(Table::Nodes)], 1, MAX_WAIT, read).await.2
}

/// Returns the network members on other nodes than `node` once they differ from `known`, or after
/// `MAX_WAIT`.
pub async fn network_members(
    server: &Server,
    node: &NodeId,
    known: Option<&RemoteMembers>,
) -> RemoteMembers {
    let read = |state: &State| {
        let is_used = state.nodes().nth(1).is_some() && state.jobs().any(|job| is_isolated(job));
        let allocs = state.allocs().take_while(|_| is_used).filter(|it| !it.is_client_terminal());
        let placed = allocs.filter_map(|alloc| Some((&**alloc, &**state.node(&alloc.node_id)?)));
        let members = RemoteMembers::select(node, placed);
        (if known == Some(&members) { 1 } else { 2 }, members)
    };
    let topics = [Table::Allocs, Table::Nodes].map(Topic::Table);
    server.watch().block(&topics, 1, MAX_WAIT, read).await.2
}

/// Returns the placed services that `node` can reach, once they differ from `known` or after
/// `MAX_WAIT`. Waits for the address of a new allocation if there is no other instance.
pub async fn placed_services(
    server: &Server,
    node: &NodeId,
    query: &PlacedQuery,
    known: Option<PlacedServices>,
) -> PlacedServices {
    let read = |state: &State| {
        let (mut found, mut awaits_address) = (PlacedServices::default(), false);
        let is_wanted =
            |it: &Allocation| state.job(&it.job_key()).is_some_and(|job| !job.is_stopped());
        let is_placed = |it: &Allocation| {
            query.concerns(it) && (!it.is_client_terminal() || (is_retried(it) && is_wanted(it)))
        };
        let mut placed: Vec<_> = state.allocs().filter(|it| is_placed(it)).collect();
        // The members of one job may need each other to become healthy.
        let reader = query.reader.as_ref().and_then(|id| state.alloc(id)).map(|it| it.job_key());
        let is_doubted = |it: &Allocation| {
            reader.as_ref().is_some_and(|key| *key != it.job_key()) && is_unproven(state, it)
        };
        placed.order_by_key(|it| (is_last_resort(it), is_doubted(it)));
        let (mut provided, mut proven) = (BTreeSet::new(), BTreeSet::new());
        for (alloc, host) in
            placed.into_iter().filter_map(|it| Some((it, state.node(&it.node_id)?)))
        {
            if query.awaits_network(alloc) {
                awaits_address = true;
                continue;
            }
            if alloc.services.iter().any(|it| query.selects(&it.name)) {
                found.registered.insert(alloc.id.clone());
            }
            let mut resolved = query.resolve(alloc, host);
            let from = state.node(node).unwrap_or(host);
            resolved.services.retain(|it| is_usable(&it.address, alloc, host, from));
            if is_last_resort(alloc) {
                resolved.services.retain(|it| !provided.contains(&it.name));
            } else {
                if is_doubted(alloc) {
                    resolved.services.retain(|it| !proven.contains(&it.name));
                } else if !is_unproven(state, alloc) {
                    proven.extend(resolved.services.iter().map(|it| it.name.clone()));
                }
                provided.extend(resolved.services.iter().map(|it| it.name.clone()));
            }
            if query.namespace.is_some() {
                found.native.extend(resolved.service_registrations());
            } else {
                found.consul.extend(stead_server::consul::entries_without_checks(&resolved, host));
            }
        }
        found.native.order_by(|a, b| a.id.cmp(&b.id));
        found.consul.order_by(|a, b| a.service.id.cmp(&b.service.id));
        let is_complete = !awaits_address || !provided.is_empty();
        (if is_complete && known.as_ref() != Some(&found) { 2 } else { 1 }, found)
    };
    let topics = [Table::Allocs, Table::Nodes].map(Topic::Table);
    server.watch().block(&topics, 1, MAX_WAIT, read).await.2
}

/// Whether `alloc` has failed, and is yet to be replaced.
fn is_retried(alloc: &Allocation) -> bool {
    let is_system = alloc.job.as_ref().is_some_and(|job| job.kind == JobType::System);
    alloc.client_status == ClientStatus::Failed
        && alloc.next_allocation.is_empty()
        && (is_system || reschedule::due(alloc).is_some())
}

/// Whether a deployment has started `alloc`, and it has never been healthy.
fn is_unproven(state: &State, alloc: &Allocation) -> bool {
    let is_new = state
        .deployment(&alloc.deployment_id)
        .is_some_and(|it| it.create_index <= alloc.create_index);
    // A slow start may succeed after its deadline.
    let has_recovered = || {
        !alloc.services.is_empty()
            && alloc.services.iter().all(|it| it.status == stead_model::CheckStatus::Success)
            && alloc.task_states.values().all(|it| it.restarts == 0)
    };
    match alloc.deployment_status.as_ref().and_then(|it| it.healthy) {
        Some(is_healthy) => !is_healthy && !has_recovered(),
        None => is_new,
    }
}

/// Whether `alloc` is listed only if a service has no other instance: it has failed, or is an
/// unproven canary.
fn is_last_resort(alloc: &Allocation) -> bool {
    let status = alloc.deployment_status.as_ref();
    alloc.is_client_terminal() || status.is_some_and(|it| it.canary && it.healthy != Some(true))
}

/// Returns the services that a restart in `alloc` can interrupt, once they differ from `known` or
/// after `MAX_WAIT`.
pub async fn dependent_services(
    server: &Server,
    node: &NodeId,
    alloc: &AllocId,
    known: Option<Vec<Registration>>,
) -> Vec<Registration> {
    let read = |state: &State| {
        let live = state
            .allocs()
            .filter(|it| !it.is_terminal() && it.client_status != ClientStatus::Unknown);
        let live = live.filter_map(|it| Some((&**it, &**state.node(&it.node_id)?)));
        let reader = state.alloc(alloc).filter(|it| it.node_id == *node);
        let found = reader.map(|it| cycle::dependent_services(it, live)).unwrap_or_default();
        (if known.as_ref() == Some(&found) { 1 } else { 2 }, found)
    };
    server.watch().block(&[Topic::Table(Table::Allocs)], 1, MAX_WAIT, read).await.2
}

/// Blocks until `topic` changes past `after`, then evaluates `read` on the state.
async fn block_on_topic(
    server: &Server,
    topic: Topic,
    table: Table,
    after: Index,
    read: impl Fn(&State) -> Result<WatchResult, ServerError>,
) -> Result<(Index, WatchResult), ServerError> {
    // A table that was never written has index 0. Report 1, so that a first query (`after` = 0)
    // returns immediately.
    let read = |state: &State| (state.table_index(table).max(1), read(state));
    let (_, index, result) = server.watch().block(&[topic], after, MAX_WAIT, read).await;
    Ok((index.max(1), result?))
}

/// Resolves the calling task and checks that it runs on `node`.
fn caller(server: &Server, node: &NodeId, by: &TaskIdentity) -> Result<Workload, ServerError> {
    let workload = if by.is_from_job {
        server.workload_of_job(&by.alloc, &by.task)?
    } else {
        server.workload(&by.alloc, &by.task)?
    };
    if workload.node() != node {
        let text = format!("alloc {} is not on node {}", by.alloc.short(), node.short());
        return Err(ServerError::Denied(text));
    }
    Ok(workload)
}

/// Strips the lock, because the lock ID grants write access to the variable.
fn without_lock(metadata: &VariableMetadata) -> VariableMetadata {
    VariableMetadata { lock: None, ..metadata.clone() }
}
