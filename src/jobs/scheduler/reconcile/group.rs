//! Reconciles one task group of a service or batch job. Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::sync::Arc;

use stead_model::deployment::DeploymentState;
use stead_model::{Allocation, ClientStatus, EvalId, Job, Nanos, TaskGroup, Timestamp};

use super::names::AllocNameIndex;
use super::set::{self, AllocSet, ByFailure, by_failure, by_node, without};
use super::stop::Surplus;
use super::{FollowUp, PlaceRequest, Reconciler, reason};
use crate::inplace;

/// Delayed reschedules within this window share one evaluation.
const RESCHEDULE_BATCH_WINDOW: Nanos = Nanos::from_secs(5);

/// A group's allocations, classified by node status and failure.
struct ClassifiedAllocs {
    untainted: AllocSet,
    migrate: AllocSet,
    lost: AllocSet,
    /// Allocations on a down node that may still be running. They are not replaced until
    /// `stop_on_client_after` has stopped them. Those that `requeue` holds keep their place too.
    maybe_running: AllocSet,
    now: AllocSet,
    waits: bool,
}

impl Reconciler<'_, '_> {
    /// Reconciles one group. Returns whether its part of the deployment is complete.
    pub(super) fn group(&mut self, job: &Arc<Job>, group: &TaskGroup, mut all: AllocSet) -> bool {
        self.changes.desired.entry(group.name.clone()).or_default();
        let (mut state, known) = self.group_state(group);
        self.failed = self.has_failed(job, group, &state);
        self.drop_old_terminal(job, group, &mut all);
        let hands_over = self.advance_handovers(group, &mut all);
        let mut canaries = self.stop_stale_canaries(group, &mut all);
        let mut classified = self.classify(group, &all);

        let name_holders = [
            &classified.untainted,
            &classified.migrate,
            &classified.now,
            &classified.lost,
            &classified.maybe_running,
        ]
        .into_iter()
        .flatten();
        let mut names =
            AllocNameIndex::taken_by(&job.id, &group.name, group.count, name_holders.map(|a| &**a));
        let mut is_canarying = state.desired_canaries > 0 && !state.promoted && known;
        let surplus = Surplus {
            untainted: &mut classified.untainted,
            migrate: &mut classified.migrate,
            lost: &classified.lost,
            canaries: &canaries,
            is_canarying,
        };
        self.stop_surplus(group, &mut names, surplus);
        self.drop_surplus_failed(group, &mut classified, &canaries, is_canarying);

        let (mut destructive, in_place) = self.updates(job, group, &classified.untainted);
        if !known {
            state.desired_total += as_i64(destructive.len() + in_place);
        }
        if is_canarying {
            without(&mut classified.untainted, &[&canaries]);
        }
        let needs_canaries = needs_canaries(group, &state, destructive.len(), canaries.len());
        if needs_canaries {
            self.place_canaries(job, group, &mut state, &mut names, &canaries, &destructive, known);
        }
        canaries.clear();
        is_canarying = state.desired_canaries > 0 && !state.promoted;
        let mut update_limit = self.update_limit(
            group,
            &classified.untainted,
            destructive.len() + classified.migrate.len(),
            is_canarying,
        );

        let place = self.missing(job, group, &mut names, &classified, is_canarying);
        if !known {
            state.desired_total += as_i64(place.len());
        }
        let placing = place.len();
        let ready = !self.paused && !self.failed && !is_canarying;
        let may_place = ready || (!is_canarying && self.retries_failed(job, &all));
        self.replacements(group, place, &classified, may_place, &mut update_limit);
        let replacing = destructive.len();
        let now = if ready { update_limit.min(replacing) } else { 0 };
        self.count(&group.name, |d| {
            d.destructive_update += as_u64(now);
            d.ignore += as_u64(replacing - now);
        });
        self.changes.replace.extend(destructive.drain(..now));
        let migrating = classified.migrate.len();
        self.migrations(job, group, classified.migrate, is_canarying);
        if !known {
            self.extend_deployment(job, group, state, &all, replacing + in_place);
        }
        let idle = replacing + in_place + placing + migrating + classified.now.len() == 0;
        idle && !classified.waits && !hands_over && !needs_canaries && self.group_is_complete(group)
    }

    /// Ignores terminal allocations of an earlier job with the same ID. For batch jobs, also
    /// ignores those of older versions.
    fn drop_old_terminal(&mut self, job: &Job, group: &TaskGroup, all: &mut AllocSet) {
        let before = all.len();
        all.retain(|alloc| {
            let is_previous_job =
                alloc.job.as_ref().is_some_and(|j| j.create_index < job.create_index);
            let is_older = self.is_batch && alloc.version() < job.version;
            !((is_previous_job || is_older) && alloc.is_terminal())
        });
        let dropped = before - all.len();
        self.count(&group.name, |d| d.ignore += as_u64(dropped));
    }

