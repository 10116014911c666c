//! Gathers the facts about a proposal, and returns its plan with a journal that leaves no choices.

use std::collections::{BTreeMap, BTreeSet};

use stead_backup::feature::node::change::{self as remote, MAX_STRAY_FILES};
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::container::{self, CREATE_META, Container, State};
use stead_model::fault::STEADY_TIME;
use stead_model::update_policy::Policy;
use stead_model::{Job, JobKey, Nanos, image_pin, job_meta, project};
use stead_operation::feature::jobs::Groups;
use stead_operation::health::is_broken;
use stead_plan::api::{Offer, Plan, Progress};
use stead_plan::clients::{self, Entrance};
use stead_plan::compare::{self, Facts};
use stead_plan::point::{Image, Point};
use stead_plan::risk::{Kind, Origin};
use stead_plan::store::{Effect, Omission};
use stead_plan::version::Version;
use stead_project::{Record, draft, points};
use stead_server::gate::Gate;
use stead_sys::clock;

use crate::code::{self, NODE_TIMEOUT, Tasks};
use crate::data::{self, Volume};
use crate::journal::{COPY_PREFIX, Data, Journal, Scope, Stay};
use crate::snapshot::{self, Selection};
use crate::{Changes, Part, Proposal, adoption, ahead, copies, neighbours, node};

/// Replaces [`STEADY_TIME`] for code with data, which may first migrate that.
const MIGRATION_TIME: Nanos = Nanos::from_secs(12);
/// The longest [`Proposal::wait_seconds`]. The phase of the verdict ends after a day.
const MAX_WAIT_SECONDS: u32 = 23 * 3600;

/// The result of [`review`].
#[derive(Default)]
pub(crate) struct Reviewed {
    pub(crate) plan: Plan,
    pub(crate) journal: Journal,
    /// See [`adoption::Adoption::has_second_server`].
    pub(crate) has_second_server: bool,
    /// The [`points::file_id`]s that a confirmation of the risks covers.
    pub(crate) stray_files: BTreeMap<JobKey, Vec<String>>,
    /// Whether the version that is being replaced has never worked.
    pub(crate) has_failed: bool,
}

struct Review<'a> {
    cx: &'a Changes,
    store: &'a Store,
    origin: Origin,
    is_scheduled: bool,
    points: &'a [Point],
    found: Reviewed,
    /// Whether new code has asked for no snapshot.
    has_opted_out: bool,
}

fn new_journal(proposal: &Proposal) -> Journal {
    let (id, origin) = (proposal.id.clone(), proposal.origin);
    Journal {
        data: Data {
            copy: format!("{COPY_PREFIX}{id}"),
            shared_copy: format!("{COPY_PREFIX}shared-{id}"),
            ..Data::default()
        },
        progress: Progress { id, origin, started: clock::unix_nanos(), ..Progress::default() },
        no_trash: proposal.no_trash,
        grace: Nanos::from_secs(proposal.wait_seconds.min(MAX_WAIT_SECONDS).into()),
        ..Journal::default()
    }
}

