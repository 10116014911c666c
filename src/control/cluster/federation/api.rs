//! The federation as the HTTP API uses it.

use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use hyper::{Request, Response};
use serde_json::{Value, json};
use stead_gossip::directory::{Region, RegionServer};
use stead_gossip::replication::{Key, Kind, Object};
use stead_http::Body;
use stead_http::middleware::forward::ForwardError;
use stead_http::node_api::NodeApiResult;
use stead_http::region_api::{Origin, RegionApi, Replicable};
use stead_model::{Index, NOMAD_VERSION, Timestamp};
use stead_state::RowTable;
use stead_sys::clock;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::sort::Order as _;
use stead_sys::text::excerpt;

use super::records::Mark;
use super::{Federation, source};
use crate::{RpcError, lock};

/// Time that a write waits for its copy from the authoritative region.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

impl Federation {
    /// Returns the servers of a region by name, each with whether it is alive.
    fn servers_of(&self, region: &Region) -> Vec<(RegionServer, bool)> {
        let alive = self.alive_in(&region.name);
        let failed =
            region.servers.iter().filter(|it| !alive.iter().any(|other| other.id == it.id));
        let failed = failed.map(|server| (server.clone(), false));
        let mut all: Vec<_> = failed.chain(alive.iter().map(|it| (it.clone(), true))).collect();
        all.order_by(|(a, _), (b, _)| a.name.cmp(&b.name));
        all
    }

    async fn forget_server(&self, name: &str) -> Result<bool, RpcError> {
        let records = self.records();
        for mut region in records.regions().into_iter().filter(|region| !region.is_removed) {
            let Some(short) = name.strip_suffix(&format!(".{}", region.name)) else { continue };
            if !self.servers_of(&region).iter().any(|(server, _)| server.name == short) {
                continue;
            }
            if !self.alive_in(&region.name).is_empty() {
                let text = format!(
                    "region {0} is alive and manages its own servers; hint: repeat the command \
                     with `-region {0}`, or end the federation with `stead operator region remove \
                     {0}`",
                    region.name
                );
                return Err(RpcError::new(ErrorKind::Conflict, text));
            }
            region.servers.retain(|server| server.name != short);
            return self.put_region(&records, &region).await.map(|()| true);
        }
        Ok(false)
    }

    /// Stops trusting a region, and turns the copies from it into local objects. Can be repeated.
    async fn remove_region(&self, name: &str) -> Result<(), RpcError> {
        let records = self.records();
        let Some(region) = records.regions().into_iter().find(|region| region.name == name) else {
            let text = format!("no other region is named `{}`", excerpt(name));
            return Err(Error::not_found(text).hint("see `stead operator region status`").into());
        };
        let removed = Region { is_removed: true, servers: Vec::new(), ..region };
        self.put_region(&records, &removed).await?;
        lock(&self.links).remove(name);
        lock(&self.errors).remove(name);
        tracing::info!(region = name, "removed a region from the federation");
        for mark in self.marks().iter().filter(|mark| mark.region == name) {
            self.delete_mark(&mark.object).await?;
        }
        Ok(())
    }

    fn replication_status(&self) -> Value {
        let configured = self.home.replication.authoritative_region.as_deref();
        let Some(region) = configured.filter(|region| *region != self.home.region) else {
            return Value::Null;
        };
        if self.source_region().is_none() {
            let error = if self.home.server.has_acl() {
                format!(
                    "region {region} is not federated with this one; hint: run `stead server join`"
                )
            } else {
                "ACLs are disabled in this region; hint: enable them".to_owned()
            };
            return json!({ "Index": 0, "Error": error, "Copies": 0, "Local": [], "Conflicts": [] });
        }
        let (state, now) = (self.home.server.state(), Timestamp(clock::unix_nanos()));
        let (copies, local): (Vec<_>, Vec<_>) = source::objects(&state)
            .filter(|object| object.is_replicated(now))
            .partition(|object| self.is_copy(&object.key()));
        let progress = self.progress.borrow().clone();
        json!({
            "Index": progress.index,
            "Error": progress.error.unwrap_or_default(),
            "Copies": copies.len(),
            "Local": local.iter().map(Object::label).collect::<Vec<_>>(),
            "Conflicts": progress.conflicts,
        })
    }

    fn is_copy(&self, key: &Key) -> bool {
        let mark = self.home.server.state().record::<Mark>(&Mark::key(key));
        mark.is_some_and(|it| {
            Some(&it.value.region) == self.home.replication.authoritative_region.as_ref()
        })
    }
}

