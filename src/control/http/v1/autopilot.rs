//! `/v1/operator/autopilot/…`: server health and its thresholds.
//!
//! Nomad promotes servers to voters automatically. In stead the operator does that with
//! `operator grow`, so only the health thresholds have an effect.

use std::time::Duration;

use axum::body::Bytes;
use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use stead_api::duration;
use stead_model::{NOMAD_VERSION, Nanos};
use stead_server::ServerHealth;
use stead_state::RowTable;
use stead_sys::error::ErrorKind;

use crate::body;
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};

/// Key of the single configuration row.
const KEY: &str = "default";
/// Index that is reported for a configuration that has never been set.
const DEFAULT_INDEX: u64 = 1;

/// Nomad's autopilot configuration, with its defaults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "mirrors Nomad's fields")]
struct Settings {
    cleanup_dead_servers: bool,
    last_contact_threshold: String,
    max_trailing_logs: u64,
    min_quorum: u64,
    server_stabilization_time: String,
    enable_redundancy_zones: bool,
    disable_upgrade_migration: bool,
    enable_custom_upgrades: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            cleanup_dead_servers: true,
            last_contact_threshold: "200ms".to_owned(),
            max_trailing_logs: 250,
            min_quorum: 0,
            server_stabilization_time: "10s".to_owned(),
            enable_redundancy_zones: false,
            disable_upgrade_migration: false,
            enable_custom_upgrades: false,
        }
    }
}

pub(crate) fn read_config(cx: &Context, query: &Query) -> HandlerResult {
    response::plain(query, &config(cx)?)
}

fn config(cx: &Context) -> Result<Value, HttpError> {
    let state = cx.state()?;
    let row = state.row(RowTable::AutopilotConfig, KEY).map(|row| row.value.clone());
    Ok(row.unwrap_or_else(|| {
        let mut defaults = json!(Settings::default());
        defaults["CreateIndex"] = DEFAULT_INDEX.into();
        defaults["ModifyIndex"] = DEFAULT_INDEX.into();
        defaults
    }))
}

pub(crate) async fn set_config(cx: &Context, query: &Query, body: &Bytes) -> HandlerResult {
    let parse_error =
        |text: &str| HttpError::bad_request(format!("Error parsing autopilot config: {text}"));
    let settings: Settings = body::decode(body)?;
    for text in [&settings.last_contact_threshold, &settings.server_stabilization_time] {
        duration::parse(text).map_err(|error| parse_error(&error.to_string()))?;
    }
    let cas = query.number("cas")?.and_then(|index| u64::try_from(index).ok());
    // The defaults have no row, and the state expects 0 for a missing one.
    let is_default = cx.state()?.row(RowTable::AutopilotConfig, KEY).is_none();
    let cas = cas.map(|index| if is_default && index == DEFAULT_INDEX { 0 } else { index });
    let put = cx.server()?.put_row(RowTable::AutopilotConfig, KEY, json!(settings), cas).await;
    match put {
        Ok(_) => response::plain(query, &true),
        Err(error) if error.kind() == ErrorKind::Conflict => response::plain(query, &false),
        Err(error) => Err(error.into()),
    }
}

/// Returns the problem that the leader's health probe found on a reachable server.
fn problem(cx: &Context, server: &str) -> Option<String> {
    cx.others.as_ref()?.trouble(server)
}

/// Each server's status, with whether it is healthy.
struct ClusterHealth {
    servers: Vec<(ServerHealth, bool)>,
    /// Number of voters that can fail without losing quorum.
    tolerance: usize,
}

impl ClusterHealth {
    fn is_healthy(&self) -> bool {
        self.servers.iter().all(|(_, is_ok)| *is_ok)
    }
}

/// Returns whether all servers are healthy, and the failure tolerance.
pub(crate) fn health_summary(cx: &Context) -> Result<(bool, usize), HttpError> {
    let cluster = cluster_health(cx)?;
    Ok((cluster.is_healthy(), cluster.tolerance))
}

fn cluster_health(cx: &Context) -> Result<ClusterHealth, HttpError> {
    let settings: Settings = stead_sys::json::from_value(config(cx)?).unwrap_or_default();
    let max_contact_age = duration::parse(&settings.last_contact_threshold).map(Nanos::to_std);
    let raft = cx.server()?.raft();
    // Raft heartbeats are sent every 250 ms, so a lower threshold would flap.
    let max_contact_age =
        max_contact_age.unwrap_or_default().max(raft.scaled(Duration::from_secs(1)));
    // Only this server's disk is checked here.
    let full = raft.disk_trouble().map(|_| raft.id().to_string());
    let is_ok = |server: &ServerHealth| {
        let is_reachable = server.silence.is_some_and(|silence| silence <= max_contact_age);
        is_reachable
            && problem(cx, &server.id).is_none()
            && server.behind <= settings.max_trailing_logs
            && full.as_ref() != Some(&server.id)
    };
    let servers = cx.server()?.servers_health().into_iter();
    let servers: Vec<(ServerHealth, bool)> = servers
        .map(|server| {
            let is_ok = is_ok(&server);
            (server, is_ok)
        })
        .collect();
    let voters = || servers.iter().filter(|(server, _)| server.is_voter);
    let healthy_voters = voters().filter(|(_, is_ok)| *is_ok).count();
    let tolerance = healthy_voters.saturating_sub(voters().count() / 2 + 1);
    Ok(ClusterHealth { servers, tolerance })
}

/// As in Nomad, the status is 429 with the same body if any server is unhealthy.
pub(crate) fn health(cx: &Context, query: &Query) -> HandlerResult {
    let cluster = cluster_health(cx)?;
    let is_healthy = cluster.is_healthy();
    let ClusterHealth { servers, tolerance } = cluster;
    let entries = servers.iter().map(|(server, is_ok)| {
        // As in Nomad, -1 ns means that this leader has had no contact with the server.
        let last_contact = server.silence.map_or_else(
            || "-1ns".to_owned(),
            |age| duration::format(Nanos::from_millis(age.as_millis().try_into().unwrap_or(i64::MAX))),
        );
        let mut entry = json!({
            "ID": server.id,
            "Name": format!("{}.{}", server.name, cx.facts.region()),
            "Address": server.address,
            "SerfStatus": if server.silence.is_some_and(|s| s < Duration::from_secs(5)) { "alive" } else { "failed" },
            "Version": NOMAD_VERSION,
            "Leader": server.is_leader,
            "LastContact": last_contact,
            "LastTerm": server.term,
            "LastIndex": server.index,
            "Healthy": is_ok,
            "Voter": server.is_voter,
            "StableSince": server.since.filter(|_| *is_ok).unwrap_or_default().rfc3339(),
        });
        if let Some(problem) = problem(cx, &server.id) {
            entry["Trouble"] = problem.into();
        }
        entry
    });
    let body = json!({
        "Healthy": is_healthy,
        "FailureTolerance": tolerance,
        "Servers": entries.collect::<Vec<_>>(),
        "Leader": servers.iter().find(|(server, _)| server.is_leader).map_or("", |(server, _)| &server.id),
        "Voters": servers.iter().filter(|(server, _)| server.is_voter).map(|(server, _)| &server.id).collect::<Vec<_>>(),
    });
    let mut response = response::plain(query, &body)?.into_response();
    if !is_healthy {
        *response.status_mut() = StatusCode::TOO_MANY_REQUESTS;
    }
    Ok(response)
}
