//! Performs the phases of one update. [`Phase`] has their order.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use stead_alert::Event;
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::{Job, Nanos, project, sleep};
use stead_operation::feature::jobs::{self, Groups};
use stead_operation::feature::{Operation, Request, load};
use stead_operation::phases::Phase as _;
use stead_operation::{Cause, Lease, LeasedVolume};
use stead_server::gate::Gate;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::ids;
use stead_sys::tasks::CancellationToken;
use stead_view::{ImageChange, ImageStatus, UpdateRun};

use super::shared::SharedCopy;
use super::{check, finish, snapshot};
use crate::feature::{JOURNAL, Updates, edit_record, node, now, read_record};
use crate::policy;
use crate::record::{Journal, Phase, Record};
use crate::spec::{self, ImageName, Pin};
use crate::status::{self, Subject};

/// Longest observation of the previous version, which has worked before.
const VERIFY_TIME: Nanos = Nanos::from_secs(3);
const MAX_CAUSE_CHARS: usize = 400;

/// The stored form of the update in progress.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Update {
    #[serde(flatten)]
    pub journal: Journal,
    /// The groups that use the volumes of the snapshot. Empty for all groups.
    pub groups: BTreeSet<String>,
    pub locked: Vec<LeasedVolume>,
    /// Whether it rolls back the finished update in [`Record::kept`].
    pub is_undo: bool,
    /// Whether the snapshot or the replaced data is deleted at the end.
    pub no_trash: bool,
    pub shared_copy: SharedCopy,
    /// The tag that the operator has chosen, beyond those that the tasks follow.
    pub chosen_tag: Option<String>,
}

impl Update {
    /// Returns whether the updated tasks can write any volume.
    pub(super) fn has_data(&self) -> bool {
        !self.journal.volumes.is_empty() || !self.shared_copy.paths.is_empty()
    }

    /// Records the selected volumes. `earlier` is the update to undo.
    fn adopt(&mut self, selected: snapshot::Selection, earlier: Option<Journal>) {
        (self.groups, self.journal.shared) = (selected.groups, selected.shared);
        self.shared_copy =
            SharedCopy { update: self.journal.run.id.clone(), paths: selected.shared_paths };
        if let Some(earlier) = earlier.filter(|it| !it.shared.is_empty()) {
            // The snapshot lacks these volumes, even if their other users are gone.
            self.journal.shared.extend(earlier.shared);
            self.shared_copy.update = earlier.run.id;
            self.shared_copy.paths.extend(earlier.nodes.into_iter().map(|id| (id, Vec::new())));
        }
        for (node, items) in selected.volumes {
            self.journal
                .volumes
                .insert(node, items.iter().map(|it| it.host_path.clone()).collect());
            let locked =
                items.into_iter().map(|it| LeasedVolume { namespace: it.namespace, name: it.name });
            self.locked.extend(locked);
        }
    }

    pub(super) fn stopped_groups(&self) -> Groups {
        Groups { job: self.journal.key(), names: self.groups.clone() }
    }
}

/// Returns the journal of an update that applies `statuses`.
pub(crate) fn journal(job: &Job, statuses: &[ImageStatus]) -> Update {
    let run = UpdateRun {
        id: ids::uuid(),
        namespace: job.namespace.clone(),
        job_id: job.id.clone(),
        changes: statuses.iter().map(status::change).collect(),
        started_at: now(),
        ..UpdateRun::default()
    };
    let observe = changed(job, &run.changes).iter().map(|(it, _)| it.policy.observe).max();
    let journal = Journal {
        since: run.started_at,
        run,
        create_index: job.create_index,
        version: job.version,
        observe: observe.unwrap_or_default(),
        ..Journal::default()
    };
    Update { journal, ..Update::default() }
}

/// Fails if an update is in progress.
pub(crate) fn check_idle(store: &Store) -> NodeApiResult<()> {
    if let Some(Journal { run, .. }) = store.get(JOURNAL)? {
        let text = format!("image update {:.8} is in progress", run.id);
        return Err(Error::conflict(text).hint("see `stead operation list`").into());
    }
    Ok(())
}

