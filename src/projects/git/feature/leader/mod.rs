//! Follows the branch of each repository, and starts a deployment for each new head.
//!
//! A poll that finds nothing new writes nothing. Without a repository there is no timer.

mod causes;
mod jobs;
pub(super) mod project;
mod run;
mod transfer;

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use stead_alert::{Alert, Event};
use stead_api_client::v1;
use stead_feature::{Caller, Store, now};
use stead_http::node_api::NodeApiResult;
use stead_model::acl::MAINTENANCE_NAMESPACE;
use stead_model::{JobKey, container};
use stead_operation::feature::jobs::topics;
use stead_project::UserApi;
use stead_state::State;
use stead_sys::error::ErrorKind;
use stead_view::git::{Deployment, Log};

use super::Git;
use super::record::{self, Current, MAX_HISTORY, PREFIX, Record, shorten};

/// Minimum time between two checks of one repository.
const CHECK_GAP: Duration = Duration::from_secs(1);
/// Delay after a failed check of a repository that is not polled.
const RETRY_INTERVAL: Duration = Duration::from_mins(1);
/// Longest wait for a started project to become healthy. The waiting commit may be its repair.
const START_TIMEOUT: Duration = Duration::from_mins(1);
/// Number of consecutive failed checks that sends an alert.
const ALERT_FAILURES: u32 = 5;
const AFTER_RESTORE: &str = "the server was restored to a time before this commit, which may have \
                             been the reason; hint: to run it, deploy it manually";

pub(super) async fn lead(git: &Git, store: &Store) {
    let (changes, stop) = (store.changes(), git.tasks.stop_token());
    let (mut followed, mut workers) = (BTreeSet::<String>::new(), FuturesUnordered::new());
    while !stop.is_cancelled() {
        for variable in store.0.state().variables_by_prefix(MAINTENANCE_NAMESPACE, PREFIX) {
            let path: &str = &variable.metadata.key.path;
            if followed.insert(path.to_owned()) {
                workers.push(Box::pin(follow(git, store, path.to_owned())));
            }
        }
        tokio::select! {
            () = changes.changed() => {}
            Some(path) = workers.next() => { followed.remove(&path); }
        }
    }
}

/// Follows one repository, and returns its path once it is removed.
async fn follow(git: &Git, store: &Store, path: String) -> String {
    let (changes, mut worker) = (store.changes(), Worker { git, store, failures: 0 });
    let removed = async {
        while store.contains(&path) {
            changes.changed().await;
        }
    };
    let work = async {
        while store.contains(&path) {
            if let Err(error) = Box::pin(worker.step(&path)).await {
                tracing::warn!(%error, "failed to follow a git repository");
                tokio::time::sleep(5 * CHECK_GAP).await;
            }
        }
    };
    tokio::select! {
        () = removed => {}
        () = work => {}
    }
    path
}

/// Returns whether the owner has stopped a job, or all of its containers.
fn is_stopped(state: &State, key: &JobKey) -> bool {
    let tasks = || state.allocs_by_job_non_terminal(key).flat_map(|it| it.task_states.values());
    state.job(key).is_none_or(|job| job.stop)
        || (tasks().any(container::is_held_down)
            && tasks().all(|it| container::is_held_down(it) || it.is_successful()))
}

/// Returns whether the deployment of a job's current version has yet to begin or to end.
fn is_starting(state: &State, key: &JobKey) -> bool {
    let Some(job) = state.job(key).filter(|_| !is_stopped(state, key)) else { return false };
    state.latest_deployment(key).is_none_or(|it| it.job_version != job.version || it.is_active())
}

/// Returns the API with the grantor's current permissions.
fn grantor_api<'a>(git: &'a Git, record: &Record) -> NodeApiResult<UserApi<'a>> {
    Ok(UserApi::new(git, Caller::resume(git, &record.grant)?, &record.namespace))
}

pub(super) async fn resolve_alert(git: &Git, record: &Record) {
    git.alerts.resolve(Event::DeploymentFailed, &record.alert_subject()).await;
}

/// The result of a check.
enum Finding {
    Unchanged,
    Head(String),
    Stopped,
    Unreachable(String),
    /// The repository is paused until a user resumes it.
    Suspended(String),
}

struct Worker<'a> {
    git: &'a Git,
    store: &'a Store,
    /// Consecutive checks that did not reach the repository.
    failures: u32,
}

