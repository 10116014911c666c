//! `/v1/operator/autopilot/…`: server health and its thresholds.
//!
//! Nomad promotes servers to voters automatically. In stead the operator does that with
//! `operator grow`, so only the health thresholds have an effect.

use std::time::Duration;

use axum::body::Bytes;
use axum::http::{Method, StatusCode};
use axum::response::IntoResponse as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use stead_api::duration;
use stead_model::{NOMAD_VERSION, Nanos};
use stead_server::ServerHealth;
use stead_state::RowTable;
use stead_sys::error::Kind;

use crate::body;
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, Answer};

/// Key of the single configuration row.
const KEY: &str = "default";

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

/// `/v1/operator/autopilot/…`.
pub(crate) async fn route(
    cx: &Context,
    method: &Method,
    path: &str,
    query: &Query,
    sent: &Bytes,
) -> Answer {
    let write = matches!(*method, Method::PUT | Method::POST);
    match path {
        "configuration" if *method == Method::GET => response::plain(query, &config(cx)?),
        "configuration" if write => set_config(cx, query, sent).await,
        "health" if *method == Method::GET => health(cx, query),
        "configuration" | "health" => Err(HttpError::method()),
        _ => Err(HttpError::nowhere()),
    }
}

fn config(cx: &Context) -> Result<Value, HttpError> {
    let state = cx.state()?;
    let row = state.row(RowTable::AutopilotConfig, KEY).map(|row| row.value.clone());
    Ok(row.unwrap_or_else(|| {
        let mut usual = json!(Settings::default());
        usual["CreateIndex"] = 1.into();
        usual["ModifyIndex"] = 1.into();
        usual
    }))
}

async fn set_config(cx: &Context, query: &Query, sent: &Bytes) -> Answer {
    let unread =
        |text: &str| HttpError::bad_request(format!("Error parsing autopilot config: {text}"));
    let settings: Settings = body::decode(sent)?;
    for text in [&settings.last_contact_threshold, &settings.server_stabilization_time] {
        duration::parse(text).map_err(|error| unread(&error.to_string()))?;
    }
    let cas = query.number("cas")?.and_then(|index| u64::try_from(index).ok());
    let put = cx.server()?.put_row(RowTable::AutopilotConfig, KEY, json!(settings), cas).await;
    match put {
        Ok(_) => response::plain(query, &true),
        Err(error) if error.kind() == Kind::Conflict => response::plain(query, &false),
        Err(error) => Err(HttpError::refused(error)),
    }
}

/// Returns the problem that the leader's health probe found on a reachable server.
fn trouble(cx: &Context, server: &str) -> Option<String> {
    cx.others.as_ref()?.trouble(server)
}

/// Each server's status, with whether it is healthy.
struct Judged {
    servers: Vec<(ServerHealth, bool)>,
    /// Number of voters that can fail without losing quorum.
    tolerance: usize,
}

impl Judged {
    fn is_healthy(&self) -> bool {
        self.servers.iter().all(|(_, is_well)| *is_well)
    }
}

/// Returns whether all servers are healthy, and the failure tolerance.
pub(crate) fn verdict(cx: &Context) -> Result<(bool, usize), HttpError> {
    let judged = judge(cx)?;
    Ok((judged.is_healthy(), judged.tolerance))
}

fn judge(cx: &Context) -> Result<Judged, HttpError> {
    let settings: Settings = serde_json::from_value(config(cx)?).unwrap_or_default();
    let patience = duration::parse(&settings.last_contact_threshold).map(Nanos::to_std);
    // Raft heartbeats are sent every 250 ms, so a lower threshold would flap.
    let patience = patience.unwrap_or_default().max(Duration::from_secs(1));
    let raft = cx.server()?.raft();
    // Only this server's disk is checked here.
    let full = raft.disk_trouble().map(|_| raft.id().to_string());
    let is_well = |one: &ServerHealth| {
        let is_heard = one.silence.is_some_and(|silence| silence <= patience);
        is_heard
            && trouble(cx, &one.id).is_none()
            && one.behind <= settings.max_trailing_logs
            && full.as_ref() != Some(&one.id)
    };
    let servers = cx.server()?.servers_health().into_iter();
    let servers: Vec<(ServerHealth, bool)> = servers
        .map(|one| {
            let is_well = is_well(&one);
            (one, is_well)
        })
        .collect();
    let voters = || servers.iter().filter(|(one, _)| one.is_voter);
    let well = voters().filter(|(_, is_well)| *is_well).count();
    let tolerance = well.saturating_sub(voters().count() / 2 + 1);
    Ok(Judged { servers, tolerance })
}

/// As in Nomad, the status is 429 with the same body if any server is unhealthy.
fn health(cx: &Context, query: &Query) -> Answer {
    let judged = judge(cx)?;
    let is_healthy = judged.is_healthy();
    let Judged { servers, tolerance } = judged;
    let shown = servers.iter().map(|(one, is_well)| {
        let silence = one.silence.unwrap_or_default().as_millis();
        let silence = Nanos::from_millis(i64::try_from(silence).unwrap_or(i64::MAX));
        let mut shown = json!({
            "ID": one.id,
            "Name": format!("{}.{}", one.name, cx.facts.region()),
            "Address": one.address,
            "SerfStatus": if one.silence.is_some_and(|s| s < Duration::from_secs(5)) { "alive" } else { "failed" },
            "Version": NOMAD_VERSION,
            "Leader": one.is_leader,
            "LastContact": duration::format(silence),
            "LastTerm": one.term,
            "LastIndex": one.index,
            "Healthy": is_well,
            "Voter": one.is_voter,
            "StableSince": one.since.filter(|_| *is_well).unwrap_or_default().rfc3339(),
        });
        if let Some(trouble) = trouble(cx, &one.id) {
            shown["Trouble"] = trouble.into();
        }
        shown
    });
    let answer = json!({
        "Healthy": is_healthy,
        "FailureTolerance": tolerance,
        "Servers": shown.collect::<Vec<_>>(),
        "Leader": servers.iter().find(|(one, _)| one.is_leader).map_or("", |(one, _)| &one.id),
        "Voters": servers.iter().filter(|(one, _)| one.is_voter).map(|(one, _)| &one.id).collect::<Vec<_>>(),
    });
    let mut response = response::plain(query, &answer)?.into_response();
    if !is_healthy {
        *response.status_mut() = StatusCode::TOO_MANY_REQUESTS;
    }
    Ok(response)
}