/// Whether a project's service has no container, as after `compose down SERVICE`.
pub(crate) fn is_withdrawn(job: &Job, group: &str) -> bool {
    project::is_project(job) && job.group(group).is_some_and(|group| group.count == 0)
}

/// Whether the operator holds every container of a task, so that no new image could be verified.
pub(crate) fn is_held(store: &Store, job: &Job, group: &str, task: &str) -> bool {
    let (state, key) = (store.0.state(), job.key());
    let own = state.allocs_by_job_non_terminal(&key).filter(|it| it.task_group == group);
    let tasks: Vec<_> = own.filter_map(|alloc| alloc.task_states.get(task)).collect();
    !tasks.is_empty()
        && tasks.iter().all(|task| !task.paused.is_empty() && !sleep::is_task_sleeping(task))
}

/// Fails if a changed task would not run its new image.
pub(crate) fn check_verifiable(store: &Store, journal: &Journal) -> NodeApiResult<()> {
    let Some(job) = store.0.state().job(&journal.key()).cloned() else { return Ok(()) };
    let rests = |it: &&ImageChange| {
        is_withdrawn(&job, &it.group) || is_held(store, &job, &it.group, &it.task)
    };
    let Some(ImageChange { task, .. }) = journal.run.changes.iter().find(rests) else {
        return Ok(());
    };
    let text = format!("service {task:?} is stopped or paused, so its update cannot be verified");
    let hint = "run `stead compose up` or `stead compose unpause` first";
    Err(Error::conflict(text).hint(hint).into())
}

/// Stores a new journal for the leader's loop.
pub(crate) async fn start(cx: &Updates, store: &Store, update: &Update) -> NodeApiResult<()> {
    let _starting = cx.starting.lock().await;
    check_idle(store)?;
    let takes_snapshot = store.0.state().job(&update.journal.key()).is_some_and(|job| {
        changed(job, &update.journal.run.changes).iter().any(|(it, _)| it.policy.takes_snapshot)
    });
    if takes_snapshot || update.is_undo {
        store.require(Gate::DATA_OPERATIONS)?;
    }
    let stored = store.put(JOURNAL, update).await;
    cx.requested.notify_one();
    stored
}

/// Continues the journaled update to its end, if there is one.
pub(super) async fn perform(cx: &Updates, store: &Store) -> NodeApiResult<()> {
    let Some(update) = load(store, JOURNAL).await? else { return Ok(()) };
    let mut run = Run { cx, update };
    let cancel = CancellationToken::new();
    let request = Request { is_new: false, cancel, alert: Event::UpdateFailed };
    Box::pin(cx.backups.engine.run(store, &mut run, request)).await;
    finish::record(cx, store, run.update).await?;
    store.delete(JOURNAL).await
}

struct Run<'a> {
    cx: &'a Updates,
    update: Update,
}

