//! Checks the registries for the images of a job, and reports their status.

use std::sync::Arc;

use futures::StreamExt as _;
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::{AllocId, Allocation, ClientStatus, Job, Node, NodeStatus};
use stead_state::State;
use stead_sys::error::ErrorKind;
use stead_view::ImageStatus;

use crate::feature::node::{self, Source};
use crate::feature::{Updates, now, read_record};
use crate::record::Record;
use crate::spec;
use crate::status::{self, Check, Subject};

const MAX_CONCURRENT_CHECKS: usize = 4;
/// Maximum length of a stored error.
const MAX_ERROR_CHARS: usize = 500;

/// Returns the ready nodes that have an allocation of the task, running ones first. Without any,
/// returns one node that can run its driver.
pub(super) fn sources(state: &State, job: &Job, subject: &Subject<'_>) -> Vec<(Arc<Node>, Source)> {
    let Some(task) = job.group(subject.group).and_then(|group| group.task(subject.task)) else {
        return Vec::new();
    };
    let source = |alloc: AllocId| {
        let auth = task.config.iter().flatten().filter(|(key, _)| *key == "auth");
        let config = auth.map(|(key, value)| (key.clone(), value.clone())).collect();
        Source { alloc, task: task.name.clone(), image: subject.image.to_owned(), config }
    };
    let has_image = |alloc: &&Arc<Allocation>| {
        let own = alloc.group().and_then(|group| group.task(subject.task));
        !alloc.is_server_terminal()
            && alloc.task_group == subject.group
            && own.and_then(spec::image_of) == Some(subject.image)
    };
    let key = job.key();
    let mut allocs: Vec<&Arc<Allocation>> = state.allocs_by_job(&key).filter(has_image).collect();
    allocs.sort_by_key(|alloc| alloc.client_status != ClientStatus::Running);
    let is_ready = |node: &&Arc<Node>| node.status == NodeStatus::Ready;
    let mut found: Vec<(Arc<Node>, Source)> = Vec::new();
    for alloc in allocs {
        if let Some(node) = state.node(&alloc.node_id).filter(is_ready)
            && found.iter().all(|(known, _)| known.id != node.id)
        {
            found.push((Arc::clone(node), source(alloc.id.clone())));
        }
    }
    if found.is_empty() {
        let has_driver =
            |node: &&Arc<Node>| node.drivers.get(&task.driver).is_some_and(|it| it.healthy);
        let node = state.nodes().filter(is_ready).find(has_driver);
        found.extend(node.map(|node| (Arc::clone(node), source(AllocId::default()))));
    }
    found
}

/// Checks the images of `subjects`. A failure becomes the result of its check.
pub(crate) async fn run(cx: &Updates, store: &Store, subjects: &[(&Job, Subject<'_>)]) {
    let checks: Vec<_> = subjects.iter().map(|(job, it)| check(cx, store, job, it)).collect();
    futures::stream::iter(checks).buffer_unordered(MAX_CONCURRENT_CHECKS).count().await;
}

async fn check(cx: &Updates, store: &Store, job: &Job, subject: &Subject<'_>) {
    let source = sources(&store.0.state(), job, subject).into_iter().next();
    let found = match source {
        Some((node, source)) => node::check(cx, &node, source, &subject.policy.follow).await,
        None => Err(fail(ErrorKind::Unavailable, "no node that can run the task is ready")),
    };
    let record = read_record(store, &job.key()).unwrap_or_default();
    let mut all = cx.checks();
    let check = all.entry(job.key()).or_default().entry(subject.key()).or_default();
    check.at = now();
    match found {
        Ok(found) => {
            // Another task may have moved the node's copy of the tag since the last check.
            if !found.running.is_empty() {
                check.running = found.running;
            }
            if check.digest != found.digest {
                check.first_seen =
                    record.first_seen.get(&found.digest).copied().unwrap_or(check.at);
            }
            (check.tag, check.digest, check.newest_tag) =
                (found.tag, found.digest, found.newest_tag);
            check.error.clear();
        }
        Err(error) => check.error = error.text.chars().take(MAX_ERROR_CHARS).collect(),
    }
    if !subject.name.digest.is_empty() {
        subject.name.digest.clone_into(&mut check.running);
    }
}

/// Returns the latest check of a task's image.
pub(crate) fn latest(cx: &Updates, job: &Job, subject: &Subject<'_>) -> Option<Check> {
    cx.checks().get(&job.key())?.get(&subject.key()).cloned()
}

/// Returns the status of each image of a job, in the order of [`Subject::all`].
pub(crate) fn statuses(cx: &Updates, job: &Job, record: &Record) -> Vec<ImageStatus> {
    let now = now();
    let of = |it: &Subject<'_>| status::of(job, it, latest(cx, job, it).as_ref(), record, now);
    Subject::all(job).iter().map(of).collect()
}

/// Checks all images of a job, and returns their status.
pub(crate) async fn refresh(
    cx: &Updates,
    store: &Store,
    job: &Job,
) -> NodeApiResult<Vec<ImageStatus>> {
    let subjects: Vec<_> = Subject::all(job).into_iter().map(|subject| (job, subject)).collect();
    run(cx, store, &subjects).await;
    Ok(statuses(cx, job, &read_record(store, &job.key())?))
}
