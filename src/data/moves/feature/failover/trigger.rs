//! Starts the failover of a set with `stead_failover = "auto"` whose fencing lease has ended, or
//! whose node departs.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use stead_alert::{Alert, Event};
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::JobKey;
use stead_model::fencing::LEAVING;
use stead_operation::Lease;
use stead_state::records::RECORD_TOPIC;
use stead_state::{State, Table, Topic};
use stead_sys::error::ErrorKind;
use stead_sys::escape::ShellWord;

use super::entry::Entry;
use super::plan::{self, Occasion};
use super::{POLL_INTERVAL, departure, routes};
use crate::feature::standby::record::Set;
use crate::feature::{Moves, conflict, fence};

/// Delay between two attempts for one set.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Time beyond its interval by which a copy may be out of date. A greater loss needs a command.
const MAX_LAG: Duration = Duration::from_hours(1);

/// Polls only while a set has automatic failover.
pub(super) async fn watch(cx: &Moves, store: &Store) {
    let changes = store.0.watch().wait_for(&[RECORD_TOPIC, Topic::Table(Table::Jobs)]);
    let (mut attempts, mut busy) = (FuturesUnordered::new(), BTreeSet::new());
    loop {
        let sets = watched(&store.0.state());
        let is_idle = sets.is_empty();
        store.0.expect_handovers(&departure::possible(&sets));
        for set in sets {
            let (is_lost, state) = (fence::is_lost(cx, store, &set), store.0.state());
            let is_due = departure::is_due(cx, &state, &set);
            if (is_lost || is_due)
                && Entry::pending(&state, &set.id).is_none()
                && busy.insert(set.id.clone())
            {
                attempts.push(if is_lost {
                    attempt(cx, store, set).boxed()
                } else {
                    hand_over(cx, store, set).boxed()
                });
            }
        }
        tokio::select! {
            () = changes.changed(), if is_idle => {}
            () = tokio::time::sleep(POLL_INTERVAL), if !is_idle => {}
            Some(id) = attempts.next() => {
                busy.remove(&id);
            }
        }
    }
}

/// A job that its operator has stopped gains nothing from the loss of its last writes.
pub(super) fn watched(state: &State) -> Vec<Set> {
    let is_wanted = |key: &JobKey| {
        state.job(key).is_some_and(|job| !job.stop) || Lease::of_job(state, key).is_some()
    };
    let mut sets = Set::all(state);
    sets.retain(|set| set.has_leases(state) && set.jobs.iter().any(is_wanted));
    sets
}

async fn hand_over(cx: &Moves, store: &Store, set: Set) -> String {
    departure::attempt(cx, store, &set).await;
    tokio::time::sleep(POLL_INTERVAL).await;
    set.id
}

/// Returns the ID of the set once another attempt is allowed.
async fn attempt(cx: &Moves, store: &Store, set: Set) -> String {
    let job = &set.owner.id;
    match start(cx, store, &set).await {
        Ok(()) => tracing::warn!(%job, node = %set.source_name, "automatic failover started"),
        Err(error) if error.kind == ErrorKind::Unavailable => {
            tracing::debug!(%job, %error, "automatic failover is delayed");
        }
        Err(error) => {
            tracing::warn!(%job, %error, "automatic failover was refused");
            let title = format!("{job} cannot fail over from {}", set.source_name);
            let detail = format!(
                "Run `stead job failover {}` for the cause and the options.",
                ShellWord(job)
            );
            let alert =
                Alert::new(Event::NodeLost, &format!("standby {}", set.id), &title, &detail);
            let outage = store.0.state().node(&set.source).map(|it| it.last_alloc_update_index);
            cx.backups
                .engine
                .alerts()
                .notify(alert, &format!("{}-{}", set.id, outage.unwrap_or_default()))
                .await;
        }
    }
    tokio::time::sleep(RETRY_DELAY).await;
    set.id
}

async fn start(cx: &Moves, store: &Store, set: &Set) -> NodeApiResult<()> {
    let entry = plan::prepare(cx, store, set, Occasion::Automatic).await?;
    let entry = entry.ok_or_else(|| conflict("the job has no complete standby copy"))?;
    let interval = set.settings(&store.0.state()).iter().map(|it| it.interval).min();
    let age = Duration::from_millis(entry.view.lost_millis);
    // A stopped node wrote nothing while it was waited for.
    let has_waited = fence::has_flag(&store.0.state(), &set.source, LEAVING);
    let wait =
        if has_waited { fence::wait(&store.0.state(), set).to_std() } else { Duration::ZERO };
    if age.saturating_sub(wait) > MAX_LAG.saturating_add(interval.unwrap_or_default().to_std()) {
        return Err(conflict(format!("the standby copy is {} minutes old", age.as_secs() / 60)));
    }
    routes::submit(cx, store, entry).await.map(drop)
}
