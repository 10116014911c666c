//! Checks the registries for the images of a job, and reports their status.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::StreamExt as _;
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::{AllocId, Allocation, ClientStatus, Job, Nanos, Node, NodeStatus, Timestamp};
use stead_state::State;
use stead_sys::error::ErrorKind;
use stead_sys::sort::Order as _;
use stead_view::ImageStatus;

use super::tracking;
use crate::candidates::{Candidate, Candidates};
use crate::feature::node::{self, Found, Query, Source, Urgency};
use crate::feature::{Updates, corrected, now, read_record};
use crate::policy::Mode;
use crate::range::RangeState;
use crate::record::Record;
use crate::status::{self, Check, Subject};
use crate::version::Follow;
use crate::{companions, spec};

const MAX_CONCURRENT_CHECKS: usize = 4;
/// Maximum length of a stored error.
const MAX_ERROR_CHARS: usize = 500;
/// Time between the tag listings for a task that follows the digest of an idle tag.
const IDLE_LIST_INTERVAL: Nanos = Nanos::from_secs(86_400);

/// The checks of a job's images, by [`Subject::key`].
pub(crate) type Checks = BTreeMap<[String; 4], Tracked>;

/// The results of the checks of one image.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tracked {
    pub check: Check,
    pub candidates: Candidates,
    /// See [`Found::minor_tag`].
    minor_tag: String,
    /// Number of consecutive checks that have failed.
    pub failures: u32,
    /// Time of the last check that could not use a cached tag list.
    pub uncached_at: Timestamp,
    /// `None` until a check has determined it.
    pub range: Option<RangeState>,
    /// Whether the last check would have needed a tag list for that.
    is_idle: bool,
}

impl Tracked {
    /// Whether a scheduled check of a digest must also list the higher tags.
    fn needs_listing(&self, now: Timestamp) -> bool {
        self.is_idle && corrected(self.uncached_at).plus(IDLE_LIST_INTERVAL) <= now
    }

    fn accept(&mut self, found: Found, subject: &Subject<'_>, record: &Record) {
        let Found { running, tag, digest, image_id, .. } = found;
        // A check without a tag list does not replace the result of one with a list.
        self.is_idle = found.range == Some(RangeState::Idle);
        self.range = found.range.filter(|_| !self.is_idle).or(self.range);
        let check = &mut self.check;
        check.error.clear();
        // Another task may have moved the node's copy of the tag since the last check.
        if !running.is_empty() && subject.name.digest.is_empty() {
            check.running = running;
        }
        check.tag.clone_from(&tag);
        if digest == check.running || found.is_current {
            check.digest.clone_from(&check.running);
            self.candidates = Candidates::default();
            return;
        }
        let first_seen = record.first_seen.get(&digest).copied().unwrap_or(check.at);
        let candidate = Candidate { tag, digest, image_id, first_seen };
        self.candidates.reject(&record.tried);
        self.candidates.observe(candidate, &found.withdrawn, subject.policy.min_age);
        if let Some(newest) = &self.candidates.newest {
            (check.digest, check.first_seen) = (newest.digest.clone(), newest.first_seen);
        }
    }

    /// Returns the check, with the image that an automatic update would deploy.
    fn into_scheduled(mut self, subject: &Subject<'_>, record: &Record) -> Check {
        self.candidates.reject(&record.tried);
        let overdue = self.candidates.overdue(subject.policy.min_age, now());
        match overdue.filter(|_| subject.policy.mode == Mode::Auto).cloned() {
            Some(Candidate { tag, digest, first_seen, .. }) => {
                Check { tag, digest, first_seen, ..self.check }
            }
            None => self.check,
        }
    }
}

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
    allocs.order_by_key(|alloc| alloc.client_status != ClientStatus::Running);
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

