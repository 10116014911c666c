//! Checks backups, disks, image updates, alerts and the network, through the agent's API socket.

mod addresses;
mod alerts;
mod backups;
mod disks;
mod mesh;
mod outages;
mod routes;
mod sleep;
mod standby;
mod updates;

use std::path::Path;
use std::time::Duration;

use serde::de::DeserializeOwned;
use stead_api_client::{Call, v1};
use stead_config::Config;
use stead_reach::summary as reach;
use stead_sys::clock;
use stead_upgrade::socket::{Socket, SocketError};
use stead_view::access::AccessReport;

use super::checks::{Finding, Severity, bad, good, warning};

/// Time that the leader has to respond.
const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 16 * 1024 * 1024;
/// Maximum number of names in one finding.
const MAX_NAMES: usize = 5;
const CLOCK_HINT: &str =
    "on that host, run `timedatectl set-ntp true` and `timedatectl set-local-rtc false`";
/// For changes to the host's network that the agent cannot repair for good.
const DRIFT_HINT: &str = "change the program that causes it, such as a firewall, VPN, network \
    manager or file in /etc/sysctl.d; `ip monitor` and `nft monitor` show its changes";

/// Returns nothing if the agent is not running, or if it may not read the cluster's status.
pub(super) fn findings(config: &Config) -> Vec<Finding> {
    let socket = config.data_dir.join(stead_config::admin_socket::SOCKET);
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else {
        return Vec::new();
    };
    let (backups, allocs, updates, copies, alerts, tunnel) = runtime.block_on(async {
        tokio::join!(
            get(&socket, v1::backup_status()),
            get(&socket, v1::allocs().namespace("*")),
            get(&socket, v1::updates().namespace("*")),
            get(&socket, v1::standbys().namespace("*")),
            get(&socket, v1::alerts()),
            async {
                if config.client.is_some() { get(&socket, v1::node_mesh()).await } else { Ok(None) }
            },
        )
    });
    let now = clock::unix_nanos();
    let faults = |check, call: Call<Vec<String>>, hint: &str| {
        let all = runtime.block_on(get(&socket, call));
        evaluate(check, all, |all| all.iter().map(|it| warning(check, it, hint)).collect())
    };
    let mut findings = evaluate(backups::CHECK, backups, |it| {
        let mut all = runtime.block_on(disks::of_targets(it));
        let (is_available, past) = (all.is_empty(), backups::findings(&it.status, now));
        all.extend(past.into_iter().filter(|it| is_available || it.state != Severity::Good));
        all
    });
    findings.extend(allocs.iter().flatten().filter_map(|it| sleep::finding(it)));
    findings.extend(evaluate(disks::CHECK, allocs, |it| disks::of_tasks(it)));
    findings.extend(evaluate(updates::CHECK, updates, |it| updates::findings(it, now)));
    // Without a leader, this would only wait for another timeout.
    let has_leader = alerts.is_ok();
    if has_leader {
        findings.extend(faults("cluster clocks", v1::clock_faults(), CLOCK_HINT));
        let call = v1::addresses().with("check", "true").with("brief", "true").namespace("*");
        let all = runtime.block_on(get(&socket, call));
        findings.extend(evaluate(addresses::CHECK, all, addresses::findings));
        let status = runtime.block_on(get(&socket, v1::ingress().namespace("*").read_as()));
        findings.extend(evaluate(routes::CHECK, status, |it: &AccessReport| {
            routes::findings(it).into_iter().chain(routes::of_access(&it.access)).collect()
        }));
        let health = runtime.block_on(get(&socket, v1::cluster_health()));
        findings.extend(evaluate(outages::SERVERS, health, outages::of_servers));
        let past = runtime.block_on(get(&socket, v1::failovers()));
        findings.extend(evaluate(outages::FAILOVER, past, |it| outages::of_failovers(it, now)));
    }
    findings.extend(evaluate(standby::CHECK, copies, |it| standby::findings(it)));
    findings.extend(evaluate(alerts::CHECK, alerts, alerts::findings));
    findings.extend(evaluate(mesh::CHECK, tunnel, mesh::findings));
    if config.client.is_some() {
        findings.extend(faults("host network", v1::network_faults(), DRIFT_HINT));
        findings.extend(faults("disks", v1::disk_faults(), "see `journalctl -k`, and repair it"));
    }
    if has_leader {
        let apps =
            runtime.block_on(get_within(&socket, v1::reach().namespace("*"), reach::TIMEOUT));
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
async fn get<T: DeserializeOwned>(socket: &Path, call: Call<T>) -> anyhow::Result<Option<T>> {
    get_within(socket, call, TIMEOUT).await
}

/// Like [`get`], with another timeout.
pub(super) async fn get_within<T: DeserializeOwned>(
    socket: &Path,
    call: Call<T>,
    timeout: Duration,
) -> anyhow::Result<Option<T>> {
    match call.send(&Socket::new(socket, MAX_RESPONSE_BYTES, timeout)).await {
        Err(SocketError::Connect(_) | SocketError::Status(403 | 404, _)) => Ok(None),
        result => Ok(Some(result?)),
    }
}

/// Splits an error into its cause and its hint, or else `default`.
fn hinted<'a>(text: &'a str, default: &'a str) -> (&'a str, &'a str) {
    let (cause, hint) = stead_sys::error::split_hint(text);
    (cause, hint.unwrap_or(default))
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
