//! Performs the phases of a change. [`Phase`] has their order.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::de::IgnoredAny;
use stead_backup::feature::node::{self as volumes, change as remote};
use stead_compose::record::Applied;
use stead_feature::Store;
use stead_feature::calls::within;
use stead_http::node_api::NodeApiResult;
use stead_model::container::CREATE_META;
use stead_model::job_meta::PAUSED_META;
use stead_model::{Job, JobType, Timestamp};
use stead_operation::feature::Operation;
use stead_operation::feature::holds::{self, Held, Until};
use stead_operation::feature::jobs::{self, Groups};
use stead_operation::phases::UpdatePhase as Phase;
use stead_operation::{Cause, Lease};
use stead_plan::api::{Offer, Status};
use stead_plan::risk::Origin;
use stead_plan::version::Version;
use stead_project::{Record, draft};
use stead_server::DeregisterJob;
use stead_state::State;
use stead_sys::clock;
use stead_sys::error::ErrorKind;

use crate::journal::{Journal, Scope, Stay};
use crate::{Changes, Proposal, Step, code, copies, node, result, verdict};

const MAX_CAUSE_CHARS: usize = 500;
const STEP_TIMEOUT: Duration = Duration::from_hours(1);
const NOT_STARTED: &str = "the job was changed or stopped before the change could start";
const NOT_VERIFIED: &str = "the job was changed or stopped before the new version was verified";

/// Restores the counts that a leader of 0.4.0 or earlier has moved to [`PAUSED_META`]. A group that was
/// scaled meanwhile keeps its count. `max_count` limits them, because a submitted job can set the key too.
pub fn resume(job: &mut Job, max_count: i64) {
    for group in &mut job.task_groups {
        let count = group.meta.remove(PAUSED_META).and_then(|count| count.parse::<i64>().ok());
        if let Some(count) = count.filter(|_| group.count == 0) {
            group.count = count.min(max_count).max(0);
        }
    }
}

pub(crate) struct Run<'a> {
    pub(crate) cx: &'a Changes,
    pub(crate) journal: Journal,
    pub(crate) proposal: Proposal,
}

impl Operation for Run<'_> {
    type Phase = Phase;

    fn lease(&self) -> Lease {
        self.journal.lease()
    }

    fn phase(&self) -> Phase {
        self.journal.phase
    }

    fn is_urgent(&self) -> bool {
        self.journal.begun_at.is_some() || self.journal.is_repair
    }

    /// While a change only prepares or waits, its author can correct it or stop the app.
    fn needs_lease(&self) -> bool {
        let is_idle = self.journal.phase == Phase::Pull || self.journal.yields();
        self.proposal.origin == Origin::Update || (self.has_data() && !is_idle)
    }

    async fn perform(&mut self, store: &Store) -> NodeApiResult<Option<Phase>> {
        let (cx, phase) = (self.cx, self.journal.phase);
        if self.needs_lease() && !matches!(phase, Phase::Pull | Phase::Finish) {
            cx.backups.engine.mute(&self.lease()).await;
        }
        if matches!(phase, Phase::Pull | Phase::Stop | Phase::Deploy) && !self.begin(store).await? {
            return Ok(Some(self.journal.conclude(Status::Superseded, NOT_STARTED)));
        }
        let (jobs, data) = (self.proposal.jobs(), &self.journal.data);
        Ok(Some(match phase {
            Phase::Pull => {
                self.pull(store).await?;
                copies::prepare(cx, store, &jobs, data).await?;
                if self.has_data() { Phase::Stop } else { Phase::Deploy }
            }
            Phase::Stop => self.stop(store).await.map(|()| Phase::Snapshot)?,
            Phase::Snapshot => {
                self.hold_again(store, |it| &it.stopped, Until::NextVersion).await?;
                copies::copy(cx, store, &jobs, data, true).await.map(|()| Phase::Deploy)?
            }
            Phase::Deploy => Box::pin(self.deploy(store)).await?,
            Phase::Watch => self.watch(store).await?,
            Phase::Halt => Box::pin(self.halt(store)).await?,
            Phase::Restore => {
                self.hold_again(store, |it| &it.halted, Until::Resumed).await?;
                if !self.journal.has_kept_data {
                    copies::roll_back(cx, store, data).await?;
                }
                self.call(store, &self.proposal.steps.revert).await.map(|()| Phase::Revert)?
            }
            Phase::Revert => self.revert(store).await.map(|()| Phase::Verify)?,
            Phase::Verify => {
                verdict::verify(cx, store, &self.journal).await?;
                self.journal
                    .conclude(Status::RolledBack, result::describe_rollback(&self.journal, None))
            }
            Phase::Finish => return self.finish(store).await.map(|()| None),
        }))
    }

    fn enter(&mut self, phase: Phase, cause: Option<Cause>) {
        let journal = &mut self.journal;
        let left = std::mem::replace(&mut journal.phase, phase);
        let Some(cause) = cause else { return };
        let cause: String = cause.to_string().chars().take(MAX_CAUSE_CHARS).collect();
        let (status, text) = match left {
            Phase::Deploy | Phase::Watch => {
                journal.failure = cause;
                return;
            }
            Phase::Pull | Phase::Stop | Phase::Snapshot | Phase::Finish => (Status::Refused, cause),
            Phase::Halt | Phase::Restore | Phase::Revert => {
                (Status::Abandoned, result::describe_abandonment(journal, &cause))
            }
            Phase::Verify => {
                journal.progress.is_down = true;
                (Status::RolledBack, result::describe_rollback(journal, Some(&cause)))
            }
        };
        journal.conclude(status, text);
    }

    async fn save(&self, store: &Store) -> NodeApiResult<()> {
        store.put(&self.journal.path(), &self.journal).await
    }
}

