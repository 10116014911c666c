//! Planned departures and disk failures. Only a sequence that has one turns automatic failover on.

use std::time::Duration;

use serde_json::Value;

use super::apps::{App, app_of};
use super::failover::await_copy;
use super::host::{Disk, DiskFault, await_exit};
use super::model::Model;
use super::perform::{Failure, Outcome};
use super::world::{HOSTS, World, items, throughout, until};
use super::writers::Writers;

/// The app with automatic failover.
pub(super) const AUTOMATIC: App = "notes";
/// Outlasts a fencing lease, and the leader's wait after it.
pub(super) const LONG_ABSENCE: Duration = Duration::from_secs(30);
const SERVER: usize = 0;
const CLIENT: usize = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Departure {
    Shutdown,
    StoppedAgent,
    Drain,
}

/// Returns whether the app has a process on `host`.
fn runs_on(world: &World, host: usize) -> bool {
    let (mut writers, table) = (Writers::default(), world.host(host).inside("/proc"));
    writers.poll(world);
    writers.processes().any(|it| app_of(it.0) == AUTOMATIC && it.1.starts_with(&table))
}

fn await_failover(world: &World) {
    let state = || format!("no failover: {} {}", world.get("standby"), world.get("failovers"));
    until(|| runs_on(world, SERVER).then_some(()).ok_or_else(state));
}

/// The client must hand the app over. The server is the only voter, so it keeps the app.
pub(super) fn depart(world: &World, model: &Model, host: usize, how: Departure) -> Outcome {
    await_copy(world, AUTOMATIC, 1 - model.seen.homes[AUTOMATIC])?;
    let had_app = runs_on(world, host);
    let drain = |flags: &str| {
        world.cli(host, &format!("node drain -self {flags}")).map(drop).map_err(Failure::Unknown)
    };
    let agent = match how {
        Departure::Shutdown => Some(world.host(host).begin_shutdown()),
        Departure::StoppedAgent => Some(world.host(host).begin_stop()),
        Departure::Drain => drain("-enable -detach").map(|()| None)?,
    };
    if let Some(agent) = agent {
        await_exit(&agent);
    }
    if had_app && host == CLIENT {
        await_failover(world);
    } else if had_app && how == Departure::StoppedAgent {
        throughout(LONG_ABSENCE, || {
            assert!(runs_on(world, host), "the only voter's app is fenced: {AUTOMATIC}");
        });
    }
    match how {
        Departure::Shutdown => world.host(host).reboot(),
        Departure::StoppedAgent => world.host(host).start_agent(),
        Departure::Drain => drain("-disable")?,
    }
    until(|| {
        let nodes = world.get("nodes");
        let is_ready = items(&nodes).any(|it| it["Name"] == HOSTS[host] && it["Status"] == "ready");
        is_ready.then_some(()).ok_or_else(|| nodes.to_string())
    });
    Ok(Value::Null)
}

/// The app must fail over with the records of all earlier steps, and the repaired client must become
/// its standby.
pub(super) fn fail_disk(world: &World, model: &Model) -> Outcome {
    await_copy(world, AUTOMATIC, 1 - model.seen.homes[AUTOMATIC])?;
    if runs_on(world, CLIENT) {
        world.host(CLIENT).break_disk(Disk::Volumes, DiskFault::ReadOnly);
        await_failover(world);
        world.host(CLIENT).repair();
        until(|| await_copy(world, AUTOMATIC, CLIENT).map_err(|it| format!("{it:?}")));
    }
    Ok(Value::Null)
}