/// Also sets the images of the proposal's new versions.
pub(crate) async fn review(
    cx: &Changes,
    store: &Store,
    proposal: &mut Proposal,
) -> NodeApiResult<Reviewed> {
    let (journal, origin) = (new_journal(proposal), proposal.origin);
    let mut review = Review {
        cx,
        store,
        origin,
        is_scheduled: proposal.is_scheduled,
        points: &proposal.points,
        found: Reviewed { journal, ..Reviewed::default() },
        has_opted_out: false,
    };
    for part in &mut proposal.parts {
        match &proposal.ahead {
            Some(image) => Box::pin(review.add_ahead(part, image)).await?,
            None => Box::pin(review.add(part)).await?,
        }
    }
    let Review { mut found, has_opted_out, .. } = review;
    let Reviewed { plan, journal, .. } = &mut found;
    let Data { own, locked, returned, shared_names, is_undo, omitted, .. } = &journal.data;
    // Otherwise a rollback would start the old code on the database of the new one.
    let has_way_back = !has_opted_out && omitted.is_empty() && store.require(Gate::CHANGES).is_ok();
    plan.data.extend(locked.iter().filter(|_| !is_undo).map(|it| it.name.clone()));
    plan.data.extend(returned.clone());
    plan.data.extend(shared_names.iter().filter(|_| !is_undo).cloned());
    let stay = if omitted.is_empty() { journal.stay } else { Some(Stay::Incomplete) };
    journal.stay = stay.filter(|_| !own.is_empty() && !is_undo);
    let parts = || proposal.parts.iter();
    let starts =
        parts().all(|it| !it.after.job.stop && !it.after.job.meta.contains_key(CREATE_META));
    let may_judge = starts && has_way_back && !proposal.keeps_failure && !plan.new_code.is_empty();
    let restartable = version_before_down(store, proposal)?;
    let has_worked = restartable.is_some()
        || parts().zip(&journal.scopes).all(|(part, scope)| {
            part.before
                .as_ref()
                .is_some_and(|it| works(store, &it.job, &plan.new_code, &scope.broken))
        });
    let replaces = parts().any(|part| part.replaces(&plan.new_code));
    journal.rolls_back = match origin {
        _ if !proposal.points.is_empty() => false,
        // A new job file is stopped after its failure.
        Origin::Commit | Origin::Update => parts().any(|it| {
            it.before.as_ref().is_some_and(|it| !it.job.stop) || it.after.definition.is_none()
        }),
        // As under Docker, a failed container stays for inspection, unless it has replaced one with data.
        // The previous container may keep running, and only a rollback gives it a new restriction.
        Origin::Up => {
            may_judge
                && has_worked
                && replaces
                && (journal.data.exists() || parts().any(Part::restricts))
        }
        Origin::Edit => may_judge && has_worked,
        Origin::JobFile => {
            may_judge && parts().all(|it| it.before.as_ref().is_some_and(|it| !it.job.stop))
        }
        Origin::Undo | Origin::Restore | Origin::StateSnapshot => false,
    };
    journal.progress.is_judged = journal.rolls_back
        || (starts && (proposal.is_unattended() || origin == Origin::Undo))
        || (origin == Origin::JobFile && starts && !plan.new_code.is_empty());
    if journal.rolls_back && restartable.is_some() {
        proposal.parts[0].before = restartable;
    }
    Ok(found)
}

impl Part {
    /// Whether the new version removes a container, or gives one `new_code`.
    fn replaces(&self, new_code: &BTreeSet<String>) -> bool {
        let mut old = self.before.iter().flat_map(|it| image_pin::tasks(&it.job));
        old.any(|(group, task)| {
            new_code.contains(&task.name) || self.after.job.group(&group.name).is_none()
        })
    }

    /// Whether the new version admits fewer clients anywhere.
    pub(crate) fn restricts(&self) -> bool {
        let before = self.before.as_ref();
        before.is_some_and(|it| stead_plan::access::has_new_checks(&it.job, &self.after.job))
    }
}

/// Returns the version that a rollback starts, if an `up` follows a `down`.
fn version_before_down(store: &Store, proposal: &Proposal) -> NodeApiResult<Option<Version>> {
    let ([Part { before: Some(before), after, index: 0, .. }], Origin::Up) =
        (proposal.parts.as_slice(), proposal.origin)
    else {
        return Ok(None);
    };
    let mut found = draft::startable(&Record::read(store, &after.job.key())?, before)?;
    if let Some(version) = &mut found {
        // The `down` has closed the domains and ports that this `up` does not open.
        stead_project::access::keep(after, version, false);
    }
    Ok(found)
}

fn containers(store: &Store, job: &Job) -> Vec<Container> {
    container::list(job, store.0.state().allocs_by_job(&job.key()).map(|alloc| &**alloc))
}

/// Whether a container that the job's current version has started is failing, and has never been healthy.
fn has_never_worked(store: &Store, job: &Job) -> bool {
    let state = store.0.state();
    containers(store, job).iter().filter(|it| is_broken(it)).any(|it| {
        state.alloc(&it.alloc_id.as_str().into()).is_some_and(|alloc| {
            alloc.create_index > job.job_modify_index
                && alloc.deployment_status.as_ref().is_none_or(|it| it.healthy != Some(true))
        })
    })
}

