//! Checks backups, disks, image updates, alerts and the network, through the agent's API socket.

mod addresses;
mod alerts;
mod backups;
mod clocks;
mod disks;
mod drift;
mod mesh;
mod outages;
mod routes;
mod sleep;
mod standby;
mod updates;

use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use serde::de::DeserializeOwned;
use stead_config::Config;
use stead_reach::summary as reach;
use stead_sys::clock;
use stead_view::BackupOverview;
use tokio::net::UnixStream;

use super::checks::{Finding, Severity};

/// Time that the leader has to respond.
const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 16 * 1024 * 1024;
/// Maximum number of names in one finding.
const MAX_NAMES: usize = 5;

/// Returns nothing if the agent is not running, or if it may not read the cluster's status.
pub(super) fn findings(config: &Config) -> Vec<Finding> {
    let socket = config.data_dir.join(stead_config::admin_socket::SOCKET);
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else {
        return Vec::new();
    };
    let (backups, allocs, updates, copies, alerts, tunnel) = runtime.block_on(async {
        tokio::join!(
            get::<BackupOverview>(&socket, "/v1/backup/status"),
            get::<serde_json::Value>(&socket, "/v1/allocations?namespace=*"),
            get(&socket, "/v1/updates?namespace=*"),
            get::<Vec<stead_view::Standby>>(&socket, "/v1/standby?namespace=*"),
            get(&socket, "/v1/alerts"),
            async {
                if config.client.is_some() {
                    get(&socket, "/v1/client/mesh").await
                } else {
                    Ok(None)
                }
            },
        )
    });
    let now = clock::unix_nanos();
    let mut findings = evaluate(backups::CHECK, backups, |it| {
        let mut all = runtime.block_on(disks::of_targets(it));
        let (is_available, past) = (all.is_empty(), backups::findings(&it.status, now));
        all.extend(past.into_iter().filter(|it| is_available || it.state != Severity::Good));
        all
    });
    findings.extend(allocs.iter().flatten().filter_map(sleep::finding));
    findings.extend(evaluate(disks::CHECK, allocs, disks::of_tasks));
    findings.extend(evaluate(updates::CHECK, updates, |it| updates::findings(it, now)));
    // Without a leader, this would only wait for another timeout.
    let has_leader = alerts.is_ok();
    if has_leader {
        let faults = runtime.block_on(get::<Vec<String>>(&socket, "/v1/alerts/clocks"));
        findings.extend(evaluate(clocks::CHECK, faults, |it| clocks::findings(it)));
        let all = runtime.block_on(get(&socket, addresses::PATH));
        findings.extend(evaluate(addresses::CHECK, all, addresses::findings));
        let status = runtime.block_on(get(&socket, routes::PATH));
        findings.extend(evaluate(routes::CHECK, status, routes::findings));
        let health = runtime.block_on(get(&socket, outages::HEALTH_PATH));
        findings.extend(evaluate(outages::SERVERS, health, outages::of_servers));
        let past = runtime.block_on(get::<Vec<stead_view::Failover>>(&socket, "/v1/failovers"));
        findings.extend(evaluate(outages::FAILOVER, past, |it| outages::of_failovers(it, now)));
    }
    findings.extend(evaluate(standby::CHECK, copies, |it| standby::findings(it)));
    findings.extend(evaluate(alerts::CHECK, alerts, alerts::findings));
    findings.extend(evaluate(mesh::CHECK, tunnel, mesh::findings));
    if config.client.is_some() {
        let faults = runtime.block_on(get::<Vec<String>>(&socket, "/v1/client/alerts/network"));
        findings.extend(evaluate(drift::CHECK, faults, |it| drift::findings(it)));
    }
    if has_leader {
        let apps = runtime.block_on(get_within::<Vec<_>>(&socket, reach::PATH, reach::TIMEOUT));
        findings.extend(evaluate("reach", apps, |it| {
            reach::lines(it).into_iter().map(|line| good("reach", line)).collect()
        }));
    }
    // The check of a target may still be blocked.
    runtime.shutdown_background();
    findings
}

fn evaluate<T>(
    check: &'static str,
    status: anyhow::Result<Option<T>>,
    findings: impl FnOnce(&T) -> Vec<Finding>,
) -> Vec<Finding> {
    match status {
        Ok(status) => status.as_ref().map(findings).unwrap_or_default(),
        Err(error) => {
            let found = format!("failed to read the status: {error:#}");
            vec![warning(check, found, "check with `stead server members` that a server leads")]
        }
    }
}

/// Returns `None` if no agent listens, or if it denies the request or lacks the route.
async fn get<T: DeserializeOwned>(socket: &Path, path: &str) -> anyhow::Result<Option<T>> {
    get_within(socket, path, TIMEOUT).await
}

/// Like [`get`], with another timeout.
pub(super) async fn get_within<T: DeserializeOwned>(
    socket: &Path,
    path: &str,
    timeout: Duration,
) -> anyhow::Result<Option<T>> {
    let Ok(stream) = UnixStream::connect(socket).await else { return Ok(None) };
    let (status, body) =
        stead_upgrade::socket::get(stream, path, MAX_RESPONSE_BYTES, timeout).await?;
    if matches!(status.as_u16(), 403 | 404) {
        return Ok(None);
    }
    // That route reports an unhealthy server with this status.
    let is_report = path == outages::HEALTH_PATH && status.as_u16() == 429;
    ensure!(status.is_success() || is_report, "{}", String::from_utf8_lossy(&body).trim());
    Ok(Some(serde_json::from_slice::<T>(&body)?))
}

fn good(check: &'static str, found: impl Into<String>) -> Finding {
    Finding { check, state: Severity::Good, found: found.into(), cure: None }
}

fn warning(check: &'static str, found: impl Into<String>, hint: impl Into<String>) -> Finding {
    Finding { check, state: Severity::Warning, found: found.into(), cure: Some(hint.into()) }
}

fn bad(check: &'static str, found: impl Into<String>, hint: impl Into<String>) -> Finding {
    Finding { state: Severity::Bad, ..warning(check, found, hint) }
}

/// Joins the first few distinct names. Returns `None` if there are none.
fn names(all: impl Iterator<Item = String>) -> Option<String> {
    let mut all: Vec<String> = all.collect();
    all.sort();
    all.dedup();
    let more = all.len().saturating_sub(MAX_NAMES);
    all.truncate(MAX_NAMES);
    let rest = if more > 0 { format!(" and {more} more") } else { String::new() };
    (!all.is_empty()).then(|| all.join(", ") + &rest)
}

/// Formats the time since `nanos` in its largest unit.
fn age(nanos: i64, now: i64) -> String {
    match now.saturating_sub(nanos).max(0) / 60_000_000_000 {
        minutes @ ..120 => format!("{minutes} min"),
        minutes @ ..2_880 => format!("{} h", minutes / 60),
        minutes => format!("{} days", minutes / 1_440),
    }
}

/// Returns the severity and the text of each finding, for assertions.
#[cfg(test)]
fn lines(findings: &[Finding]) -> Vec<String> {
    findings.iter().map(|finding| format!("{:?}: {}", finding.state, finding.found)).collect()
}
