//! The built-in stand-in for Consul: answers the queries of `stead_model::consul` from the state,
//! and writes keys and external services.
//!
//! The cluster has one catalog, whatever the namespaces and datacenters of its jobs. Nothing here
//! is authorized: the HTTP routes and the node RPC do that.

mod catalog;
mod external;
mod indexes;
mod instance;
mod kv;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::time::Duration;

use stead_model::consul::{KvPair, Query, Request, Response, variable_key};
use stead_model::{Index, NodeId, SealedVariable, Timestamp};
use stead_state::{RowKey, State, Table, Topic};
use tokio::time::Instant;

use self::catalog::Catalog;
pub use self::external::external_nodes;
pub(crate) use self::indexes::ResultIndexes;
pub use self::instance::entries_without_checks;
pub use self::kv::stored_keys;
use crate::{Server, ServerError, cluster_now};

/// Maximum time that a query blocks.
const MAX_WAIT: Duration = Duration::from_mins(5);
const CATALOG_TABLES: [Table; 3] = [Table::Services, Table::Nodes, Table::Salts];
/// Consul's default datacenter. Job files name it even if no node has it.
const DEFAULT_DATACENTER: &str = "dc1";

/// The agent for which a query is answered.
#[derive(Clone, Copy)]
pub struct Caller<'a> {
    /// ID of its node. Empty for an agent without a client.
    pub node: &'a NodeId,
    /// Whether an address lies in its bridge subnet, where it cannot lead to another node's task.
    pub is_on_bridge: &'a (dyn Fn(IpAddr) -> bool + Sync),
}

stead_sys::redacted_debug!(Caller<'_>, node);

impl Server {
    /// Answers a query. Unless `after` is 0, blocks for up to five minutes until the result differs
    /// from the one that had this index. The index is never 0.
    pub async fn consul_read(
        &self,
        caller: Caller<'_>,
        request: &Request,
        after: Index,
    ) -> Result<(Index, Response), ServerError> {
        self.watch_outline(caller, request, after, |state, it| self.with_values(state, it)).await
    }

    /// Like [`Self::consul_read`] for keys without their values, whose size then does not matter.
    pub async fn consul_keys(
        &self,
        node: &NodeId,
        request: &Request,
        after: Index,
    ) -> Result<(Index, Response), ServerError> {
        let caller = Caller { node, is_on_bridge: &|_| false };
        self.watch_outline(caller, request, after, |_, outline| Ok(outline)).await
    }

    async fn watch_outline(
        &self,
        caller: Caller<'_>,
        request: &Request,
        after: Index,
        complete: impl FnOnce(&State, Response) -> Result<Response, ServerError> + Send,
    ) -> Result<(Index, Response), ServerError> {
        let query = &request.query;
        let (tables, topics) = sources(query);
        let guard = self.watch().wait_for(&topics);
        let mut members = self.raft().follow_members();
        let deadline = Instant::now() + MAX_WAIT;
        let indexes = &self.inner.consul_indexes;
        let (id, mut first) = (indexes.hash(&(caller.node, query)), None);
        loop {
            let (state, time) = (self.state(), cluster_now());
            check_datacenter(&state, request.datacenter.as_deref())?;
            let (response, expiry) = self.outline(&state, caller, query, time);
            let digest = indexes.hash(&serde_json::to_vec(&response).unwrap_or_default());
            let index = indexes.assign(id, digest, state.tables_index(tables).max(1), after);
            // The digest decides if `after` is from a server that is ahead of this one.
            if index > after || *first.get_or_insert(digest) != digest || Instant::now() >= deadline
            {
                return Ok((index, complete(&state, response)?));
            }
            // A waiter must not pin an old snapshot.
            drop((state, response));
            let expiry = expiry.map(|expiry| expiry.since(time).to_std().min(MAX_WAIT));
            let wake = expiry.map_or(deadline, |expiry| deadline.min(Instant::now() + expiry));
            tokio::select! {
                biased;
                () = guard.changed() => {}
                Ok(()) = members.changed() => {}
                () = tokio::time::sleep_until(wake) => {}
            }
        }
    }

    /// Returns the result without the values of keys, and the time at which a TTL may change it.
    fn outline(
        &self,
        state: &State,
        caller: Caller<'_>,
        query: &Query,
        now: Timestamp,
    ) -> (Response, Option<Timestamp>) {
        let pair = |stored: &SealedVariable| KvPair::from_metadata(&stored.metadata);
        let read = |read: &dyn Fn(&Catalog<'_>) -> Response| {
            let catalog = Catalog::new(state, caller, &self.raft().members(), now);
            (read(&catalog), catalog.next_expiry)
        };
        match query {
            Query::Key(key) => {
                (Response::Key(state.variable(&variable_key(key)).map(|one| pair(one))), None)
            }
            Query::Tree(prefix) => {
                (Response::Tree(stored_keys(state, prefix).into_iter().map(pair).collect()), None)
            }
            Query::Datacenters => read(&|it| Response::Datacenters(vec![it.datacenter.clone()])),
            Query::Nodes => read(&|it| Response::Nodes(it.nodes())),
            Query::Node(name) => read(&|it| Response::Node(it.node(name).map(Box::new))),
            Query::Services => read(&|it| Response::Services(it.services())),
            Query::Service(name) => read(&|it| Response::Service(it.entries(Some(name)))),
            Query::Checks => read(&|it| Response::Checks(it.checks())),
        }
    }

    fn with_values(&self, state: &State, outline: Response) -> Result<Response, ServerError> {
        let stored = |pair: &KvPair| state.variable(&variable_key(&pair.key)).map(|one| &**one);
        Ok(if let Response::Key(pair) = &outline {
            let found = pair.as_ref().and_then(stored);
            Response::Key(found.map(|found| self.open_key(state, found)).transpose()?)
        } else if let Response::Tree(pairs) = &outline {
            let found: Vec<_> = pairs.iter().filter_map(stored).collect();
            Response::Tree(self.open_keys(state, &found)?)
        } else {
            outline
        })
    }
}

/// Returns the tables that the result is derived from, and the topics to wait for.
fn sources(query: &Query) -> (&'static [Table], Vec<Topic>) {
    match query {
        Query::Key(key) => {
            (&[Table::Variables], vec![Topic::Row(RowKey::Variable(variable_key(key)))])
        }
        Query::Tree(_) => (&[Table::Variables], vec![Topic::Table(Table::Variables)]),
        Query::Datacenters
        | Query::Nodes
        | Query::Node(_)
        | Query::Services
        | Query::Service(_)
        | Query::Checks => (&CATALOG_TABLES, CATALOG_TABLES.map(Topic::Table).into()),
    }
}

fn check_datacenter(state: &State, name: Option<&str>) -> Result<(), ServerError> {
    let Some(name) = name.filter(|name| !name.is_empty()) else { return Ok(()) };
    let known = state.nodes().map(|node| node.datacenter.as_str());
    if known.chain([DEFAULT_DATACENTER]).any(|known| known.eq_ignore_ascii_case(name)) {
        return Ok(());
    }
    Err(ServerError::NotFound(format!(
        "No path to datacenter: no node is in `{}`",
        stead_sys::text::excerpt(name)
    )))
}
