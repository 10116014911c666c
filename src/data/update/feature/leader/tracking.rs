//! Stores the candidates of a job for the next leader, and reports checks that keep failing and
//! ranges that have ended.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::de::IgnoredAny;
use stead_alert::{Alert, Event, Terms, job_subject};
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_image::Digest;
use stead_model::Job;

use super::check;
use crate::candidates::Candidates;
use crate::feature::Updates;
use crate::range::RangeState;
use crate::status::Subject;

/// The prefix of the variables with the jobs' candidates.
const CANDIDATES: &str = "updates/candidates/";
/// Number of consecutive failures of a check that raise an alert.
const FAILURES: u32 = 3;
/// The start of that alert's subject.
const SUBJECT_PREFIX: &str = "images of ";

/// The candidates of a job, by the hash of [`Subject::key`].
type Stored = BTreeMap<String, Candidates>;

fn hash(parts: &[String]) -> String {
    Digest::of(parts.join("\n").as_bytes()).hex()
}

fn path(job: &Job) -> String {
    format!("{CANDIDATES}{}", hash(&[job.namespace.clone(), job.id.clone()]))
}

fn alert_subject(job: &Job) -> String {
    Alert::subject(&format!("{SUBJECT_PREFIX}{}", job_subject(&job.namespace, &job.id)))
}

fn read(store: &Store, job: &Job) -> Stored {
    store.get(&path(job)).ok().flatten().unwrap_or_default()
}

/// Returns the stored candidates of a task.
pub(super) fn load(store: &Store, job: &Job, subject: &Subject<'_>) -> Candidates {
    read(store, job).remove(&hash(&subject.key())).unwrap_or_default()
}

/// Stores and reports the latest checks of `subjects`, the tasks that have opted in.
pub(super) async fn record(
    cx: &Updates,
    store: &Store,
    job: &Job,
    subjects: &[Subject<'_>],
) -> NodeApiResult<()> {
    let (mut stored, mut worst) = (Stored::new(), (0, ""));
    for subject in subjects {
        let Some(tracked) = check::tracked(cx, job, subject) else { return Ok(()) };
        worst = worst.max((tracked.failures, subject.task));
        if tracked.candidates.newest.is_some() {
            stored.insert(hash(&subject.key()), tracked.candidates);
        }
    }
    match worst {
        (0, _) => cx.alerts.resolve(Event::UpdateFailed, &alert_subject(job)).await,
        (FAILURES.., task) => {
            let Terms { job: noun, task: part, .. } = Terms::of(Some(job));
            let title = format!("The {noun} {} cannot be checked for newer images", job.id);
            let detail = format!(
                "The registry check of {part} {task} keeps failing, so it gets no updates.\nRun \
                 `stead job outdated` for the cause."
            );
            let alert = Alert::new(Event::UpdateFailed, &alert_subject(job), &title, &detail);
            cx.alerts.raise(alert).await;
        }
        _ => {}
    }
    report_ranges(cx, job, subjects).await;
    if stored != read(store, job) {
        store.put(&path(job), &stored).await?;
    }
    Ok(())
}

/// Raises an alert while a range has ended. Only evidence about all ranges resolves it.
async fn report_ranges(cx: &Updates, job: &Job, subjects: &[Subject<'_>]) {
    let ranges: Vec<_> = subjects.iter().map(|it| check::tracked(cx, job, it)?.range).collect();
    let (event, about) = (Event::UpdateAvailable, alert_subject(job));
    if let Some(index) = ranges.iter().position(|it| *it == Some(RangeState::Ended)) {
        let Subject { task, name, .. } = &subjects[index];
        let Terms { job: noun, task: part, .. } = Terms::of(Some(job));
        let title = format!("The update range of {noun} {} has ended", job.id);
        let detail = format!(
            "The {part} {task} stays at {}, because only higher versions still get new images.\n\
             Read their release notes, and move to a newer tag.\n\
             Run `stead job outdated` for the newest.",
            name.with(name.tag, "")
        );
        cx.alerts.raise(Alert::new(event, &about, &title, &detail)).await;
    } else if ranges.iter().all(|it| *it == Some(RangeState::Open)) {
        cx.alerts.resolve(event, &about).await;
    }
}

/// Deletes the candidates and ends the alerts of all jobs other than `jobs`.
pub(super) async fn retain(cx: &Updates, store: &Store, jobs: &[Arc<Job>]) -> NodeApiResult<()> {
    let subjects: BTreeSet<String> = jobs.iter().map(|job| alert_subject(job)).collect();
    let has_ended =
        |it: &Alert| it.subject.starts_with(SUBJECT_PREFIX) && !subjects.contains(&it.subject);
    cx.alerts.resolve_all(has_ended).await;
    let mut obsolete = store.list::<IgnoredAny>(CANDIDATES)?;
    for job in jobs {
        obsolete.remove(&path(job));
    }
    for path in obsolete.keys() {
        store.delete(path).await?;
    }
    Ok(())
}