/// Checks the images of `subjects` for an operator. A failure becomes the result of its check.
pub(crate) async fn run(cx: &Updates, store: &Store, subjects: &[(&Job, Subject<'_>)]) {
    run_as(cx, store, subjects, Urgency::Requested).await;
}

pub(super) async fn run_as(
    cx: &Updates,
    store: &Store,
    subjects: &[(&Job, Subject<'_>)],
    urgency: Urgency,
) {
    let checks: Vec<_> =
        subjects.iter().map(|(job, it)| check(cx, store, job, it, urgency)).collect();
    futures::stream::iter(checks).buffer_unordered(MAX_CONCURRENT_CHECKS).count().await;
}

async fn check(cx: &Updates, store: &Store, job: &Job, subject: &Subject<'_>, urgency: Urgency) {
    let before = tracked(cx, job, subject).unwrap_or_else(|| Tracked {
        check: Check { running: subject.name.digest.to_owned(), ..Check::default() },
        candidates: tracking::load(store, job, subject),
        ..Tracked::default()
    });
    let known = before.candidates.iter().map(|it| (it.tag.clone(), it.digest.clone())).collect();
    let source = sources(&store.0.state(), job, subject).into_iter().next();
    let follow = &subject.policy.follow;
    let lists = *follow == Follow::Digest && before.needs_listing(now());
    let urgency = if lists && urgency == Urgency::Scheduled { Urgency::Requested } else { urgency };
    let found = match source {
        Some((node, source)) => {
            node::check(cx, &node, Query { source, urgency, known, is_initial: false }, follow)
                .await
        }
        None => Err(fail(ErrorKind::Unavailable, "no node that can run the task is ready")),
    };
    let record = read_record(store, &job.key()).unwrap_or_default();
    let mut all = cx.checks();
    let own = all.entry(job.key()).or_default().entry(subject.key()).or_insert(before);
    own.check.at = now();
    if urgency != Urgency::Scheduled {
        own.uncached_at = own.check.at;
    }
    match found {
        Ok(found) => {
            // The other checks list no tags.
            if urgency == Urgency::Requested || *follow != Follow::Digest {
                own.check.newest_tag.clone_from(&found.newest_tag);
                own.minor_tag.clone_from(&found.minor_tag);
            }
            own.accept(found, subject, &record);
        }
        Err(error) => own.check.error = error.text.chars().take(MAX_ERROR_CHARS).collect(),
    }
    let status = status::of(job, subject, Some(&own.check), &record, own.check.at).status;
    own.failures = if status == ImageStatus::ERROR { own.failures.saturating_add(1) } else { 0 };
}

pub(super) fn tracked(cx: &Updates, job: &Job, subject: &Subject<'_>) -> Option<Tracked> {
    cx.checks().get(&job.key())?.get(&subject.key()).cloned()
}

/// Returns the latest check of a task's image.
pub(crate) fn latest(cx: &Updates, job: &Job, subject: &Subject<'_>) -> Option<Check> {
    tracked(cx, job, subject).map(|it| it.check)
}

/// Returns each image that has a [`Found::minor_tag`], with that tag.
pub(crate) fn minor_tags(cx: &Updates, job: &Job) -> Vec<(String, String)> {
    let entry = |it: &Subject<'_>| {
        let tag = tracked(cx, job, it)?.minor_tag;
        (!tag.is_empty()).then(|| (it.name.with(it.name.tag, ""), tag))
    };
    Subject::all(job).iter().filter_map(entry).collect()
}

/// Returns the status of each image of a job, in the order of [`Subject::all`].
pub(crate) fn statuses(cx: &Updates, job: &Job, record: &Record) -> Vec<ImageStatus> {
    let (subjects, now) = (Subject::all(job), now());
    let mut record = record.clone();
    if let Some(run) = record.history.first().filter(|_| !record.retry_at.is_never()) {
        record.retry_at = corrected(run.finished_at).plus(record.retry_at.since(run.finished_at));
    }
    let of = |subject: &Subject<'_>| {
        let tracked = tracked(cx, job, subject);
        let has_ended = tracked.as_ref().is_some_and(|it| it.range == Some(RangeState::Ended));
        let check = tracked.map(|it| it.into_scheduled(subject, &record));
        let check = check.map(|it| Check { first_seen: corrected(it.first_seen), ..it });
        let mut status = status::of(job, subject, check.as_ref(), &record, now);
        if has_ended && subject.policy.mode != Mode::Off && status.status == ImageStatus::CURRENT {
            ImageStatus::ENDED.clone_into(&mut status.status);
            "its update range no longer gets new images, but higher versions do; hint: read their \
             release notes, and move to a newer tag"
                .clone_into(&mut status.explanation);
        }
        status
    };
    let mut statuses: Vec<_> = subjects.iter().map(of).collect();
    companions::align(&subjects, &mut statuses);
    statuses
}

/// Checks all images of a job for an operator's update, and returns the status of the newest ones.
/// Fails if the update could leave a companion behind.
pub(crate) async fn refresh(
    cx: &Updates,
    store: &Store,
    job: &Job,
) -> NodeApiResult<Vec<ImageStatus>> {
    let subjects: Vec<_> = Subject::all(job).into_iter().map(|subject| (job, subject)).collect();
    run_as(cx, store, &subjects, Urgency::BeforeUpdate).await;
    let (record, now) = (read_record(store, &job.key())?, now());
    let of = |it: &Subject<'_>| status::of(job, it, latest(cx, job, it).as_ref(), &record, now);
    let all: Vec<_> = subjects.iter().map(|(_, subject)| of(subject)).collect();
    let is_off = |it: &ImageStatus| it.mode == Mode::Off.as_str();
    let mut updated =
        all.iter().filter(|it| it.has_update() && (!is_off(it) || all.iter().all(is_off)));
    match updated.find_map(|it| companions::failed(it, &all)) {
        Some(ImageStatus { task, explanation, .. }) => {
            let text = format!("the update could leave task {task:?} behind: {explanation}");
            Err(fail(ErrorKind::Conflict, text))
        }
        None => Ok(all),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::Policy;

    #[test]
    fn an_idle_tag_is_listed_daily_and_keeps_its_state_in_between() {
        let (name, policy) = (spec::ImageName::parse("db:16").unwrap(), Policy::default());
        let subject = Subject { group: "g", task: "t", image: "db:16", name, policy };
        let mut tracked = Tracked::default();
        assert!(!tracked.needs_listing(now()));
        for range in [Some(RangeState::Ended), None, Some(RangeState::Idle)] {
            tracked.accept(Found { range, ..Found::default() }, &subject, &Record::default());
            assert_eq!(tracked.range, Some(RangeState::Ended));
        }
        assert!(tracked.needs_listing(now()));
        tracked.uncached_at = now();
        assert!(!tracked.needs_listing(now()));
        assert!(tracked.needs_listing(now().plus(IDLE_LIST_INTERVAL)));
    }
}