impl Operation for Run<'_> {
    type Phase = Phase;

    fn lease(&self) -> Lease {
        let Update { journal, locked, shared_copy, .. } = &self.update;
        let mut lease = Lease::new(Phase::KIND, &journal.run.id);
        lease.jobs.insert(journal.key());
        lease.volumes.extend(locked.clone());
        lease.nodes.extend(journal.volumes.keys().chain(shared_copy.paths.keys()).cloned());
        lease
    }

    fn phase(&self) -> Phase {
        self.update.journal.phase
    }

    async fn perform(&mut self, store: &Store) -> NodeApiResult<Option<Phase>> {
        let (cx, journal) = (self.cx, &self.update.journal);
        if !matches!(journal.phase, Phase::Pull | Phase::Finish) {
            cx.backups.engine.mute(&self.lease()).await;
        }
        let (key, changes) = (journal.key(), &journal.run.changes);
        Ok(Some(match journal.phase {
            Phase::Pull => self.prepare(store).await?,
            Phase::Stop => self.pause(store, &[]).await.map(|()| Phase::Snapshot)?,
            Phase::Snapshot => {
                self.update.shared_copy.take(cx, store).await?;
                snapshot::take(cx, store, journal).await.map(|()| Phase::Deploy)?
            }
            Phase::Deploy => deploy(store, journal).await.map(|()| Phase::Watch)?,
            Phase::Watch => {
                Groups::all(&key).await_healthy(cx, store, 0, Some(journal.observe)).await?;
                // A stop that began before the lease may have ended since.
                check_verifiable(store, journal)?;
                self.update.journal.conclude(UpdateRun::APPLIED, "the job runs the new images")
            }
            Phase::Halt if journal.volumes.is_empty() => Phase::Revert,
            // With the previous images, a revert to this version matches the restored data.
            Phase::Halt => self.pause(store, changes).await.map(|()| Phase::Restore)?,
            Phase::Restore => {
                // The journal of an earlier release enters this phase while the job runs.
                self.pause(store, changes).await?;
                snapshot::restore(cx, store, journal, self.update.is_undo)
                    .await
                    .map(|()| Phase::Revert)?
            }
            Phase::Revert => {
                let reverted = jobs::edit(store, &key, None, |job, _| {
                    spec::resume(job, i64::MAX);
                    restore_images(job, changes);
                });
                reverted.await.map(|()| Phase::Verify)?
            }
            Phase::Verify => {
                if store.0.state().job(&key).is_some_and(|job| !job.stop) {
                    let observe = Some(journal.observe.min(VERIFY_TIME));
                    Groups::all(&key).await_healthy(cx, store, 0, observe).await?;
                }
                let text = format!("{}; {}", journal.failure, journal.describe_rollback());
                self.update.journal.conclude(UpdateRun::ROLLED_BACK, text)
            }
            Phase::Finish => return finish::resume(store, &self.update).await.map(|()| None),
        }))
    }

    fn enter(&mut self, phase: Phase, cause: Option<Cause>) {
        let journal = &mut self.update.journal;
        journal.keeps_snapshot = false;
        if let Some(cause) = cause {
            explain(journal, cause.to_string().chars().take(MAX_CAUSE_CHARS).collect());
        }
        journal.phase = phase;
        journal.since = now().max(journal.since.plus(Nanos(1)));
    }

    async fn save(&self, store: &Store) -> NodeApiResult<()> {
        store.put(JOURNAL, &self.update).await
    }
}

/// Records why the journal's phase did not succeed.
fn explain(journal: &mut Journal, cause: String) {
    let (status, text) = match journal.phase {
        Phase::Deploy | Phase::Watch => {
            journal.failure = cause;
            return;
        }
        Phase::Pull | Phase::Stop | Phase::Finish => (UpdateRun::FAILED, cause),
        Phase::Snapshot => {
            (UpdateRun::FAILED, format!("failed to take a snapshot of the volumes: {cause}"))
        }
        Phase::Halt | Phase::Restore | Phase::Revert => {
            journal.keeps_snapshot = true;
            let text = format!(
                "the job is stopped, because it could not be rolled back; retry with `stead job \
                 upgrade -rollback`, and then run `stead job start`: {cause}"
            );
            (UpdateRun::FAILED, text)
        }
        Phase::Verify => {
            let (failure, restored) = (&journal.failure, journal.describe_rollback());
            let text = format!("{failure}; {restored}, but the job is not healthy: {cause}");
            (UpdateRun::ROLLED_BACK, text)
        }
    };
    journal.conclude(status, text);
}

/// Returns the tasks of `job` that have a change.
fn changed<'a>(job: &'a Job, changes: &'a [ImageChange]) -> Vec<(Subject<'a>, &'a ImageChange)> {
    let with_change = |subject: Subject<'a>| {
        let change =
            changes.iter().find(|it| it.group == subject.group && it.task == subject.task)?;
        Some((subject, change))
    };
    Subject::all(job).into_iter().filter_map(with_change).collect()
}

