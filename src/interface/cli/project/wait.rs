//! Waits for the services after a change of their project.

use std::collections::BTreeMap;
use std::time::Duration;

use stead_compose::record::Applied;
use stead_model::container::{Container, Health, State};
use stead_model::fault::keeps_crashing;
use stead_sys::clock;

use super::Record;
use crate::change::steady::nanos;
use crate::compose::{check_routes, find_containers};
use crate::exit::Failure;
use crate::job::{failover, standby};
use crate::monitor;

const PLACEMENT_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn stopped(record: Record<'_>) -> Result<(), Failure> {
    until(record, |it| match it.state {
        State::Lost => Err("may still run, because its node is unreachable".to_owned()),
        state => Ok(matches!(state, State::Created | State::Exited | State::Removed)),
    })
    .await
}

/// Fails unless the deployment succeeds, and each container runs or has completed.
pub(crate) async fn up(record: Record<'_>, applied: &Applied) -> Result<(), Failure> {
    let deployed = async {
        let id = &applied.eval_id;
        let copies = standby::of_job(record.client, record.job).await;
        if !id.is_empty()
            && monitor::evaluation(record.client, id, false).await? != 0
            && !Box::pin(failover::await_automatic(record.client, record.job, &copies)).await?
        {
            return Err(failure(record, "The services did not come up"));
        }
        until(record, is_up).await
    };
    let crashed = async {
        let (mut first, mut failing) = (BTreeMap::new(), None);
        let mut is_looping = |it: &Container| {
            let restarts =
                it.restarts.saturating_sub(*first.entry(it.id.clone()).or_insert(it.restarts));
            let since =
                (restarts > 0).then(|| failing.get_or_insert_with(clock::monotonic).elapsed());
            let is_crashing = it.state == State::Restarting
                && keeps_crashing(restarts, nanos(since.unwrap_or_default()), first.len() > 1);
            if is_crashing && it.job_version >= applied.job_version {
                return Err("keeps failing, and is still being restarted".to_owned());
            }
            Ok(false)
        };
        loop {
            if let Err(failure) = until(record, &mut is_looping).await {
                return failure;
            }
            // The job has no containers yet.
            tokio::time::sleep(PLACEMENT_INTERVAL).await;
        }
    };
    tokio::select! {
        result = deployed => result?,
        failure = crashed => return Err(failure),
    }
    check_routes(record.client, record.job).await
}

fn is_up(container: &Container) -> Result<bool, String> {
    match (container.state, container.health) {
        _ if container.is_leaving || container.hold.is_some() => Ok(true),
        _ if container.failed => Err(format!("has failed: {}", container.message)),
        (State::Lost, _) => Err("is on an unreachable node".to_owned()),
        (_, Some(Health::Unhealthy)) => Err("is unhealthy".to_owned()),
        (State::Created | State::Restarting | State::Waking, _) | (_, Some(Health::Starting)) => {
            Ok(false)
        }
        _ => Ok(true),
    }
}

/// Waits until all containers are done.
async fn until(
    record: Record<'_>,
    mut is_done: impl FnMut(&Container) -> Result<bool, String>,
) -> Result<(), Failure> {
    let mut index = 0;
    while let Some(containers) = find_containers(record.client, record.job, &mut index).await? {
        let mut are_done = true;
        for it in &containers {
            are_done &= is_done(it)
                .map_err(|cause| failure(record, &format!("Container {} {cause}", it.name)))?;
        }
        if are_done {
            break;
        }
    }
    Ok(())
}

fn failure(record: Record<'_>, text: &str) -> Failure {
    let name = &record.job.id;
    Failure::new(text).hint(format!(
        "`stead compose -p {name} logs` shows the output, and `stead undo {name}` returns to \
         the previous version"
    ))
}
