//! Reports a lost quorum, and its return.
//!
//! Without a leader nothing can be written, so each server reads the channels from its stale state
//! and has a ledger of its own in a file. Of the servers that can reach each other, only the first
//! sends: voters come before learners, and then lower IDs before higher ones.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use serde_json::json;
use stead_feature::now;
use stead_model::JobKey;
use stead_raft::{MemberStatus, RaftHandle, Role};
use stead_sys::{clock, fs, tasks};
use tokio::net::TcpStream;

use super::leader::deliver;
use super::{Alerts, CONFIG_PATH, config_changes, read_config};
use crate::config::{Channel, Config};
use crate::ledger::{Batch, Ledger};
use crate::{Alert, Event};

const FILE: &str = "quorum-alert.json";
const SUBJECT: &str = "cluster";
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Time without a leader before the alert. It covers several elections.
const GRACE: Duration = Duration::from_secs(12);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs on every server. It polls only in a cluster of several servers that has alert settings.
pub(crate) async fn watch_quorum(cx: &Arc<Alerts>) {
    let Ok(store) = cx.store() else { return };
    let (raft, stop) = (store.0.raft(), cx.tasks.stop_token());
    let (changes, mut members) = (config_changes(&store), raft.follow_members());
    let path = store.0.directory().join(FILE);
    let mut ledger = load(&path).await;
    let mut is_busy = ledger.is_some();
    let mut leaderless_since: Option<Instant> = None;
    while !stop.is_cancelled() {
        let is_watched = members.borrow_and_update().len() > 1 && store.contains(CONFIG_PATH);
        if !is_watched && !is_busy {
            leaderless_since = None;
            tokio::select! {
                () = changes.changed() => {}
                Ok(()) = members.changed() => {}
            }
            continue;
        }
        let is_led = raft.is_led();
        leaderless_since =
            leaderless_since.or_else(|| Some(clock::monotonic())).filter(|_| !is_led);
        let is_lost = leaderless_since.is_some_and(|since| since.elapsed() >= GRACE);
        if (is_lost || is_busy)
            && let Ok(config) = read_config(&store)
        {
            let ledger = ledger.get_or_insert_with(Ledger::default);
            let before = json!(*ledger);
            ledger.set_channels(&config);
            ledger.advance(now());
            if is_led {
                ledger.observe(&[Event::QuorumLost], Vec::new(), now());
            } else if is_lost && ledger.firing().next().is_none() && is_sender(raft).await {
                ledger.raise(alert(&cx.config.name, &store.0.fenced_jobs()), now());
            }
            is_busy = Box::pin(flush(cx, ledger, &config)).await || ledger.is_unsettled();
            let after = json!(*ledger);
            if after != before {
                save(&path, after.to_string()).await;
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn alert(server: &str, fenced: &[JobKey]) -> Alert {
    let names: Vec<&str> = fenced.iter().map(|it| &*it.id).collect();
    let effect = if names.is_empty() {
        "Apps keep running.".to_owned()
    } else {
        format!(
            "Only the apps with automatic failover are fenced, and stay down: {}",
            names.join(", ")
        )
    };
    let detail = format!(
        "Server {server} cannot reach a majority of the servers, so no app can be changed or \
         rescheduled.\nStart the other servers, or check the network.\n{effect}"
    );
    Alert::new(Event::QuorumLost, SUBJECT, "The cluster has no leader", &detail)
}

/// Returns whether this server is a member, and no server before it is reachable.
async fn is_sender(raft: &RaftHandle) -> bool {
    let members = raft.members();
    let rank = |member: &MemberStatus| (member.role != Role::Voter, member.id);
    let own = members.iter().find(|member| member.id == raft.id()).map(rank);
    let Some(own) = own.filter(|_| !raft.is_outcast()) else { return false };
    let mut addresses = Vec::new();
    for member in &members {
        if rank(member) < own && !raft.is_away(member.id) {
            addresses.push(member.member.address.clone());
        }
    }
    !join_all(addresses.into_iter().map(is_listening)).await.contains(&true)
}

/// Raft knows little about reachability here, because a follower sends no RPCs.
async fn is_listening(address: String) -> bool {
    matches!(tokio::time::timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_)))
}

/// Sends the due messages, and returns whether any alert still waits.
async fn flush(cx: &Alerts, ledger: &mut Ledger, config: &Config) -> bool {
    let mut sends = Vec::new();
    for channel in config.channels.values() {
        if let Some(batch) = ledger.batch(&channel.name, &cx.config.name, now()) {
            sends.push(send(cx, channel, batch));
        }
    }
    for (name, batch, error) in join_all(sends).await {
        ledger.record(name, Some(&batch), error.as_deref(), now());
    }
    config.channels.keys().any(|name| ledger.delay(name, now()).is_some())
}

async fn send<'a>(
    cx: &Alerts,
    channel: &'a Channel,
    batch: Batch,
) -> (&'a str, Batch, Option<String>) {
    let error = deliver::attempt(cx, channel, &batch.message).await;
    (&channel.name, batch, error)
}

async fn load(path: &Path) -> Option<Ledger> {
    stead_sys::json::from_slice(&tokio::fs::read(path).await.ok()?).ok()
}

async fn save(path: &Path, json: String) {
    let path = path.to_owned();
    let written = tasks::blocking(move || fs::write_atomic(&path, json.as_bytes(), 0o600)).await;
    if let Err(error) = written {
        tracing::warn!(%error, "failed to store the record of the quorum alert");
    }
}
