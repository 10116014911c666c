//! The launches of periodic and parameterized jobs, and the outcome of batch runs.

use stead_api_client::v1;
use stead_model::job::GroupSummary;
use stead_view::JobStub;
use stead_view::status::{ClientStatus, JobStatus};

use super::no_change::command;
use crate::alloc_failures::FailureReporter;
use crate::client::Client;
use crate::exit::Failure;
use crate::output;
use crate::resolve::JobRef;

/// Maximum number of launches that a message names.
const MAX_NAMED: usize = 10;

/// Returns the launches of `parent`, sorted by ID.
pub(super) async fn list(client: &Client, parent: &JobRef) -> Result<Vec<JobStub>, Failure> {
    let prefix = format!("{}/", parent.id);
    let query = [("namespace", parent.namespace.as_str()), ("prefix", &prefix)];
    let mut jobs = client.call(v1::jobs().query(&query), "Error querying jobs").await?;
    jobs.retain(|job| job.parent_id == parent.id);
    Ok(jobs)
}

fn reference(job: &JobStub) -> JobRef {
    JobRef { namespace: job.job_summary.namespace.clone(), id: job.id.clone() }
}

fn count(job: &JobStub, of_group: impl Fn(&GroupSummary) -> i64) -> i64 {
    job.job_summary.summary.values().map(of_group).fold(0, i64::saturating_add)
}

fn failed(job: &JobStub) -> i64 {
    count(job, |group| group.failed.saturating_add(group.lost))
}

fn placed(job: &JobStub) -> i64 {
    let others = |group: &GroupSummary| {
        let counts = [group.starting, group.running, group.complete, group.unknown];
        counts.into_iter().fold(0, i64::saturating_add)
    };
    count(job, others).saturating_add(failed(job))
}

/// Formats the status of a job in a list. A batch job is `dead` whether or not it succeeded, so its
/// failures are added.
pub(super) fn status_text(job: &JobStub) -> String {
    let (status, failed, placed) = (&job.status, failed(job), placed(job));
    if job.stop {
        format!("{status} (stopped)")
    } else if failed == 0 || !matches!(job.kind.as_str(), "batch" | "sysbatch") {
        status.clone()
    } else if failed == placed && job.status() == JobStatus::Dead {
        format!("{status} (failed)")
    } else {
        format!("{status} ({failed} of {placed} allocations failed)")
    }
}

/// Prints why the most recent failed launch failed, if there is one.
pub(super) async fn report_last_failure(client: &Client, launches: &[JobStub], verbose: bool) {
    let failures = launches.iter().filter(|launch| failed(launch) > 0);
    let Some(launch) = failures.max_by_key(|launch| launch.create_index) else { return };
    let allocs = client.call(reference(launch).at(v1::job_allocs), "").await;
    let allocs = allocs.unwrap_or_default();
    let failed = allocs.iter().filter(|alloc| alloc.client_status() == ClientStatus::Failed);
    let mut reporter = FailureReporter::default();
    let newest = failed.max_by_key(|alloc| alloc.create_index);
    if let Some(cause) = newest.and_then(|alloc| reporter.latest(alloc, verbose)) {
        output::note(format!("Most recent failure, in \"{}\": {cause}", launch.id));
        reporter.hint().into_iter().for_each(output::note);
    }
}

/// Returns the newest launch of `parent` that has been placed, preferring a running one.
pub(crate) async fn newest_placed(
    client: &Client,
    parent: &JobRef,
) -> Result<Option<JobRef>, Failure> {
    let launches = list(client, parent).await?;
    let rank = |launch: &&JobStub| (count(launch, |group| group.running) > 0, launch.create_index);
    Ok(launches.iter().filter(|launch| placed(launch) > 0).max_by_key(rank).map(reference))
}

/// Names the launches that are still active after `parent` was stopped or purged.
pub(super) async fn report_remaining(client: &Client, parent: &JobRef, is_purged: bool) {
    let mut launches = list(client, parent).await.unwrap_or_default();
    launches.retain(|launch| launch.status() != JobStatus::Dead && !launch.stop);
    let Some(first) = launches.first() else { return };
    output::note(format!("These launches of job \"{}\" were not stopped:", parent.id));
    for launch in launches.iter().take(MAX_NAMED) {
        output::note(format!("  {} ({})", launch.id, launch.status));
    }
    if launches.len() > MAX_NAMED {
        output::note(format!("  and {} more", launches.len() - MAX_NAMED));
    }
    let stop = command(if is_purged { "stop -purge" } else { "stop" }, &reference(first));
    output::note(format!("hint: they run to completion; stop one with {stop}"));
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::request::decode;

    #[test]
    fn status_of_a_batch_job_shows_its_failures() {
        let text = |kind: &str, status: &str, failed: i64, complete: i64| {
            let summary =
                json!({ "Summary": { "app": { "Failed": failed, "Complete": complete } } });
            let job = json!({ "Type": kind, "Status": status, "JobSummary": summary });
            status_text(&decode(job).unwrap())
        };
        assert_eq!(text("batch", "dead", 0, 1), "dead");
        assert_eq!(text("batch", "dead", 2, 0), "dead (failed)");
        assert_eq!(text("batch", "dead", 1, 2), "dead (1 of 3 allocations failed)");
        assert_eq!(text("batch", "pending", 1, 0), "pending (1 of 1 allocations failed)");
        assert_eq!(text("service", "running", 1, 0), "running");
    }
}