/// Leaves the data as it is if clients may have written it, and offers the undo instead.
fn keep_served_data(state: &State, journal: &mut Journal) {
    let has_snapshot = !journal.data.own.is_empty() && !journal.data.is_undo;
    if has_snapshot && verdict::has_served(state, journal) {
        journal.stay.get_or_insert(Stay::Clients);
    }
    let Some(stay) = journal.stay else { return };
    journal.has_kept_data = true;
    let version =
        journal.scopes.iter().find(|it| !it.paths.is_empty()).map_or(0, |it| it.point.version);
    let own = Offer { version, time: journal.point_time() / 1_000_000_000 };
    journal.progress.offer = (stay != Stay::Incomplete).then(|| journal.ahead.unwrap_or(own));
}

impl Run<'_> {
    fn has_data(&self) -> bool {
        self.journal.data.exists()
            || !self.proposal.steps.switch.is_empty()
            || self.proposal.parts.iter().any(|it| !it.restarted.is_empty())
    }

    /// Returns whether the jobs are still those of the plan, and journals their first change.
    async fn begin(&mut self, store: &Store) -> NodeApiResult<bool> {
        if self.journal.begun_at.is_some() {
            return Ok(true);
        }
        for part in &self.proposal.parts {
            if part.has_lost_its_base(store)? {
                return Ok(false);
            }
        }
        let state = store.0.state();
        let index = |job: &Job| state.job(&job.key()).map_or(0, |it| it.job_modify_index);
        // An update starts no service that was stopped while it waited for its lease.
        let is_update = self.proposal.origin == Origin::Update && self.proposal.points.is_empty();
        let is_held = self.proposal.parts.iter().zip(&self.journal.scopes).any(|(part, scope)| {
            let mut renewed =
                part.after.images.iter().filter(|it| scope.renewed.contains(&it.group));
            renewed.any(|it| verdict::is_held(store, &part.after.job, &it.group, &it.task))
        });
        let is_unchanged = self.proposal.parts.iter().all(|it| index(&it.after.job) == it.index)
            && !(is_update && is_held)
            && (self.journal.phase == Phase::Pull
                || !verdict::is_superseded(&state, &self.journal));
        if is_unchanged && self.journal.phase != Phase::Pull {
            self.journal.begun_at = Some(state.index());
            self.save(store).await?;
        }
        Ok(is_unchanged)
    }

    async fn call(&self, store: &Store, steps: &[Step]) -> NodeApiResult<()> {
        for Step { node: id, path, body } in steps {
            let node = node(store, id)?;
            let late = format!("node {} did not respond within an hour", node.name);
            within(STEP_TIMEOUT, late, self.cx.put_node::<IgnoredAny>(&node, path, body)).await??;
        }
        Ok(())
    }

    async fn pull(&self, store: &Store) -> NodeApiResult<()> {
        if !self.proposal.steps.pull.is_empty() {
            return self.call(store, &self.proposal.steps.pull).await;
        }
        for (part, scope) in self.proposal.parts.iter().zip(&self.journal.scopes) {
            for image in &part.after.images {
                let is_missing = image.id.is_empty() && scope.renewed.contains(&image.group);
                let Some(task) = code::task_of(&part.after, image).filter(|_| is_missing) else {
                    continue;
                };
                for id in &scope.nodes {
                    remote::pull(&self.cx.backups, &node(store, id)?, task).await?;
                }
            }
        }
        Ok(())
    }

    async fn stop(&self, store: &Store) -> NodeApiResult<()> {
        for scope in &self.journal.scopes {
            hold(store, scope, &scope.stopped, Until::NextVersion).await?;
            await_exit(store, scope, &scope.stopped).await?;
        }
        Ok(())
    }

    /// Repeats the hold of an earlier phase if it is gone, as after the restore of a state snapshot.
    async fn hold_again(
        &self,
        store: &Store,
        groups: fn(&Scope) -> &BTreeSet<String>,
        until: Until,
    ) -> NodeApiResult<()> {
        for scope in &self.journal.scopes {
            if !holds::is_held(&store.0.state(), &scope.key()) {
                hold(store, scope, groups(scope), until).await?;
                await_exit(store, scope, groups(scope)).await?;
            }
        }
        Ok(())
    }

    async fn deploy(&mut self, store: &Store) -> NodeApiResult<Phase> {
        if self.journal.data.is_undo {
            for id in self.journal.data.own.keys() {
                volumes::swap(&self.cx.backups, &node(store, id)?, &self.journal.data.copy).await?;
            }
        }
        self.call(store, &self.proposal.steps.switch).await?;
        self.journal.deployed_at = Timestamp(clock::unix_nanos());
        if self.proposal.ahead.is_some() {
            self.journal.progress.applied = Some(Applied::default());
            return Ok(self
                .journal
                .conclude(Status::Applied, "Took a snapshot before the new code"));
        }
        for (part, scope) in self.proposal.parts.iter_mut().zip(&mut self.journal.scopes) {
            let (key, progress) = (scope.key(), &mut self.journal.progress);
            let _guard = self.cx.projects.lock(&key).await;
            if part.has_lost_its_base(store)? {
                return Ok(self.journal.conclude(Status::Superseded, NOT_VERIFIED));
            }
            // It names the version that creates containers without starting them.
            if let Some(version) =
                part.after.job.meta.get_mut(CREATE_META).filter(|_| progress.origin == Origin::Up)
            {
                *version = store.0.state().job(&key).map_or(0, |job| job.version + 1).to_string();
            }
            let mut record = Record::read(store, &key)?;
            let mut applied = draft::install(&mut record, &part.after, &progress.id, None).await?;
            // An undo of only the data adds no version.
            if let Some(eval) = holds::resume(store, &key).await? {
                applied.eval_id = eval.to_string();
            }
            progress.applied = Some(applied);
            scope.deployed = store.0.state().job(&key).map(|job| (job.create_index, job.version));
        }
        if self.journal.progress.is_judged {
            return Ok(Phase::Watch);
        }
        Ok(self.journal.conclude(Status::Applied, "the new version is registered"))
    }

    async fn watch(&mut self, store: &Store) -> NodeApiResult<Phase> {
        let verdict = Box::pin(verdict::judge(self.cx, store, &self.journal)).await;
        let journal = &mut self.journal;
        Ok(match verdict {
            _ if verdict::is_superseded(&store.0.state(), journal) => {
                journal.conclude(Status::Superseded, NOT_VERIFIED)
            }
            Ok(()) => journal.conclude(Status::Applied, "the services are healthy"),
            Err(error) if journal.rolls_back || error.kind == ErrorKind::Unavailable => {
                return Err(error);
            }
            Err(error) => journal.conclude(Status::Failed, error.text),
        })
    }

    /// Installs the previous versions, with the users of the data stopped. A job without one stops.
    async fn halt(&mut self, store: &Store) -> NodeApiResult<Phase> {
        if self.journal.returned_at.is_none() {
            if verdict::is_superseded(&store.0.state(), &self.journal) {
                return Ok(self.journal.conclude(Status::Superseded, NOT_VERIFIED));
            }
            self.decide_return(&store.0.state());
            self.save(store).await?;
        }
        let (cx, id) = (self.cx, &self.journal.progress.id);
        for (part, scope) in self.proposal.parts.iter().zip(&self.journal.scopes) {
            if let Some(mut before) = part.before.clone() {
                code::select_images(
                    cx,
                    store,
                    &mut before,
                    &part.after.images,
                    &(&(&scope.renewed | &scope.halted) | &scope.stopped),
                    scope.nodes.first(),
                )
                .await?;
                if part.restricts() {
                    stead_project::access::keep(&part.after, &mut before, true);
                    before.keeps_access = true;
                }
                let job = &mut before.job;
                // The previous version of a batch job would run a second time.
                job.stop |=
                    matches!(job.kind, JobType::Batch | JobType::Sysbatch) && !job.is_parent();
                let mut held = scope.halted.clone();
                // Otherwise these would start with the new image of a tag that has moved.
                held.extend(scope.stopped.iter().filter(|_| scope.deployed.is_none()).cloned());
                hold(store, scope, &held, Until::Resumed).await?;
                "stead".clone_into(&mut before.author);
                before.note = format!(
                    "Rollback to version {}: {}",
                    scope.point.version, self.journal.failure
                );
                let _guard = cx.projects.lock(&scope.key()).await;
                let mut record = Record::read(store, &scope.key())?;
                draft::install(&mut record, &before, &format!("{id} rollback"), None).await?;
                record.note_failure(id).await?;
            } else {
                store.0.deregister_job(&scope.key(), DeregisterJob::default()).await?;
            }
            await_exit(store, scope, &scope.halted).await?;
        }
        let journal = &mut self.journal;
        // A service may have started since the decision.
        keep_served_data(&store.0.state(), journal);
        journal.has_kept_data |=
            !journal.data.is_undo && !verdict::has_run(&store.0.state(), journal);
        Ok(Phase::Restore)
    }

    /// Decides whether the data goes back with the code. If it stays, its users keep running.
    fn decide_return(&mut self, state: &State) {
        let journal = &mut self.journal;
        (journal.returned_at, journal.was_slow) =
            (Some(state.index()), verdict::is_slow(state, journal));
        keep_served_data(state, journal);
        let started: Vec<_> =
            journal.scopes.iter().map(|it| verdict::started(state, journal, it)).collect();
        for ((part, scope), started) in
            self.proposal.parts.iter().zip(&mut journal.scopes).zip(started)
        {
            // Once it is stopped, a service that has failed looks like one that has worked.
            scope.entrances.retain(|it| !started.contains(it));
            if journal.stay.is_some() {
                scope.halted.clone_from(&part.restarted);
            }
        }
    }

    async fn revert(&self, store: &Store) -> NodeApiResult<()> {
        for Version { job, .. } in self.proposal.parts.iter().flat_map(|it| &it.before) {
            // A leader that could not read the journal has stopped the job.
            if !job.stop
                && matches!(job.kind, JobType::Service | JobType::System)
                && store.0.state().job(&job.key()).is_some_and(|it| it.stop)
            {
                jobs::edit(store, &job.key(), None, |job, _| job.stop = false).await?;
            }
        }
        self.resume(store).await
    }

    async fn resume(&self, store: &Store) -> NodeApiResult<()> {
        for scope in &self.journal.scopes {
            if is_paused(store, scope) {
                jobs::edit(store, &scope.key(), None, |job, _| resume(job, i64::MAX)).await?;
            }
            holds::resume(store, &scope.key()).await?;
        }
        Ok(())
    }

    /// Prepares the start of the groups that are still held. After an abandoned rollback, stops the job
    /// instead, because its code may not match its data.
    async fn finish(&self, store: &Store) -> NodeApiResult<()> {
        match self.journal.progress.status {
            Status::Abandoned => {
                for scope in &self.journal.scopes {
                    store.0.deregister_job(&scope.key(), DeregisterJob::default()).await?;
                }
                // The next submission of a stopped job restores its counts too.
                self.resume(store).await.or(Ok(()))
            }
            Status::Refused if self.journal.begun_at.is_some() => {
                for (part, scope) in self.proposal.parts.iter().zip(&self.journal.scopes) {
                    let Some(mut before) = part.before.clone().filter(|it| !it.job.stop) else {
                        continue;
                    };
                    // The stopped groups would start with the new image of a tag that has moved.
                    before.images.retain(|it| scope.stopped.contains(&it.group));
                    code::select_images(
                        self.cx,
                        store,
                        &mut before,
                        &part.after.images,
                        &scope.stopped,
                        scope.nodes.first(),
                    )
                    .await?;
                    if !holds::is_held(&store.0.state(), &scope.key()) && !is_paused(store, scope) {
                        continue;
                    }
                    if await_exit(store, scope, &scope.stopped).await.is_err() {
                        tracing::warn!(
                            job = scope.job,
                            "tasks did not exit before the end of a change"
                        );
                    }
                    jobs::edit(store, &scope.key(), None, |job, _| {
                        job.task_groups = before.job.task_groups;
                    })
                    .await?;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

/// Whether a leader of 0.4.0 or earlier has stopped groups for this change.
fn is_paused(store: &Store, scope: &Scope) -> bool {
    let state = store.0.state();
    let mut groups = state.job(&scope.key()).into_iter().flat_map(|job| &job.task_groups);
    groups.any(|it| it.meta.contains_key(PAUSED_META))
}

async fn hold(
    store: &Store,
    scope: &Scope,
    names: &BTreeSet<String>,
    until: Until,
) -> NodeApiResult<()> {
    if names.is_empty() {
        return Ok(());
    }
    holds::hold(store, &scope.key(), Held::Groups(names.clone()), until).await
}

async fn await_exit(store: &Store, scope: &Scope, names: &BTreeSet<String>) -> NodeApiResult<()> {
    if names.is_empty() {
        return Ok(());
    }
    jobs::await_runs(store, &scope.key()).await?;
    Groups { job: scope.key(), names: names.clone() }.await_exit(store).await
}