    /// Classifies allocations by node status and failure, and schedules delayed follow-ups.
    fn classify(&mut self, group: &TaskGroup, all: &AllocSet) -> ClassifiedAllocs {
        let mut by_node = by_node(all.clone(), self.input.lookup, self.now);
        let requeued = self.requeue(all, &mut by_node.migrate);
        self.count(&group.name, |d| d.ignore += as_u64(by_node.ignore.len()));
        let (untainted, reconnected) =
            self.reconnect(group, by_node.untainted, by_node.reconnecting);
        let failures =
            by_failure(untainted, self.is_batch, self.now, self.input, self.deployment.as_ref());
        let ByFailure { mut untainted, now: mut due, later } = failures;
        untainted.extend(reconnected);
        self.count(&group.name, |d| {
            d.reschedule_now += as_u64(due.len());
            d.reschedule_later += as_u64(later.len());
        });
        let (mut maybe_running, lost) = self.split_maybe_running(by_node.lost);
        let waits = !later.is_empty() || !maybe_running.is_empty();
        self.schedule_reschedules(later);
        let (replaced, kept) = self.disconnect(group, by_node.disconnecting);
        due.extend(replaced);
        due.extend(requeued.due);
        maybe_running.extend(requeued.held);
        untainted.extend(kept);
        ClassifiedAllocs {
            untainted,
            migrate: by_node.migrate,
            lost,
            maybe_running,
            now: due,
            waits,
        }
    }

    /// Splits lost allocations into those that may still be running and the rest. The former are
    /// marked `unknown` and re-evaluated once they must have stopped.
    fn split_maybe_running(&mut self, all: AllocSet) -> (AllocSet, AllocSet) {
        let (mut maybe_running, mut lost) = (AllocSet::new(), AllocSet::new());
        let mut follow_ups = BTreeSet::new();
        for alloc in all {
            let Some(at) = set::runs_until(&alloc, self.input.lookup, self.now) else {
                lost.push(alloc);
                continue;
            };
            if alloc.client_status != ClientStatus::Unknown {
                if follow_ups.insert(at) {
                    self.follow_up(at, FollowUp::Disconnect);
                }
                let mut unknown = Allocation::clone(&alloc);
                unknown.client_status = ClientStatus::Unknown;
                reason::UNKNOWN.clone_into(&mut unknown.client_description);
                self.changes.notes.push(unknown);
            }
            maybe_running.push(alloc);
        }
        (maybe_running, lost)
    }

    /// Reschedules failed allocations only up to the group's count, and stops the rest.
    fn drop_surplus_failed(
        &mut self,
        group: &TaskGroup,
        classified: &mut ClassifiedAllocs,
        canaries: &AllocSet,
        is_canarying: bool,
    ) {
        let mut have = classified.untainted.clone();
        if is_canarying {
            without(&mut have, &[canaries]);
        }
        let desired_count = usize::try_from(group.count).unwrap_or(0);
        let mut free_slots = desired_count.saturating_sub(have.len() + classified.migrate.len());
        let mut replaced = AllocSet::new();
        for alloc in std::mem::take(&mut classified.now) {
            if is_canarying && is_canary(&alloc) {
                replaced.push(alloc);
            } else if free_slots > 0 {
                free_slots -= 1;
                replaced.push(alloc);
            } else {
                self.count(&group.name, |d| d.stop += 1);
                self.stop(alloc, reason::NOT_NEEDED);
            }
        }
        classified.now = replaced;
    }

    /// Creates evaluations for delayed reschedules, batching those that are close in time.
    fn schedule_reschedules(&mut self, mut later: Vec<(Arc<Allocation>, Timestamp)>) {
        later.sort_by_key(|(_, at)| *at);
        let mut batch: Option<(Timestamp, EvalId)> = None;
        for (alloc, at) in later {
            let id = match &batch {
                Some((from, id)) if at.since(*from) < RESCHEDULE_BATCH_WINDOW => id.clone(),
                Some(_) | None => {
                    let id = self.follow_up(at, FollowUp::Reschedule);
                    batch = Some((at, id.clone()));
                    id
                }
            };
            let noted = Allocation { followup_eval_id: id, ..Allocation::clone(&alloc) };
            self.changes.notes.push(noted);
        }
    }

