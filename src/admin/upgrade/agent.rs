//! Queries the local agent, which may be of any release. A route that it lacks reads as null.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use serde_json::Value;
use stead_model::container::Hold;
use stead_model::duration;
use stead_view::{IngressRoute, IngressStatus};
use tokio::net::UnixStream;

use crate::health::{Health, Proxy, Route};
use crate::socket;

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: usize = 64 << 20;
const MAX_SNAPSHOT_BYTES: usize = 1 << 30;

#[derive(Debug)]
pub(crate) struct Agent {
    pub(crate) socket: PathBuf,
    /// Name of its node.
    pub(crate) name: String,
}

impl Agent {
    /// Ignores the status, because an unhealthy agent describes itself with a 500.
    async fn get(&self, path: &str) -> Value {
        let Ok(stream) = UnixStream::connect(&self.socket).await else { return Value::Null };
        let response = socket::get(stream, path, MAX_RESPONSE_BYTES, TIMEOUT).await;
        let value = response.ok().and_then(|(_, body)| serde_json::from_slice::<Value>(&body).ok());
        value.unwrap_or_default()
    }

    /// Observes the agent, whose process is `pid`.
    pub(crate) async fn health(&self, pid: Option<i32>) -> Health {
        let roles = self.get("/v1/agent/health").await;
        if !roles.is_object() {
            return Health::default();
        }
        let mut health = Health { responds: true, ..Health::default() };
        if roles["server"].is_null() {
            health.is_connected = has_heartbeat(&self.get("/v1/agent/self").await);
        } else {
            health.is_connected = roles["server"]["ok"] == true;
        }
        let mut result = Ok(());
        if !roles["client"].is_null() {
            result = self.read_proxy(&mut health, pid).await;
        }
        if roles["server"]["ok"] == true {
            result = result.and(self.read_routes(&mut health).await);
        }
        health.query_error =
            result.err().map(|error| format!("failed to query the ingress: {error:#}"));
        health
    }

    /// Like [`Self::get`], but fails on a timeout or a server error.
    async fn try_get(&self, path: &str) -> anyhow::Result<Value> {
        let stream = UnixStream::connect(&self.socket).await?;
        let (status, body) = socket::get(stream, path, MAX_RESPONSE_BYTES, TIMEOUT).await?;
        let has_failed = status.is_server_error() && status != http::StatusCode::NOT_IMPLEMENTED;
        ensure!(!has_failed, "{}", String::from_utf8_lossy(&body).trim());
        Ok(serde_json::from_slice::<Value>(&body).unwrap_or_default())
    }

    async fn read_routes(&self, health: &mut Health) -> anyhow::Result<()> {
        let status = self.try_get("/v1/ingress/status?namespace=*").await?;
        for route in serde_json::from_value::<IngressStatus>(status).unwrap_or_default().routes {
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
        let jobs = self.get("/v1/jobs?namespace=*").await;
        let wanted = items(&jobs).filter(|job| job["Stop"] != true);
        let keys = wanted.map(|job| format!("{}/{}", text(&job["Namespace"]), text(&job["ID"])));
        health.jobs = jobs.is_array().then(|| keys.collect());
        if !health.routes.is_empty() {
            let allocs = self.get("/v1/allocations?namespace=*").await;
            health.held = allocs.is_array().then(|| items(&allocs).flat_map(held_tasks).collect());
        }
        Ok(())
    }

    async fn read_proxy(&self, health: &mut Health, pid: Option<i32>) -> anyhow::Result<()> {
        let ingress = self.try_get("/v1/client/ingress").await?;
        for listener in items(&ingress["Listeners"]).filter(|it| it["Blocker"].is_null()) {
            let protocol = if listener["IsUdp"] == true { "udp" } else { "tcp" };
            health.ports.insert(format!("{}/{protocol}", text(&listener["Address"])));
        }
        health.proxy = ingress["Proxy"]["pid"].as_u64().map(|proxy| Proxy {
            pid: proxy,
            is_outdated: pid.and_then(binary).zip(binary(proxy)).is_some_and(|(a, b)| a != b),
            error: ingress["Error"].as_str().map(str::to_owned),
            problems: serde_json::from_value(ingress["Proxy"]["problems"].clone())
                .unwrap_or_default(),
        });
        Ok(())
    }

    /// Names a running operation on data. One that is stuck may need the upgrade, and is ignored.
    pub(crate) async fn operation(&self) -> Option<String> {
        let name = |kind: &str, one: &Value| format!("{kind} {}", text(&one["ID"]));
        let is_running = |one: &&Value| one["Status"] == "running";
        let leases = self.get("/v1/operations").await;
        if let Some(one) = items(&leases).find(|one| one["Stuck"] != true) {
            return Some(name(text(&one["Kind"]), one));
        }
        let backup = self.get("/v1/backup/operation").await;
        if is_running(&&backup) && !items(&leases).any(|one| one["ID"] == backup["ID"]) {
            return Some(name(text(&backup["Kind"]), &backup));
        }
        if leases.is_array() {
            return None;
        }
        // Version 0.2.0 has no common list.
        let moves = self.get("/v1/moves").await;
        if let Some(one) = items(&moves).find(is_running) {
            return Some(name("move", one));
        }
        let updates = self.get("/v1/updates?namespace=*").await;
        items(&updates["History"]).find(is_running).map(|one| name("image update", one))
    }

    /// Returns a snapshot of this server's own state, which needs no leader.
    pub(crate) async fn snapshot(&self, timeout: Duration) -> anyhow::Result<Bytes> {
        let stream = UnixStream::connect(&self.socket).await?;
        let path = "/v1/operator/snapshot?stale=true";
        let (status, body) = socket::get(stream, path, MAX_SNAPSHOT_BYTES, timeout).await?;
        ensure!(status.is_success(), "{}", String::from_utf8_lossy(&body).trim());
        Ok(body)
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn held_tasks(alloc: &Value) -> impl Iterator<Item = (String, String)> {
    let holds = [Hold::Stopped, Hold::Removed, Hold::Paused].map(Hold::as_str);
    let tasks = alloc["TaskStates"].as_object().into_iter().flatten();
    let held = tasks.filter(move |(_, state)| holds.contains(&text(&state["Paused"])));
    held.map(|(name, _)| (text(&alloc["ID"]).to_owned(), name.clone()))
}

fn has_heartbeat(agent: &Value) -> bool {
    let time = |name: &str| duration::parse(text(&agent["stats"]["client"][name])).ok();
    time("last_heartbeat").zip(time("heartbeat_ttl")).is_some_and(|(age, ttl)| age < ttl)
}

/// Returns the device and the inode of a process's executable.
fn binary(pid: impl std::fmt::Display) -> Option<(u64, u64)> {
    fs::metadata(format!("/proc/{pid}/exe")).ok().map(|file| (file.dev(), file.ino()))
}
