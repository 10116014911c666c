//! The `wake` and `sleep` commands of jobs and projects.

use std::time::Duration;

use serde_json::json;
use stead_api_client::v1;
use stead_model::container::{Container, State};
use stead_model::sleep::AFTER_META;
use stead_view::Allocation;

use crate::client::Client;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::resolve::{self, JobRef};

/// Time for the nodes' reports to reach the servers.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Job ID or ID prefix
    job: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal {
    Awake,
    Asleep,
}

pub(super) async fn run(args: Args, goal: Goal, client: &Client) -> Outcome {
    command(client, &resolve::job(client, &args.job).await?, goal).await
}

/// Brings the job into the state `goal`, and prints that.
pub(crate) async fn command(client: &Client, job: &JobRef, goal: Goal) -> Outcome {
    let (id, context) = (&job.id, "Error reading the job");
    let stored = client.call(job.at(v1::job), context).await?;
    if !stored.meta.contains_key(AFTER_META) {
        return Err(Failure::new(format!("Job \"{id}\" is not set up to sleep")).hint(format!(
            "set `{AFTER_META}` in the job's meta, or `x-stead-sleep-after` in the Compose file"
        )));
    }
    let allocs = client.call(job.at(v1::job_allocs), context).await?;
    let is_up =
        |it: &Allocation| it.is_active() && matches!(it.shown_status(), "running" | "sleeping");
    if stored.stop || !allocs.iter().any(is_up) {
        return Err(Failure::new(format!("Job \"{id}\" is neither running nor sleeping"))
            .hint(format!("if it is stopped, run {}", super::no_change::command("start", job))));
    }
    change(client, job, goal).await?;
    if goal == Goal::Awake {
        require_started(client, job).await?;
    }
    let state = if goal == Goal::Awake { "awake" } else { "sleeping" };
    output::line(format!("Job \"{id}\" is {state}"));
    Ok(0)
}

/// Fails if a task still waits for its start. A wake skips a task that waits for its disk, for
/// example, because that task does not sleep.
async fn require_started(client: &Client, job: &JobRef) -> Result<(), Failure> {
    let (mut index, mut cause) = (0, None);
    let started = async {
        while let Ok(all) = client.watch(job.at(v1::job_containers), &mut index, "").await {
            cause =
                waiting(&all).map(|it| format!("task \"{}\" waits: {}", it.service, it.message));
            if cause.is_none() {
                break;
            }
        }
    };
    tokio::time::timeout(REPORT_TIMEOUT, started).await.unwrap_or_default();
    let Some(cause) = cause else { return Ok(()) };
    Err(Failure::new(format!("Job \"{}\" is not running, because {cause}", job.id)))
}

fn waiting(all: &[Container]) -> Option<&Container> {
    all.iter().filter(|it| !it.is_leaving && it.hold.is_none()).find(|it| {
        // A poststop task has not started either, but its siblings have.
        let mut siblings = all.iter().filter(|other| other.alloc_id == it.alloc_id);
        it.state == State::Restarting || siblings.all(|other| other.state == State::Created)
    })
}

/// Wakes the project if one of `containers` sleeps, and waits until it is ready.
pub(crate) async fn wake_for<'a>(
    client: &Client,
    job: &JobRef,
    containers: impl IntoIterator<Item = &'a Container>,
) -> Result<(), Failure> {
    if containers.into_iter().any(|it| is_sleeping(it) && !it.is_leaving) {
        Box::pin(change(client, job, Goal::Awake)).await?;
    }
    Ok(())
}

/// Whether the container sleeps, or is not yet ready after its sleep.
pub(crate) fn is_sleeping(container: &Container) -> bool {
    matches!(container.state, State::Sleeping | State::Waking)
}

async fn change(client: &Client, job: &JobRef, goal: Goal) -> Result<(), Failure> {
    let (call, context) = match goal {
        Goal::Awake => (v1::wake(), "Error waking the job"),
        Goal::Asleep => (v1::sleep(), "Error putting the job to sleep"),
    };
    client.call(call.query(&job.query()).with("job", &job.id).body(&json!({})), context).await?;
    // The next command reads the servers' state. A request or the idle time may undo the change.
    let mut index = 0;
    let reported = async {
        while let Ok(all) = client.watch(job.at(v1::job_allocs), &mut index, "").await {
            if all.iter().any(Allocation::is_sleeping) == (goal == Goal::Asleep) {
                break;
            }
        }
    };
    tokio::time::timeout(REPORT_TIMEOUT, reported).await.unwrap_or_default();
    Ok(())
}

/// Adds `(sleeping)` to the status of a job that has a sleeping allocation.
pub(super) async fn mark(client: &Client, job: &JobRef, status: &mut String) {
    let allocs = client.call(job.at(v1::job_allocs), "").await.unwrap_or_default();
    if allocs.iter().any(|it| it.is_active() && it.is_sleeping()) {
        status.push_str(" (sleeping)");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_that_waits_for_its_start_is_not_awake() {
        let waits = |states: [State; 2]| {
            waiting(&states.map(|state| Container { state, ..Container::default() })).is_some()
        };
        assert!(waits([State::Running, State::Restarting]) && waits([State::Created; 2]));
        assert!(!waits([State::Running, State::Created]));
    }
}