/// Returns an entry of `/v1/agent/members`.
fn member(region: &str, server: &RegionServer, is_alive: bool) -> Value {
    let (host, port) = server.address.rsplit_once(':').unwrap_or((server.address.as_str(), "0"));
    let host = host.trim_matches(['[', ']']);
    json!({
        "Name": format!("{}.{region}", server.name),
        "Addr": host,
        "Port": port.parse::<u16>().unwrap_or(0),
        "Status": if is_alive { "alive" } else { "failed" },
        "ProtocolMin": 1,
        "ProtocolMax": 5,
        "ProtocolCur": 2,
        "DelegateMin": 2,
        "DelegateMax": 5,
        "DelegateCur": 4,
        "Tags": {
            "role": "nomad",
            "region": region,
            "dc": server.datacenter,
            "build": NOMAD_VERSION,
            "vsn": "1",
            "raft_vsn": "3",
            "id": server.id.to_string(),
            "rpc_addr": host,
            "port": port,
            "revision": server.version,
        },
    })
}

impl RegionApi for Federation {
    fn known(&self) -> Vec<String> {
        self.regions().into_iter().map(|region| region.name).collect()
    }

    fn alive(&self) -> Vec<String> {
        self.known().into_iter().filter(|region| !self.alive_in(region).is_empty()).collect()
    }

    fn members(&self) -> Vec<Value> {
        let mut members = Vec::new();
        for region in self.regions() {
            let servers = self.servers_of(&region);
            members
                .extend(servers.iter().map(|(it, is_alive)| member(&region.name, it, *is_alive)));
        }
        members
    }

    fn forward<'a>(
        &'a self,
        region: &'a str,
        request: Request<Body>,
    ) -> BoxFuture<'a, Result<Response<Body>, ForwardError>> {
        self.forward_request(region, request).boxed()
    }

    fn join<'a>(
        &'a self,
        address: &'a str,
        join_token: Option<&'a str>,
    ) -> BoxFuture<'a, NodeApiResult<()>> {
        async move { Ok(self.join_region(address, join_token).await?) }.boxed()
    }

    fn force_leave<'a>(&'a self, name: &'a str) -> BoxFuture<'a, NodeApiResult<bool>> {
        async move { Ok(self.forget_server(name).await?) }.boxed()
    }

    fn remove<'a>(&'a self, region: &'a str) -> BoxFuture<'a, NodeApiResult<()>> {
        async move { Ok(self.remove_region(region).await?) }.boxed()
    }

    fn status(&self) -> Value {
        let errors = lock(&self.errors).clone();
        let describe = |region: &Region| {
            let servers = self.servers_of(region);
            json!({
                "Name": region.name,
                "Servers": servers.len(),
                "AliveServers": servers.iter().filter(|(_, is_alive)| *is_alive).count(),
                "SharesCA": region.authorities.is_empty(),
                "Error": errors.get(&region.name).map_or("", String::as_str),
            })
        };
        let authority = self.home.replication.authoritative_region.as_deref();
        json!({
            "Region": self.home.region,
            "AuthoritativeRegion": authority.unwrap_or_default(),
            "Regions": self.regions().iter().map(describe).collect::<Vec<_>>(),
            "Replication": self.replication_status(),
        })
    }

    fn authority(&self) -> Option<String> {
        self.source_region().map(str::to_owned)
    }

    fn origin(&self, object: Replicable<'_>) -> Origin {
        let state = self.home.server.state();
        let (kind, id, exists) = match object {
            Replicable::Namespace(id) => {
                (Kind::Namespace, id, state.row(RowTable::Namespaces, id).is_some())
            }
            Replicable::NodePool(id) => {
                (Kind::NodePool, id, state.row(RowTable::NodePools, id).is_some())
            }
            Replicable::Policy(id) => (Kind::Policy, id, state.acl_policy(id).is_some()),
            Replicable::Role(id) => (Kind::Role, id, state.acl_role(id).is_some()),
            Replicable::Token(id) => (Kind::Token, id, state.acl_token(id).is_some()),
        };
        match (self.is_copy(&Key::new(kind, id)), exists) {
            (true, _) => Origin::Replicated,
            (false, true) => Origin::Local,
            (false, false) => Origin::Missing,
        }
    }

    fn catch_up(&self, index: Index) -> BoxFuture<'_, ()> {
        let mut progress = self.progress.subscribe();
        async move {
            let copied = async { progress.wait_for(|it| it.index >= index).await.is_ok() };
            // The write has succeeded either way.
            tokio::time::timeout(CATCH_UP_TIMEOUT, copied).await.unwrap_or_default();
        }
        .boxed()
    }
}
