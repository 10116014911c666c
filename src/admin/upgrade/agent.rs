//! Queries the local agent, which may be of any release. A route that it lacks reads as `None`.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use stead_api_client::{Call, Ignored, v1, views};
use stead_model::container::Hold;
use stead_model::duration;
use stead_view::{AgentSelf, IngressRoute, IngressStatus};

use crate::health::{Health, Proxy, Route};
use crate::socket::{Socket, SocketError};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const MAX_RESPONSE_BYTES: usize = 64 << 20;
const MAX_SNAPSHOT_BYTES: usize = 1 << 30;

views! { "PascalCase"
    struct Roles { server: Option<Role>, client: Option<Ignored> }
    struct Role { ok: bool }
    struct Job { id: String, namespace: String, stop: bool }
    struct Alloc { id: String, task_states: BTreeMap<String, TaskState> }
    struct TaskState { paused: String }
    struct NodeIngress { listeners: Vec<Listener>, proxy: ProxyStatus, error: Option<String> }
    struct Listener { address: String, is_udp: bool, blocker: Option<Ignored> }
    struct ProxyStatus { pid: Option<u64>, problems: BTreeMap<String, String> }
}

#[derive(Debug)]
pub(crate) struct Agent {
    pub(crate) socket: PathBuf,
    /// Name of its node.
    pub(crate) name: String,
}

impl Agent {
    /// Returns `None` after any error.
    async fn get<T: DeserializeOwned>(&self, call: Call<T>) -> Option<T> {
        self.try_get(call).await.ok()?
    }

    /// Observes the agent, whose process is `pid`.
    pub(crate) async fn health(&self, pid: Option<i32>) -> Health {
        let Some(Roles { server, client }) = self.get(v1::agent_health().read_as()).await else {
            return Health::default();
        };
        let is_connected = match &server {
            Some(server) => server.ok,
            None => self.get(v1::agent()).await.is_some_and(|it| has_heartbeat(&it)),
        };
        let mut health = Health { responds: true, is_connected, ..Health::default() };
        let mut result = Ok(());
        if client.is_some() {
            result = self.read_proxy(&mut health, pid).await;
        }
        if server.is_some_and(|it| it.ok) {
            result = result.and(self.read_routes(&mut health).await);
        }
        health.query_error =
            result.err().map(|error| format!("failed to query the ingress: {error:#}"));
        health
    }

    /// Like [`Self::get`], but fails on a timeout, a server error or an undecodable response.
    async fn try_get<T: DeserializeOwned>(&self, call: Call<T>) -> anyhow::Result<Option<T>> {
        optional(call.read_as().send(&Socket::new(&self.socket, MAX_RESPONSE_BYTES, TIMEOUT)).await)
    }

    async fn read_routes(&self, health: &mut Health) -> anyhow::Result<()> {
        let status = self.try_get::<IngressStatus>(v1::ingress().namespace("*").read_as()).await?;
        for route in status.unwrap_or_default().routes {
            let healthy = route.backends.iter().filter(|it| it.healthy);
            let observed = Route {
                allocs: healthy.map(|it| it.alloc_id.clone()).collect(),
                job: (!route.namespace.is_empty())
                    .then(|| format!("{}/{}", route.namespace, route.job_id)),
                fault: (!route.is_ready()).then(|| route.explanation.clone()),
                is_unavailable: route.status == IngressRoute::UNAVAILABLE,
                is_remote: route.backends.iter().all(|it| it.node_name != self.name),
            };
            health.routes.insert(route.name, observed);
        }
        let jobs = self.get::<Vec<Job>>(v1::jobs().namespace("*").read_as()).await;
        let key = |job: &Job| format!("{}/{}", job.namespace, job.id);
        health.jobs = jobs.map(|all| all.iter().filter(|job| !job.stop).map(key).collect());
        if !health.routes.is_empty() {
            let allocs = self.get::<Vec<Alloc>>(v1::allocs().namespace("*").read_as()).await;
            health.held = allocs.map(|all| all.iter().flat_map(held_tasks).collect());
        }
        Ok(())
    }