/// Whether a job works well enough for a later failure to be the fault of the change. The `broken`
/// groups do not count.
fn works(store: &Store, job: &Job, new_code: &BTreeSet<String>, broken: &BTreeSet<String>) -> bool {
    let all = containers(store, job);
    // The owner stops the clients of a database to replace it by hand, as for a major version.
    let stopped = all.iter().filter(|it| it.needs_start());
    let stopped = stopped.filter_map(|it| {
        job.group(&it.group).and_then(|group| Some((group, group.task(&it.service)?)))
    });
    let is_maintained = stopped
        .flat_map(|(group, task)| project::dependencies(group, task))
        .any(|it| new_code.contains(it.task));
    !is_maintained
        && !job.stop
        && all.iter().any(|it| matches!(it.state, State::Running | State::Sleeping))
        && !all.iter().any(|it| is_broken(it) && !broken.contains(&it.group))
}

impl Review<'_> {
    async fn add(&mut self, part: &mut Part) -> NodeApiResult<()> {
        let (cx, store, key) = (self.cx, self.store, part.after.job.key());
        let (record, replaced) = (Record::read(store, &key)?, code::replaced(store, part)?);
        let mut scope = self.scope(&part.after.job);
        code::resolve(cx, store, part, &replaced, scope.nodes.first()).await;
        let renewed =
            code::renewed(part, &replaced, matches!(self.origin, Origin::Commit | Origin::JobFile));
        let (job, mut volumes) = (&part.after.job, Vec::new());
        scope.renewed = renewed.iter().map(|it| it.0.clone()).collect();
        if let Some(before) = &part.before {
            scope.point = point(&record, before);
            let mut facts = self.facts(before, &part.after);
            if self.points.is_empty() {
                facts.older = code::older(&record, part, &renewed)?;
                if self.origin == Origin::Undo && before.definition.is_none() {
                    facts.older.extend(code::with_other_images(before, &part.after, &renewed));
                }
                volumes = Box::pin(self.add_snapshot(&part.after, &mut scope, &renewed)).await?;
            } else {
                Box::pin(self.add_return(&part.after, &mut scope, &mut facts)).await?;
            }
            snapshot::select_stopped(&mut scope, job, &renewed, self.found.journal.data.is_undo);
            scope.stopped.extend(part.restarted.clone());
            self.add_clients(&before.job, job, &mut scope, &volumes);
            facts.stray_files = self.stray_files(job, &scope, &replaced).await?;
            facts.image_paths = Box::pin(code::image_paths(cx, store, before, job)).await;
            if stead_plan::data::drops_settings(&before.job, job) {
                facts.directories = Box::pin(data::directories(cx, store, &before.job)).await;
            }
            let mut risks = compare::risks(&before.job, job, &facts);
            risks.retain(|it| {
                self.points.is_empty()
                    || !facts.shared.is_empty()
                    || it.kind != Kind::OlderCode
                    || facts.older.contains(&it.subject)
            });
            self.found.plan.risks.extend(risks);
            self.add_verdict(&before.job, job, &mut scope, &replaced);
            if !renewed.is_empty() {
                Box::pin(self.add_neighbours(job)).await;
            }
            self.found.journal.is_repair |=
                self.origin == Origin::Undo && containers(store, &before.job).iter().any(is_broken);
        }
        let stored = store.0.state().job(&key).cloned();
        self.found.plan.access.extend(cx.features()?.plan_access(stored.as_deref(), job));
        if self.points.is_empty() {
            let old = part.before.as_ref().map(|it| &it.job);
            let adopted = Box::pin(adoption::review(cx, store, old, job, &scope, volumes)).await;
            self.found.plan.stores.extend(adopted.lines);
            self.found.plan.risks.extend(adopted.risks);
            self.found.has_second_server |= adopted.has_second_server;
        }
        scope.stopped.extend(part.restarted.clone());
        scope.halted.extend(part.restarted.clone());
        let observe = self.observation(job, &renewed);
        let Reviewed { plan, journal, .. } = &mut self.found;
        let stopped = image_pin::tasks(job).filter(|it| scope.stopped.contains(&it.0.name));
        plan.restarts.extend(stopped.map(|it| it.1.name.clone()));
        journal.observe = journal.observe.max(observe);
        journal.scopes.push(scope);
        plan.new_code.extend(renewed.into_iter().map(|it| it.1));
        Ok(())
    }

    async fn add_neighbours(&mut self, job: &Job) {
        let effect = if self.origin == Origin::Undo { Effect::Stays } else { Effect::LeftOut };
        let mut found =
            neighbours::databases(self.cx, self.store, job, effect(Omission::Foreign)).await;
        found.retain(|new| self.found.plan.stores.iter().all(|it| it.name != new.name));
        self.found.plan.stores.extend(found);
    }

    /// Adds only the snapshot of a job, before `compose run` starts `image`.
    async fn add_ahead(&mut self, part: &Part, image: &Image) -> NodeApiResult<()> {
        let (job, Some(before)) = (&part.after.job, &part.before) else { return Ok(()) };
        let (record, mut scope) = (Record::read(self.store, &job.key())?, self.scope(job));
        scope.point = Point { ahead: Some(image.clone()), ..point(&record, before) };
        let mut own = image_pin::tasks(job).filter(|it| it.1.name == image.task);
        if !own.any(|(group, task)| snapshot::opts_out(job, group, task)) {
            self.selection(job, &mut scope).select().await?;
        }
        self.found.journal.scopes.push(scope);
        Ok(())
    }

    fn scope(&self, job: &Job) -> Scope {
        let mut nodes = data::nodes(self.store, job);
        if nodes.is_empty() {
            nodes.extend(
                self.points.iter().flat_map(|it| it.volumes.keys()).map(|it| it.clone().into()),
            );
        }
        Scope { namespace: job.namespace.clone(), job: job.id.clone(), nodes, ..Scope::default() }
    }

    fn selection<'a>(&'a mut self, job: &'a Job, scope: &'a mut Scope) -> Selection<'a> {
        let Reviewed { plan, journal, .. } = &mut self.found;
        let (cx, store, origin) = (self.cx, self.store, self.origin);
        Selection { cx, store, origin, job, scope, data: &mut journal.data, plan }
    }

    /// Adds the snapshot for the `renewed` tasks, and returns the job's data if it takes one.
    async fn add_snapshot(
        &mut self,
        after: &Version,
        scope: &mut Scope,
        renewed: &Tasks,
    ) -> NodeApiResult<Vec<Volume>> {
        let job = &after.job;
        let is_renewed =
            |group: &str, task: &str| renewed.contains(&(group.to_owned(), task.to_owned()));
        let own = image_pin::tasks(job).filter(|(group, task)| is_renewed(&group.name, &task.name));
        let opted_out = own.filter(|(group, task)| snapshot::opts_out(job, group, task)).count();
        self.has_opted_out |= opted_out > 0;
        if opted_out == renewed.len() {
            return Ok(Vec::new());
        }
        let volumes = self.selection(job, scope).select().await?;
        let images: Vec<_> =
            after.images.iter().filter(|it| is_renewed(&it.group, &it.task)).collect();
        if !volumes.is_empty()
            && let Some(point) = ahead::find(
                self.cx,
                self.store,
                &job.key(),
                scope.nodes.iter(),
                &images,
                ahead::SAME_UPDATE,
            )
            .await?
        {
            let journal = &mut self.found.journal;
            journal.ahead =
                Some(Offer { version: point.version, time: point.time / 1_000_000_000 });
            (journal.stay, scope.ahead) = (Some(Stay::Ahead), point.operation);
        }
        Ok(volumes)
    }

    /// Adds the data that an undo puts back.
    async fn add_return(
        &mut self,
        after: &Version,
        scope: &mut Scope,
        facts: &mut Facts,
    ) -> NodeApiResult<()> {
        let (store, job, data) = (self.store, &after.job, &mut self.found.journal.data);
        store.require(Gate::CHANGES)?;
        let lines = copies::locate(self.cx, store, self.points, job, data, scope).await?;
        self.found.plan.stores.extend(lines);
        Groups::all(&job.key()).check_stop(&store.0.state(), "stop the job first")?;
        facts.shared.extend(data.shared_names.clone());
        // A change without a snapshot, such as a `job run`, can lie between a version and its data.
        let wrote = |image: &&Image| {
            let first = self.points.iter().take(1);
            first.filter_map(|it| image.find_in(&it.images)).all(|it| it.is_same(image))
        };
        facts.older.extend(after.images.iter().filter(|it| !wrote(it)).map(|it| it.task.clone()));
        Ok(())
    }

    /// Notes whether clients can reach the `old` version after the snapshot. A scheduled update of an app
    /// with a database stops it instead, if the ingress can hold all requests meanwhile. `job run -rollback`
    /// stops it in any case, as Nomad does.
    fn add_clients(&mut self, old: &Job, new: &Job, scope: &mut Scope, volumes: &[Volume]) {
        let state = self.store.0.state();
        let of = |job: &Job| clients::entrances(job, state.jobs().map(AsRef::as_ref));
        let mut serving = of(old);
        let own = |job: &Job| {
            stead_plan::own_databases::find(job, &|name| neighbours::mention(self.store, job, name))
        };
        scope.own_databases = &own(old) & &own(new);
        serving.retain(|name, _| {
            let mut tasks = old.group(name).into_iter().flat_map(|it| &it.tasks);
            tasks.any(|it| {
                !it.is_built_in() && !scope.own_databases.contains(&(name.clone(), it.name.clone()))
            })
        });
        serving.retain(|name, _| !old.stop && !scope.stopped.contains(name));
        let has_database = volumes
            .iter()
            .any(|it| it.database().is_some() && scope.paths.contains(&it.store.item.host_path));
        let may_stop = |it: Entrance| {
            self.origin == Origin::JobFile || (self.is_scheduled && it == Entrance::Ingress)
        };
        if has_database
            && serving.iter().all(|(name, it)| may_stop(*it) && scope.renewed.contains(name))
        {
            scope.stopped.extend(std::mem::take(&mut serving).into_keys());
        }
        if !serving.is_empty() {
            self.found.journal.stay.get_or_insert(Stay::Clients);
        }
        scope.entrances = of(new).into_keys().collect();
    }

    fn facts(&self, before: &Version, after: &Version) -> Facts {
        let added = |new: &[String], old: &[String]| {
            new.iter().filter(|it| !old.contains(it)).cloned().collect()
        };
        let state = self.store.0.state();
        let mut facts = facts(&state, &after.job, self.origin);
        if let Some((old, new)) = before.definition.as_ref().zip(after.definition.as_ref())
            && self.origin != Origin::Undo
        {
            facts.requested_domains = added(&new.domains, &old.domains);
            facts.requested_ports = added(&new.public, &old.public);
        }
        facts
    }

    /// Selects the groups whose failure is the fault of the change. A person may have stopped the other
    /// services on purpose, or they were failing before.
    fn add_verdict(
        &mut self,
        old: &Job,
        new: &Job,
        scope: &mut Scope,
        replaced: &BTreeSet<String>,
    ) {
        let all = containers(self.store, old);
        let broken = all.iter().filter(|it| is_broken(it) && !replaced.contains(&it.group));
        for it in broken.filter(|it| !replaced.is_empty() && new.group(&it.group).is_some()) {
            scope.broken.insert(it.group.clone());
            self.found.plan.broken.insert(it.service.clone());
        }
        self.found.has_failed |= !replaced.is_empty() && has_never_worked(self.store, old);
        let is_whole =
            matches!(self.origin, Origin::Commit | Origin::Update) || scope.renewed.is_empty();
        let works = |name: &String| {
            !all.iter().any(|it| {
                it.group == *name
                    && (is_broken(it) || (it.hold.is_some() && it.state == State::Exited))
            })
        };
        let mut names: BTreeSet<_> = new.task_groups.iter().map(|it| it.name.clone()).collect();
        scope.working =
            names.iter().filter(|it| old.group(it).is_some() && works(it)).cloned().collect();
        names.retain(|it| {
            let is_restarted = scope.stopped.contains(it) && !scope.broken.contains(it);
            scope.renewed.contains(it) || is_restarted || (is_whole && works(it))
        });
        scope.judged = if names.len() == new.task_groups.len() { BTreeSet::new() } else { names };
    }

    /// Returns an example of the files outside the volumes of each replaced task, apart from those that
    /// the owner has confirmed before.
    async fn stray_files(
        &mut self,
        job: &Job,
        scope: &Scope,
        replaced: &BTreeSet<String>,
    ) -> NodeApiResult<BTreeMap<String, String>> {
        let mut found = BTreeMap::<String, Vec<String>>::new();
        for id in &scope.nodes {
            let containers: Vec<_> = {
                let (state, key) = (self.store.0.state(), job.key());
                let ends = |name: &String| {
                    replaced.contains(name)
                        || scope.stopped.contains(name)
                        || job.group(name).is_none()
                };
                let allocs = state
                    .allocs_by_job_non_terminal(&key)
                    .filter(|it| it.node_id == *id && ends(&it.task_group));
                allocs
                    .flat_map(|it| it.task_states.keys().map(|task| (it.id.clone(), task.clone())))
                    .collect()
            };
            if let Ok(node) = node(self.store, id)
                && !containers.is_empty()
            {
                // The files go to the trash even if the plan does not name them.
                let listed = tokio::time::timeout(
                    NODE_TIMEOUT,
                    remote::stray_files(&self.cx.backups, &node, &containers),
                )
                .await;
                found.extend(listed.into_iter().flatten().flatten());
            }
        }
        let (confirmed, mut examples) =
            (points::confirmed(self.store, &job.key())?, BTreeMap::new());
        for (task, paths) in found {
            // A full list may omit further files.
            let is_new = |path: &&String| {
                paths.len() >= MAX_STRAY_FILES || !confirmed.contains(&points::file_id(&task, path))
            };
            if let Some(example) = paths.iter().find(is_new).cloned() {
                let ids = paths.iter().map(|path| points::file_id(&task, path));
                self.found.stray_files.entry(job.key()).or_default().extend(ids);
                examples.insert(task, example);
            }
        }
        Ok(examples)
    }

    /// Returns the time for which the `renewed` tasks are observed after their deployment.
    fn observation(&self, job: &Job, renewed: &Tasks) -> Nanos {
        let own = image_pin::tasks(job)
            .filter(|(group, task)| renewed.contains(&(group.name.clone(), task.name.clone())));
        let times = own.map(|(group, task)| {
            if self.origin == Origin::Update && self.points.is_empty() {
                return job_meta::update_observe(job, group, task)
                    .value()
                    .unwrap_or_else(|| Policy::default().observe);
            }
            let observed = group.update.as_ref().map(|it| it.min_healthy_time).unwrap_or_default();
            let has_snapshot = self.points.is_empty() && self.found.journal.data.exists();
            let steady = if has_snapshot { MIGRATION_TIME } else { STEADY_TIME };
            Nanos((steady.0 - observed.0).max(0))
        });
        times.max().unwrap_or_default()
    }
}

/// Returns the point of the version that is being replaced, without its data.
fn point(record: &Record, before: &Version) -> Point {
    let (version, create_index) =
        match record.entries().last().filter(|_| before.definition.is_some()) {
            Some(entry) => (entry.version.number, 0),
            None => (before.job.version, before.job.create_index),
        };
    Point { version, create_index, images: before.images.clone(), ..Point::default() }
}

/// Returns the facts that need no request to a node.
pub(crate) fn facts(state: &stead_state::State, job: &Job, origin: Origin) -> Facts {
    let volumes = Some(state.host_volumes(&job.namespace).map(|it| it.name).collect());
    Facts { origin, volumes, ..Facts::default() }
}
