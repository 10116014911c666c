//! Blocking queries of the catalog and the KV store.

use std::collections::BTreeMap;
use std::time::Duration;

use reqwest::Method;
use stead_model::Index;
use stead_model::consul::{
    CatalogNode, HealthCheck, KvPair, Query, Request, Response, ServiceEntry,
};
use stead_sys::sort::Order as _;

use super::{Client, Error, Reply, send};

/// Default and minimum wait time of a blocking query.
const WAIT: Duration = Duration::from_mins(5);
const MIN_WAIT: Duration = Duration::from_secs(1);
/// The list of datacenters has no blocking query.
const DATACENTERS_POLL_INTERVAL: Duration = Duration::from_secs(30);

impl Client {
    /// Returns the result of `request` with its index. If `after` is not 0, blocks for up to the wait
    /// time until the index exceeds it. The index is lower than `after` if Consul lost its
    /// state.
    pub async fn read(&self, request: &Request, after: Index) -> Result<(Index, Response), Error> {
        let mut query = Vec::new();
        query.extend(request.datacenter.clone().map(|datacenter| ("dc", datacenter)));
        let local_node;
        let path = match &request.query {
            Query::Datacenters => return self.datacenters(after).await,
            Query::Nodes => vec!["catalog", "nodes"],
            Query::Node(name) if name.is_empty() => {
                local_node = self.agent_info().await?.node_name().to_owned();
                vec!["catalog", "node", local_node.as_str()]
            }
            Query::Node(name) => vec!["catalog", "node", name.as_str()],
            Query::Services => vec!["catalog", "services"],
            Query::Service(name) => vec!["health", "service", name.as_str()],
            Query::Checks => vec!["health", "state", "any"],
            Query::Key(key) => kv_path(key),
            Query::Tree(prefix) => {
                query.push(("recurse", String::new()));
                kv_path(prefix)
            }
        };
        let connection = &self.shared.connection;
        let millis = |time: Duration| format!("{}ms", time.as_millis());
        query.extend(connection.max_stale.map(|age| ("max_stale", millis(age))));
        let mut wait = Duration::ZERO;
        if after > 0 {
            wait = connection.wait.unwrap_or(WAIT).max(MIN_WAIT);
            query.extend([("index", after.to_string()), ("wait", millis(wait))]);
            // Consul adds up to a sixteenth of the wait time.
            wait += wait / 15;
        }
        let reply = send(self.request(Method::GET, &path, &query, wait).await?).await?;
        Ok((reply.index, parse(&request.query, &reply)?))
    }

    /// Returns the names of the keys that start with `prefix`, without their values.
    pub async fn keys(&self, prefix: &str) -> Result<Vec<String>, Error> {
        let (path, query) = (kv_path(prefix), [("keys", String::new())]);
        send(self.request(Method::GET, &path, &query, Duration::ZERO).await?).await?.json()
    }

    async fn datacenters(&self, after: Index) -> Result<(Index, Response), Error> {
        if after > 0 {
            tokio::time::sleep(DATACENTERS_POLL_INTERVAL).await;
        }
        let mut names: Vec<String> = self.get(&["catalog", "datacenters"]).await?;
        names.sort();
        Ok((after.saturating_add(1), Response::Datacenters(names)))
    }
}

fn kv_path(key: &str) -> Vec<&str> {
    std::iter::once("kv").chain(key.trim_start_matches('/').split('/')).collect()
}

fn parse(query: &Query, reply: &Reply) -> Result<Response, Error> {
    Ok(match query {
        Query::Datacenters => Response::Datacenters(reply.json()?),
        Query::Nodes => {
            let mut nodes: Vec<CatalogNode> = reply.json()?;
            nodes.order_by(|a, b| a.node.cmp(&b.node));
            Response::Nodes(nodes)
        }
        Query::Node(_) => Response::Node(reply.json()?),
        Query::Services => {
            let services: BTreeMap<String, Option<Vec<String>>> = reply.json()?;
            let sorted = services.into_iter().map(|(name, tags)| {
                let mut tags = tags.unwrap_or_default();
                tags.sort();
                (name, tags)
            });
            Response::Services(sorted.collect())
        }
        Query::Service(_) => {
            let mut entries: Vec<ServiceEntry> = reply.json()?;
            entries
                .order_by_cached_key(|entry| (entry.node.node.clone(), entry.service.id.clone()));
            Response::Service(entries)
        }
        Query::Checks => {
            let mut checks: Vec<HealthCheck> = reply.json()?;
            checks.order_by(|a, b| (&a.node, &a.check_id).cmp(&(&b.node, &b.check_id)));
            Response::Checks(checks)
        }
        Query::Key(_) => Response::Key(reply.json::<Vec<KvPair>>()?.pop()),
        Query::Tree(_) => {
            let mut pairs: Vec<KvPair> = reply.json()?;
            pairs.order_by(|a, b| a.key.cmp(&b.key));
            Response::Tree(pairs)
        }
    })
}