    /// Marks allocations on disconnected nodes as `unknown`. Returns those that get a temporary
    /// replacement, and those that get none and still count as running.
    fn disconnect(&mut self, group: &TaskGroup, disconnecting: AllocSet) -> (AllocSet, AllocSet) {
        let (mut replaced, mut kept) = (AllocSet::new(), AllocSet::new());
        for alloc in disconnecting {
            let Some(after) = set::lost_after(&alloc) else { continue };
            let follow_up = self.follow_up(self.now.plus(after), FollowUp::Disconnect);
            self.count(&group.name, |d| d.disconnect += 1);
            let mut unknown = Allocation::clone(&alloc);
            unknown.client_status = ClientStatus::Unknown;
            reason::UNKNOWN.clone_into(&mut unknown.client_description);
            unknown.followup_eval_id = follow_up;
            set::record_status(&mut unknown, self.now);
            self.changes.notes.push(unknown);
            let place =
                if set::is_replaced_on_disconnect(&alloc) { &mut replaced } else { &mut kept };
            place.push(alloc);
        }
        (replaced, kept)
    }

    /// Chooses between each reconnecting allocation and its replacement. Returns the remaining
    /// untainted allocations, and the reconnected ones that are kept.
    fn reconnect(
        &mut self,
        group: &TaskGroup,
        mut untainted: AllocSet,
        reconnecting: AllocSet,
    ) -> (AllocSet, AllocSet) {
        let mut stay = AllocSet::new();
        let version = self.input.job.as_ref().map_or(0, |job| job.version);
        for alloc in reconnecting {
            self.count(&group.name, |d| d.reconnect += 1);
            let replacement =
                untainted.iter().find(|other| other.previous_allocation == alloc.id).cloned();
            let is_better = replacement
                .as_ref()
                .is_some_and(|replacement| set::prefers_replacement(replacement, &alloc));
            let outdated = alloc.version() < version || alloc.client_status == ClientStatus::Failed;
            if replacement.is_some() && (is_better || outdated) {
                self.count(&group.name, |d| d.stop += 1);
                self.stop(alloc, reason::RECONNECTED);
                continue;
            }
            if let Some(replacement) = replacement {
                without(&mut untainted, &[std::slice::from_ref(&replacement)]);
                if !replacement.is_terminal() {
                    self.count(&group.name, |d| d.stop += 1);
                    self.stop(replacement, reason::RECONNECTED);
                }
            }
            // Clear the disconnect state, so that it is treated like any other allocation.
            let mut known = Allocation::clone(&alloc);
            known.followup_eval_id = EvalId::default();
            set::record_status(&mut known, self.now);
            self.changes.notes.push(known);
            stay.push(alloc);
        }
        (untainted, stay)
    }

    /// Classifies allocations against the current job version. Returns the destructive updates and
    /// the number of in-place updates.
    fn updates(
        &mut self,
        job: &Arc<Job>,
        group: &TaskGroup,
        untainted: &AllocSet,
    ) -> (AllocSet, usize) {
        let (mut destructive, mut in_place, mut ignore) = (AllocSet::new(), 0, 0);
        for alloc in untainted {
            let old = alloc.job.clone();
            let same = old.as_ref().is_none_or(|old| old.job_modify_index == job.job_modify_index);
            let replaced =
                old.as_ref().is_some_and(|old| inplace::must_replace(old, job, &group.name));
            if same {
                ignore += 1;
            } else if replaced {
                destructive.push(Arc::clone(alloc));
            } else if alloc.is_terminal() {
                // A terminal allocation cannot pick up a changed template in place, and the change
                // may be the fix for its failure. In a project, so may a change of another group.
                let is_retried = stead_model::project::is_project(job)
                    && (alloc.client_status == ClientStatus::Failed
                        || stead_model::startup::has_request(job, alloc));
                if is_retried
                    || old.is_some_and(|old| inplace::templates_changed(&old, job, &group.name))
                {
                    destructive.push(Arc::clone(alloc));
                } else {
                    ignore += 1;
                }
            } else if let Some(kept) = self.placer.keep(job, group, alloc) {
                in_place += 1;
                self.changes.in_place.push(Allocation {
                    eval_id: self.input.eval.id.clone(),
                    job: None,
                    job_version: Some(job.version),
                    job_create_index: Some(job.create_index),
                    allocated_resources: kept.resources,
                    metrics: kept.metrics,
                    modify_time: self.now,
                    ..Allocation::clone(alloc)
                });
            } else {
                destructive.push(Arc::clone(alloc));
            }
        }
        // Canaries need a deployment, which begins only after the hold on the other groups.
        let has_canaries = group.update.as_ref().is_some_and(|it| it.canary > 0);
        if has_canaries && self.deployment.is_none() && !self.held.is_empty() {
            ignore += as_u64(std::mem::take(&mut destructive).len());
        }
        self.count(&group.name, |d| {
            d.ignore += ignore;
            d.in_place_update += as_u64(in_place);
        });
        // Replace healthy allocations last, so that two updates in quick succession do not stop the
        // only working one.
        destructive.sort_by_key(|alloc| {
            alloc.deployment_status.as_ref().is_some_and(|status| status.healthy == Some(true))
        });
        (destructive, in_place)
    }

