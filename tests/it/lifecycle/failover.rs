//! Failovers to the other host. Only the apps that a sequence fails over have a standby copy.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;

use super::apps::App;
use super::model::Model;
use super::perform::{Failure, Outcome, request, result};
use super::world::{HOSTS, World, text};

/// Time for a pass. A fault or another operation can prevent it.
const COPY_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// It sends its last changes.
    Healthy,
    /// The copy is used as it is, and the later records stay in the source's trash.
    Rejected,
}

/// Waits for a copy on `host` that has all earlier records. The copy from before a move must be gone.
pub(super) fn await_copy(world: &World, app: App, host: usize) -> Result<(), Failure> {
    let (start, to) = (Instant::now(), HOSTS[host]);
    loop {
        let (waited, all) = (start.elapsed(), world.get(&format!("standby?job={app}")));
        let age = all[0]["AgeMillis"].as_u64().map(Duration::from_millis);
        if all[0]["Node"] == to && all[1].is_null() && age.is_some_and(|age| age < waited) {
            return Ok(());
        }
        if waited > COPY_TIMEOUT || world.get(&format!("job/{app}")).is_null() {
            return Err(Failure::Reported(format!("409 no current copy: {all}")));
        }
        thread::park_timeout(Duration::from_millis(200));
    }
}

pub(super) fn perform(world: &World, model: &Model, app: App, source: Source) -> Outcome {
    await_copy(world, app, 1 - model.seen.homes[app])?;
    let is_lossy = source == Source::Rejected;
    let body = json!({"Job": app, "FromCopy": is_lossy, "AcceptLoss": is_lossy});
    let path = format!("failovers?id={}", text(&request(world, "PUT", "failovers", &body)?["ID"]));
    result("succeeded", || world.get(&path)[0].clone())
}