    async fn read_proxy(&self, health: &mut Health, pid: Option<i32>) -> anyhow::Result<()> {
        let NodeIngress { listeners, proxy: status, error } =
            self.try_get(v1::node_ingress().read_as()).await?.unwrap_or_default();
        for listener in listeners.iter().filter(|it| it.blocker.is_none()) {
            let protocol = if listener.is_udp { "udp" } else { "tcp" };
            health.ports.insert(format!("{}/{protocol}", listener.address));
        }
        health.proxy = status.pid.map(|proxy| Proxy {
            pid: proxy,
            is_outdated: pid.and_then(binary).zip(binary(proxy)).is_some_and(|(a, b)| a != b),
            error,
            problems: status.problems,
        });
        Ok(())
    }

    /// Names a running operation on data. One that is stuck may need the upgrade, and is ignored.
    pub(crate) async fn operation(&self) -> Option<String> {
        let leases = self.get(v1::operations()).await;
        if let Some(one) = leases.iter().flatten().find(|one| !one.stuck) {
            return Some(format!("{} {}", one.kind, one.id));
        }
        let backup = self.get(v1::backup_operation()).await.unwrap_or_default();
        if backup.status == "running" && leases.iter().flatten().all(|one| one.id != backup.id) {
            return Some(format!("{} {}", backup.kind, backup.id));
        }
        if leases.is_some() {
            return None;
        }
        // Version 0.2.0 has no common list.
        let moves = self.get(v1::moves()).await.unwrap_or_default();
        if let Some(one) = moves.iter().find(|one| one.status == "running") {
            return Some(format!("move {}", one.id));
        }
        let updates = self.get(v1::updates().namespace("*")).await?.history;
        updates.iter().find(|it| it.status == "running").map(|it| format!("image update {}", it.id))
    }

    /// Returns a snapshot of this server's own state, which needs no leader.
    pub(crate) async fn snapshot(&self, timeout: Duration) -> anyhow::Result<Bytes> {
        let socket = Socket::new(&self.socket, MAX_SNAPSHOT_BYTES, timeout);
        Ok(socket.read(v1::snapshot().with("stale", "true").with("local", "true").json()).await?)
    }
}

/// Reads the refusal of a route as `None`.
fn optional<T>(result: Result<Option<T>, SocketError>) -> anyhow::Result<Option<T>> {
    match result {
        Err(SocketError::Status(..=499 | 501, _)) => Ok(None),
        result => Ok(result?),
    }
}

fn held_tasks(alloc: &Alloc) -> impl Iterator<Item = (String, String)> {
    let holds = [Hold::Stopped, Hold::Removed, Hold::Paused].map(Hold::as_str);
    let held = alloc.task_states.iter().filter(move |(_, it)| holds.contains(&it.paused.as_str()));
    held.map(|(name, _)| (alloc.id.clone(), name.clone()))
}

fn has_heartbeat(agent: &AgentSelf) -> bool {
    let time = |name: &str| duration::parse(agent.stats.get("client")?.get(name)?.as_str()?).ok();
    time("last_heartbeat").zip(time("heartbeat_ttl")).is_some_and(|(age, ttl)| age < ttl)
}

/// Returns the device and the inode of a process's executable.
fn binary(pid: impl std::fmt::Display) -> Option<(u64, u64)> {
    fs::metadata(format!("/proc/{pid}/exe")).ok().map(|file| (file.dev(), file.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_route_reads_as_none() {
        let status = |code| optional::<()>(Err(SocketError::Status(code, String::new()))).ok();
        assert_eq!([404, 501, 500].map(status), [Some(None), Some(None), None]);
        optional::<()>(Err(SocketError::Decode("expected a list".to_owned()))).unwrap_err();
    }
}