impl Run<'_> {
    /// Has the nodes hold the images, and selects and locks the volumes.
    async fn prepare(&mut self, store: &Store) -> NodeApiResult<Phase> {
        let (cx, Update { journal, is_undo, .. }) = (self.cx, &mut self.update);
        let job = store.0.state().job(&journal.key()).cloned();
        let Some(job) = job.filter(|job| journal.is_unchanged(job)) else {
            let text = "the job was changed or stopped before the update could start";
            return Ok(journal.conclude(UpdateRun::SUPERSEDED, text));
        };
        if !*is_undo {
            check_verifiable(store, journal)?;
        }
        let (changes, mut tasks) = (journal.run.changes.clone(), Vec::new());
        for (subject, change) in changed(&job, &changes) {
            let sources = check::sources(&store.0.state(), &job, &subject);
            for (node, source) in sources {
                if !journal.nodes.contains(&node.id) {
                    journal.nodes.push(node.id.clone());
                }
                let previous = (!job.is_parent()).then(|| change.from.clone());
                let new = (!*is_undo).then(|| change.to.clone());
                node::hold(cx, &node, source, previous.into_iter().chain(new).collect()).await?;
            }
            if subject.policy.takes_snapshot || *is_undo {
                tasks.extend(policy::all_snapshot_tasks(&job, &change.group, &change.task));
            }
        }
        let earlier = read_record(store, &journal.key())?.kept.filter(|_| *is_undo);
        if *is_undo && earlier.is_none() {
            return Err(fail(ErrorKind::Conflict, "the update's snapshot has expired"));
        }
        let mut selected =
            snapshot::select(cx, store, earlier.as_ref().unwrap_or(journal), &tasks).await?;
        let groups = Groups { job: journal.key(), names: selected.groups.clone() };
        if !selected.groups.is_empty() {
            groups.check_stop(&store.0.state(), "set `stead_auto_update_snapshot = \"false\"`")?;
        }
        if let Some(earlier) = &earlier {
            snapshot::stage(cx, store, journal, earlier, &mut selected).await?;
        }
        self.update.adopt(selected, earlier);
        cx.backups.engine.extend(store, self.lease()).await?;
        Ok(match (self.update.is_undo, self.update.has_data()) {
            (true, _) => Phase::Halt,
            (false, false) => Phase::Deploy,
            (false, true) => Phase::Stop,
        })
    }

    /// Stops the groups that use the volumes, and gives the `reverted` tasks their previous images.
    async fn pause(&self, store: &Store, reverted: &[ImageChange]) -> NodeApiResult<()> {
        let groups = self.update.stopped_groups();
        let paused = jobs::edit(store, &groups.job, None, |job, _| {
            // A run that started with a count of 0 would do nothing.
            if !job.is_parent() {
                spec::pause_groups(job, |name| groups.contains(name));
            }
            restore_images(job, reverted);
        });
        paused.await?;
        groups.await_exit(store).await
    }
}

/// The record comes first, so that no digest is deployed automatically a second time.
async fn deploy(store: &Store, journal: &Journal) -> NodeApiResult<()> {
    let (key, changes, since) = (journal.key(), &journal.run.changes, journal.since);
    let before = store.0.state().job(&key).cloned();
    let edit = |record: &mut Record| {
        for image in changes.iter().flat_map(|change| [&change.from, &change.to]) {
            if let Some(name) = ImageName::parse(image).filter(|name| !name.digest.is_empty()) {
                record.add_tried(name.digest);
            }
        }
        for (subject, change) in before.iter().flat_map(|job| changed(job, changes)) {
            if subject.name.digest.is_empty() && change.from.contains('@') {
                let ImageChange { group, task, from: image, .. } = change.clone();
                record
                    .add_original(since, Pin { group, task, written: subject.image.into(), image });
            }
        }
    };
    edit_record(store, &key, edit).await?;
    let deployed = jobs::edit(store, &key, None, |job, _| {
        spec::resume(job, i64::MAX);
        for change in changes {
            spec::set_image(job, &change.group, &change.task, &change.to);
        }
    });
    deployed.await
}

fn restore_images(job: &mut Job, changes: &[ImageChange]) {
    for change in changes {
        spec::set_image(job, &change.group, &change.task, &change.from);
    }
}