    #[expect(clippy::too_many_arguments, reason = "distinct inputs of one group")]
    fn place_canaries(
        &mut self,
        job: &Arc<Job>,
        group: &TaskGroup,
        state: &mut DeploymentState,
        names: &mut AllocNameIndex,
        canaries: &AllocSet,
        destructive: &AllocSet,
        known: bool,
    ) {
        let desired_count = group.update.as_ref().map_or(0, |update| update.canary);
        state.desired_canaries = desired_count;
        if self.paused || self.failed {
            return;
        }
        let missing = usize::try_from(desired_count).unwrap_or(0).saturating_sub(canaries.len());
        self.count(&group.name, |d| d.canary += as_u64(missing));
        let chosen = names.next_canaries(
            missing,
            canaries.iter().map(|a| &**a),
            destructive.iter().map(|a| &**a),
        );
        for name in chosen {
            self.changes.place.push(PlaceRequest {
                name,
                group: group.name.clone(),
                job: Arc::clone(job),
                previous: None,
                stops: None,
                reschedule: false,
                canary: true,
            });
        }
        if known && let Some(deployment) = &mut self.deployment {
            deployment.task_groups.insert(group.name.clone(), state.clone());
            self.canaries_changed = true;
        }
    }

    /// Returns how many allocations may be replaced or migrated now.
    fn update_limit(
        &self,
        group: &TaskGroup,
        untainted: &AllocSet,
        changing: usize,
        is_canarying: bool,
    ) -> usize {
        let count = usize::try_from(group.count).unwrap_or(0);
        let rolling_update = group.update.as_ref().filter(|update| update.max_parallel > 0);
        let Some(update) = rolling_update.filter(|_| changing > 0) else {
            return count.max(changing);
        };
        let parallel = usize::try_from(update.max_parallel).unwrap_or(0);
        let Some(deployment) = &self.deployment else { return parallel };
        if self.paused || self.failed || is_canarying {
            return 0;
        }
        let mut left = parallel;
        for alloc in untainted.iter().filter(|alloc| alloc.deployment_id == deployment.id) {
            match alloc.deployment_status.as_ref().and_then(|status| status.healthy) {
                Some(true) => {}
                Some(false) => return 0,
                None => left = left.saturating_sub(1),
            }
        }
        left
    }

    /// Returns the placements needed to reach the group's count.
    fn missing(
        &self,
        job: &Arc<Job>,
        group: &TaskGroup,
        names: &mut AllocNameIndex,
        classified: &ClassifiedAllocs,
        is_canarying: bool,
    ) -> Vec<PlaceRequest> {
        let desired_count = usize::try_from(group.count).unwrap_or(0);
        let place = |name: String, previous: Option<&Arc<Allocation>>, reschedule: bool| {
            let canary = previous.is_some_and(|alloc| is_canary(alloc));
            // While canaries await promotion, other allocations stay on their previous job version.
            let old = previous.and_then(|alloc| alloc.job.clone());
            let old = old.or_else(|| self.last_stable_job(job));
            let version = if is_canarying && !canary { old } else { None };
            PlaceRequest {
                name,
                group: group.name.clone(),
                job: version.unwrap_or_else(|| Arc::clone(job)),
                previous: previous.cloned(),
                stops: None,
                reschedule,
                canary: canary && is_canarying,
            }
        };
        let mut all: Vec<PlaceRequest> = classified
            .now
            .iter()
            .map(|alloc| place(alloc.name.clone(), Some(alloc), true))
            .collect();
        let mut have = classified.untainted.len() + classified.migrate.len() + classified.now.len();
        have += classified.maybe_running.len();
        for alloc in &classified.lost {
            if have >= desired_count {
                break;
            }
            have += 1;
            all.push(place(alloc.name.clone(), Some(alloc), false));
        }
        let fresh = names.next(desired_count.saturating_sub(have));
        all.extend(fresh.into_iter().map(|name| {
            let previous = self.stopped_for_migration(job, group, &name);
            place(name, previous, false)
        }));
        all
    }

