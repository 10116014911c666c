//! Waits for the services after a change of their project.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use stead_api_client::v1;
use stead_compose::record::Applied;
use stead_model::container::{Container, Health, State};
use stead_model::fault::keeps_crashing;
use stead_sys::clock;
use stead_view::status::{CheckStatus, DeploymentStatus};

use super::Record;
use crate::alloc::checks;
use crate::change::steady::nanos;
use crate::compose::progress::{CHECK_INTERVAL, LOG_LINES, not_up, placed};
use crate::compose::{check_routes, find_containers, last_lines, ps};
use crate::exit::Failure;
use crate::job::{failover, standby};
use crate::output;

const PLACEMENT_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn stopped(record: Record<'_>, applied: &Applied) -> Result<(), Failure> {
    until(record, |it| match it.state {
        State::Exited | State::Removed => Ok(true),
        _ if it.job_version > applied.job_version && !it.is_leaving => {
            Err("was started again by another command".to_owned())
        }
        State::Lost => Err("may still run, because its node is unreachable".to_owned()),
        state => Ok(state == State::Created),
    })
    .await
}

/// Fails unless the deployment succeeds, and each container runs or has completed.
pub(crate) async fn up(record: Record<'_>, applied: &Applied) -> Result<(), Failure> {
    let deployed = async {
        let id = &applied.eval_id;
        let copies = standby::of_job(record.client, record.job).await;
        if !id.is_empty()
            && let Err(failure) = Box::pin(deployment(record, id)).await
            && !Box::pin(failover::await_automatic(record.client, record.job, &copies)).await?
        {
            return Err(failure);
        }
        until(record, is_up).await
    };
    let mut printed = BTreeSet::new();
    let crashed = async {
        let (mut first, mut failing) = (BTreeMap::new(), None);
        let mut is_looping = |it: &Container| {
            if it.job_version >= applied.job_version {
                print_state(&mut printed, it);
            }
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
    let result = tokio::select! {
        result = deployed => result,
        failure = crashed => Err(failure),
    };
    for it in containers(record).await {
        print_state(&mut printed, &it);
        if result.is_err() && is_up(&it) != Ok(true) {
            let lines = last_lines(record.client, &it.alloc_id, &it.service, LOG_LINES);
            for line in tokio::time::timeout(CHECK_INTERVAL, lines).await.unwrap_or_default() {
                output::note(format!("{} | {line}", it.name));
            }
        }
    }
    result?;
    check_routes(record.client, record.job).await
}

/// Whether each container runs or has completed by now, apart from those of the `ignored` services.
pub(crate) async fn is_up_apart_from(record: Record<'_>, ignored: &BTreeSet<String>) -> bool {
    let all = containers(record).await;
    !all.is_empty() && all.iter().all(|it| ignored.contains(&it.service) || is_up(it) == Ok(true))
}

async fn containers(record: Record<'_>) -> Vec<Container> {
    let mut all: Vec<Container> =
        record.client.find(record.job.at(v1::job_containers)).await.unwrap_or_default();
    ps::explain(record.client, &mut all).await;
    all
}

/// Waits for the deployment of an evaluation, and prints the health checks that delay it.
async fn deployment(record: Record<'_>, eval_id: &str) -> Result<(), Failure> {
    let Record { client, job } = record;
    let id = placed(client, job, eval_id).await?.deployment_id;
    if id.is_empty() {
        return Ok(());
    }
    let (call, mut index, mut printed) =
        (v1::deployment(&id).namespace(&job.namespace), 0, BTreeSet::new());
    loop {
        let read = client.watch(call.clone(), &mut index, "Error reading the app's status");
        if let Ok(found) = tokio::time::timeout(CHECK_INTERVAL, read).await {
            let found = found?;
            match found.status() {
                DeploymentStatus::Successful => return Ok(()),
                DeploymentStatus::Failed | DeploymentStatus::Cancelled => {
                    return Err(failure(record, not_up(&found)));
                }
                _ => continue,
            }
        }
        for it in containers(record).await.iter().filter(|it| it.state == State::Running) {
            for check in checks::fetch_within(client, &it.alloc_id, CHECK_INTERVAL).await.values() {
                if check.status() == CheckStatus::Failure
                    && (check.task.is_empty() || check.task == it.service)
                {
                    let cause = check.output.lines().next().unwrap_or_default();
                    print(&mut printed, it, &format!("The health check does not pass: {cause}"));
                }
            }
        }
    }
}

/// Prints a line like those of `compose up`, once.
fn print(printed: &mut BTreeSet<String>, container: &Container, text: &str) {
    let line = format!(" Container {} {text}", container.name);
    if !container.is_leaving && printed.insert(line.clone()) {
        output::line(line);
    }
}

fn print_state(printed: &mut BTreeSet<String>, it: &Container) {
    let is_blocked = ["Waiting for", "Missing"].iter().any(|start| it.message.starts_with(start));
    let text = match (it.state, it.health) {
        _ if it.failed => &format!("Error {}", it.message),
        (State::Restarting, _) => &format!("Restarting {}", it.message),
        (State::Created | State::Waking, _) if is_blocked => &it.message,
        (State::Created | State::Waking, _) => "Starting",
        (State::Running, Some(Health::Healthy)) => "Healthy",
        (State::Running, Some(Health::Unhealthy)) => "Unhealthy",
        (State::Running, _) => "Running",
        _ => return,
    };
    print(printed, it, text);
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
    while let Some(mut containers) = find_containers(record.client, record.job, &mut index).await? {
        ps::explain(record.client, &mut containers).await;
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
        "`stead app logs {name}` shows the output, and `stead app undo {name}` returns to \
         the previous version"
    ))
}
