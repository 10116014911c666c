//! Applies the rule for crashes to new code that the leader does not judge, such as a first start.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use stead_api_client::v1;
use stead_model::container::{Container, State};
use stead_model::fault::{STEADY_TIME, keeps_crashing};
use stead_model::{Job, Nanos};
use stead_sys::clock;

use crate::exit::Failure;
use crate::project::Record;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Longest wait for a service that restarts too rarely to count as crashing.
const TIMEOUT: Duration = Duration::from_mins(2);

pub(crate) fn nanos(time: Duration) -> Nanos {
    Nanos(time.as_nanos().try_into().unwrap_or(i64::MAX))
}

/// Waits until the deployed `services` have run for [`STEADY_TIME`]. Only a restart policy can hide a
/// crash, so the others are not awaited.
pub(crate) async fn wait(record: Record<'_>, services: &BTreeSet<String>) -> Result<(), Failure> {
    let Record { client, job } = record;
    if services.is_empty() {
        return Ok(());
    }
    let stored: Job = client.call(job.at(v1::job).read_as(), "Error reading the app").await?;
    // The deployment has observed each container for this long.
    let observed = |it: &Container| {
        let group =
            stored.group(&it.group).filter(|_| services.contains(&it.service) && !it.is_leaving)?;
        let is_restarted = group.task(&it.service)?.restart_policy.attempts > 0;
        is_restarted
            .then(|| group.update.as_ref().map(|it| it.min_healthy_time).unwrap_or_default())
    };
    let (started, mut due) = (clock::monotonic(), BTreeMap::new());
    loop {
        let (mut all, now) = (
            client.find(job.at(v1::job_containers)).await.unwrap_or_default(),
            nanos(started.elapsed()),
        );
        all.retain(|it| matches!(it.state, State::Running | State::Restarting));
        let mut is_steady = true;
        for (it, observed) in all.iter().filter_map(|it| Some((it, observed(it)?))) {
            let (restarts, time) =
                due.entry(it.id.clone()).or_insert((it.restarts, STEADY_TIME.0 - observed.0));
            if it.restarts != *restarts || it.state == State::Restarting {
                (*restarts, *time) = (it.restarts, now.0 + STEADY_TIME.0);
                if keeps_crashing(it.restarts, now, services.len() > 1)
                    || started.elapsed() > TIMEOUT
                {
                    let text = format!(
                        "Container {} keeps failing, and is still being restarted",
                        it.name
                    );
                    return Err(Failure::new(text)
                        .hint(format!("`stead app logs {}` shows its output", job.id)));
                }
            }
            is_steady &= now.0 >= *time;
        }
        if is_steady {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