    /// Returns the last allocation called `name` if it was stopped for a migration that found no
    /// node at first, so that its replacement still inherits a sticky ephemeral disk.
    fn stopped_for_migration(
        &self,
        job: &Job,
        group: &TaskGroup,
        name: &str,
    ) -> Option<&Arc<Allocation>> {
        if !stead_model::ephemeral_disk::is_sticky(group) {
            return None;
        }
        let namesakes = self.input.allocs.iter().filter(|alloc| alloc.name == name);
        namesakes.max_by_key(|alloc| alloc.create_index).filter(|last| {
            last.create_index >= job.create_index
                && last.desired_description == reason::MIGRATING
                && last.next_allocation.is_empty()
                && !is_canary(last)
        })
    }

    /// Returns the latest stable job version before the current one, or else the previous version.
    fn last_stable_job(&self, job: &Job) -> Option<Arc<Job>> {
        let mut older = (0..job.version).rev();
        let key = job.key();
        let stable = older.find_map(|version| {
            self.input.lookup.job_version(&key, version).filter(|job| job.stable)
        });
        let last = job.version.checked_sub(1);
        stable.or_else(|| self.input.lookup.job_version(&key, last?))
    }

    /// Requests the placements that the deployment allows. While it is paused, failed or canarying,
    /// only lost allocations and failures outside a failed deployment are replaced.
    fn replacements(
        &mut self,
        group: &TaskGroup,
        place: Vec<PlaceRequest>,
        classified: &ClassifiedAllocs,
        ready: bool,
        update_limit: &mut usize,
    ) {
        let mut allowed_lost = classified.lost.len();
        if ready {
            *update_limit = update_limit.saturating_sub(place.len());
        }
        for mut place in place {
            if !ready && !place.reschedule {
                if allowed_lost == 0 {
                    continue;
                }
                allowed_lost -= 1;
            }
            if !ready && place.reschedule && self.is_of_failed_deployment(place.previous.as_deref())
            {
                continue;
            }
            self.count(&group.name, |d| d.place += 1);
            if place.reschedule && place.previous.as_ref().is_some_and(|a| !is_disconnecting(a)) {
                self.count(&group.name, |d| d.stop += 1);
                place.stops = Some(reason::RESCHEDULED);
            }
            self.changes.place.push(place);
        }
    }

    fn is_of_failed_deployment(&self, previous: Option<&Allocation>) -> bool {
        self.failed
            && previous.is_some_and(|alloc| {
                !alloc.desired_transition.should_force_reschedule()
                    && self.deployment.as_ref().is_some_and(|d| d.id == alloc.deployment_id)
            })
    }

    /// Stops migrating allocations and requests their replacements.
    fn migrations(
        &mut self,
        job: &Arc<Job>,
        group: &TaskGroup,
        migrate: AllocSet,
        is_canarying: bool,
    ) {
        self.count(&group.name, |d| d.migrate += as_u64(migrate.len()));
        for alloc in migrate {
            let canary = is_canary(&alloc);
            let stays_down = alloc.desired_transition.migrate_disable_placement == Some(true);
            if !stays_down {
                let old = alloc.job.clone().filter(|_| is_canarying && !canary);
                self.changes.place.push(PlaceRequest {
                    name: alloc.name.clone(),
                    group: group.name.clone(),
                    job: old.unwrap_or_else(|| Arc::clone(job)),
                    previous: Some(Arc::clone(&alloc)),
                    stops: None,
                    reschedule: false,
                    canary: canary && is_canarying,
                });
            }
            self.stop(alloc, reason::MIGRATING);
        }
    }
}

fn is_canary(alloc: &Allocation) -> bool {
    alloc.deployment_status.as_ref().is_some_and(|status| status.canary)
}

/// Whether the allocation is being replaced because its node disconnected. It is not stopped,
/// because the node may reconnect.
fn is_disconnecting(alloc: &Allocation) -> bool {
    alloc.client_status == ClientStatus::Running
}

/// Whether canaries must be placed before any other update.
fn needs_canaries(
    group: &TaskGroup,
    state: &DeploymentState,
    destructive: usize,
    placed_canaries: usize,
) -> bool {
    let desired_count = group.update.as_ref().map_or(0, |update| update.canary);
    desired_count > 0
        && !state.promoted
        && destructive > 0
        && as_i64(placed_canaries) < desired_count
}

fn as_u64(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}

fn as_i64(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}