impl Worker<'_> {
    /// Finishes the current deployment, or else checks the branch and waits for the next check.
    async fn step(&mut self, path: &str) -> NodeApiResult<()> {
        let mut record = record::read(self.store, path)?;
        if record.current.is_some() {
            return Box::pin(run::drive(self.git, self.store, record)).await;
        }
        let mut awaits_start = false;
        if !record.is_paused || record.request.is_some() {
            let mut checked = record.clone();
            let finding = Box::pin(self.check(&mut checked)).await?;
            awaits_start = matches!(finding, Finding::Stopped);
            record = Box::pin(self.conclude(&record, checked, finding)).await?;
        }
        if record.current.is_some() {
            return Ok(());
        }
        tokio::time::sleep(CHECK_GAP).await;
        let delay = match record.poll_seconds {
            _ if record.is_paused => Duration::MAX,
            0 if self.failures > 0 => RETRY_INTERVAL,
            0 => Duration::MAX,
            seconds => Duration::from_secs(seconds).saturating_sub(CHECK_GAP),
        };
        let (key, store) = (record.project_key(), self.store);
        let mut watched = if awaits_start { topics(&key) } else { Vec::new() };
        watched.push(record.topic());
        let is_due = |state: &State| {
            let is_requested = record::read(store, path).is_ok_and(|it| it.request.is_some());
            (is_requested || (awaits_start && !is_stopped(state, &key))).then_some(())
        };
        store.wait_for(&watched, delay, is_due).await;
        if awaits_start {
            // A commit would cancel the deployment of the start, which then reports a failure.
            let has_started = |state: &State| (!is_starting(state, &key)).then_some(());
            store.wait_for(&watched, START_TIMEOUT, has_started).await;
        }
        Ok(())
    }

    /// Also sets the record's default branch and host key.
    async fn check(&self, record: &mut Record) -> NodeApiResult<Finding> {
        let is_manual = record.request.as_ref().is_some_and(|it| it.user.is_some());
        if !is_manual && record.is_orphaned(self.store)? {
            return Ok(Finding::Unchanged);
        }
        // The route fails if the user may not deploy.
        let allowed = async { grantor_api(self.git, record)?.send(v1::may_build()).await }.await;
        if let Err(error) = allowed {
            let text = format!(
                "{} may no longer deploy: {error}; hint: resume the repository, which gives it your \
                 permissions",
                record.grantor
            );
            return if error.kind == ErrorKind::Denied {
                Ok(Finding::Suspended(text))
            } else {
                Err(error)
            };
        }
        let head = match record.remote.head(self.git).await {
            Ok(head) => head,
            Err(cause) => return Ok(Finding::Unreachable(cause)),
        };
        if head == record.seen && !is_manual {
            return Ok(Finding::Unchanged);
        }
        let waits = record.has_project(self.store)?
            && is_stopped(&self.store.0.state(), &record.project_key());
        Ok(if waits { Finding::Stopped } else { Finding::Head(head) })
    }

    /// Stores the result of a check, unless the settings have changed meanwhile.
    async fn conclude(
        &mut self,
        before: &Record,
        checked: Record,
        finding: Finding,
    ) -> NodeApiResult<Record> {
        let is_unreachable = matches!(finding, Finding::Unreachable(_));
        self.failures = if is_unreachable { self.failures.saturating_add(1) } else { 0 };
        let number = before.history.first().map_or(1, |last| last.number + 1);
        let problem = match &finding {
            Finding::Unchanged | Finding::Head(_) => String::new(),
            Finding::Stopped => {
                "the project is stopped; hint: start it to deploy the new commits".into()
            }
            Finding::Unreachable(text) | Finding::Suspended(text) => shorten(text, 600),
        };
        let is_suspended = matches!(finding, Finding::Suspended(_));
        if is_suspended || self.failures == ALERT_FAILURES {
            let title = format!("{} no longer follows its repository", before.name);
            let alert =
                Alert::new(Event::DeploymentFailed, &before.alert_subject(), &title, &problem);
            self.git.alerts.raise(alert).await;
        } else if problem.is_empty() && !before.problem.is_empty() {
            resolve_alert(self.git, before).await;
        }
        if matches!(finding, Finding::Head(_)) {
            self.store.put(&before.log_path(number), &Log::default()).await?;
        }
        let restored_at = stead_project::points::restored_at(self.store);
        let is_automatic = before.request.as_ref().is_none_or(|it| it.user.is_none());
        let is_held = is_automatic
            && restored_at != before.restored_at
            && matches!(finding, Finding::Head(_));
        if is_held {
            let title = format!("The newest commit of {} is held", before.name);
            let alert =
                Alert::new(Event::DeploymentFailed, &before.alert_subject(), &title, AFTER_RESTORE);
            self.git.alerts.notify(alert, &restored_at.to_string()).await;
        }
        let change = |record: &mut Record| {
            let user = |it: &Record| it.request.clone().and_then(|it| Some((it.user?, it.commit)));
            if (&record.remote, &record.grant, record.is_paused, user(record))
                != (&before.remote, &before.grant, before.is_paused, user(before))
            {
                return;
            }
            // A push during the check needs another one.
            record.request = (record.request != before.request).then(record::Request::default);
            (record.remote, record.problem) = (checked.remote, problem);
            record.is_paused |= is_suspended;
            if record.problem.is_empty() {
                record.restored_at = restored_at;
            }
            let Finding::Head(head) = finding else { return };
            let automatic = if before.request.is_some() { "webhook" } else { "poll" };
            let request = before.request.clone().unwrap_or_default();
            let deployment = Deployment {
                number,
                commit: request.commit.clone().unwrap_or_else(|| head.clone()),
                trigger: request.user.clone().unwrap_or_else(|| automatic.to_owned()),
                status: if is_held { Deployment::HELD } else { Deployment::DEPLOYING }.to_owned(),
                message: if is_held { AFTER_RESTORE } else { "" }.to_owned(),
                start_time: now(),
                ..Deployment::default()
            };
            record.history.insert(0, deployment);
            record.history.truncate(MAX_HISTORY);
            (record.seen, record.current) =
                (head, (!is_held).then(|| Current { request, ..Current::default() }));
        };
        record::update(self.git, before, change).await
    }
}
