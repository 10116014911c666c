//! Gathers the facts about a proposal, and returns its plan with a journal that leaves no choices.

use std::collections::{BTreeMap, BTreeSet};

use stead_backup::feature::node::change as remote;
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::container::{self, CREATE_META, Container, Health, State};
use stead_model::fault::STEADY_TIME;
use stead_model::update_policy::Policy;
use stead_model::{Job, Nanos, image_pin, job_meta, project};
use stead_operation::feature::jobs::Groups;
use stead_plan::api::{Plan, Progress};
use stead_plan::compare::{self, Facts};
use stead_plan::point::{Image, Point};
use stead_plan::risk::{Kind, Origin, Risk};
use stead_plan::version::Version;
use stead_project::{Record, draft};
use stead_server::gate::Gate;
use stead_sys::clock;
use stead_sys::error::split_hint;

use crate::code::{self, NODE_TIMEOUT, Tasks};
use crate::journal::{COPY_PREFIX, Data, Journal, Scope};
use crate::{Changes, Part, Proposal, copies, data, node};

/// Replaces [`STEADY_TIME`] for code with data, which may first migrate that.
const MIGRATION_TIME: Nanos = Nanos::from_secs(12);
const NO_SNAPSHOT: &str = "set `stead_auto_update_snapshot = \"false\"`";

struct Review<'a> {
    cx: &'a Changes,
    store: &'a Store,
    origin: Origin,
    points: &'a [Point],
    plan: Plan,
    journal: Journal,
    /// Whether new code has asked for no snapshot.
    has_opted_out: bool,
}

/// Also sets the images of the proposal's new versions.
pub(crate) async fn review(
    cx: &Changes,
    store: &Store,
    proposal: &mut Proposal,
) -> NodeApiResult<(Plan, Journal)> {
    let (id, origin) = (proposal.id.clone(), proposal.origin);
    let journal = Journal {
        data: Data {
            copy: format!("{COPY_PREFIX}{id}"),
            shared_copy: format!("{COPY_PREFIX}shared-{id}"),
            ..Data::default()
        },
        progress: Progress { id, origin, started: clock::unix_nanos(), ..Progress::default() },
        no_trash: proposal.no_trash,
        ..Journal::default()
    };
    let mut review = Review {
        cx,
        store,
        origin,
        points: &proposal.points,
        plan: Plan::default(),
        journal,
        has_opted_out: false,
    };
    for part in &mut proposal.parts {
        Box::pin(review.add(part)).await?;
    }
    let Review { mut plan, mut journal, has_opted_out, .. } = review;
    let Data { locked, shared_names, is_undo, omitted, .. } = &journal.data;
    // Otherwise a rollback would start the old code on the data of the new one.
    let has_way_back = !has_opted_out && omitted.is_empty() && shared_names.is_empty();
    plan.data.extend(locked.iter().map(|it| it.name.clone()));
    plan.data.extend(shared_names.iter().filter(|_| !is_undo).cloned());
    let parts = || proposal.parts.iter();
    let starts =
        parts().all(|it| !it.after.job.stop && !it.after.job.meta.contains_key(CREATE_META));
    let may_judge = starts && has_way_back && !proposal.keeps_failure && !plan.new_code.is_empty();
    let has_worked = parts()
        .all(|it| it.before.as_ref().is_some_and(|it| works(store, &it.job, &plan.new_code)));
    let replaces = parts().any(|part| {
        let mut old = part.before.iter().flat_map(|it| image_pin::tasks(&it.job));
        old.any(|(group, task)| {
            plan.new_code.contains(&task.name) || part.after.job.group(&group.name).is_none()
        })
    });
    journal.rolls_back = match origin {
        _ if !proposal.points.is_empty() => false,
        // A new job file is stopped after its failure.
        Origin::Commit | Origin::Update => parts().any(|it| {
            it.before.as_ref().is_some_and(|it| !it.job.stop) || it.after.definition.is_none()
        }),
        // As under Docker, a failed container stays for inspection, unless it has replaced one with data.
        Origin::Up => may_judge && has_worked && replaces && journal.data.exists(),
        Origin::Edit => may_judge && has_worked,
        Origin::Undo | Origin::Restore | Origin::JobFile | Origin::StateSnapshot => false,
    };
    journal.progress.is_judged =
        journal.rolls_back || (starts && (proposal.is_unattended() || origin == Origin::Undo));
    Ok((plan, journal))
}

/// Whether a job works well enough for a later failure to be the fault of the change.
fn works(store: &Store, job: &Job, new_code: &BTreeSet<String>) -> bool {
    let (state, key) = (store.0.state(), job.key());
    let all = container::list(job, state.allocs_by_job(&key).map(|alloc| &**alloc));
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
        && !all.iter().any(is_broken)
}

fn is_broken(it: &Container) -> bool {
    !it.is_leaving
        && it.hold.is_none()
        && (it.failed || it.state == State::Restarting || it.health == Some(Health::Unhealthy))
}

impl Review<'_> {
    async fn add(&mut self, part: &mut Part) -> NodeApiResult<()> {
        let (cx, store, key) = (self.cx, self.store, part.after.job.key());
        let (record, replaced) = (Record::read(store, &key)?, code::replaced(store, part)?);
        let mut nodes = data::nodes(store, &part.after.job);
        if nodes.is_empty() {
            nodes.extend(
                self.points.iter().flat_map(|it| it.volumes.keys()).map(|it| it.clone().into()),
            );
        }
        code::resolve(cx, store, part, &replaced, nodes.first()).await;
        let renewed = code::renewed(part, &replaced, self.origin == Origin::Commit);
        let job = &part.after.job;
        let mut scope = Scope {
            namespace: job.namespace.clone(),
            job: job.id.clone(),
            renewed: renewed.iter().map(|it| it.0.clone()).collect(),
            nodes,
            ..Scope::default()
        };
        if let Some(before) = &part.before {
            scope.point = point(&record, before);
            let mut facts = self.facts(before, &part.after);
            if self.points.is_empty() {
                facts.older = code::older(&record, part, &renewed)?;
                if self.origin == Origin::Undo && before.definition.is_none() {
                    facts.older.extend(renewed.iter().map(|it| it.1.clone()));
                }
                let values = data::values(draft::installed(&record)?, &part.after);
                let reached = data::reach(job, &renewed, &values);
                self.has_opted_out |= !renewed.is_subset(&reached);
                facts.unfit = self.select(job, &mut scope, &reached).await?;
            } else {
                store.require(Gate::DATA_OPERATIONS)?;
                copies::locate(cx, store, self.points, job, &mut self.journal.data, &mut scope)
                    .await?;
                Groups::all(&key).check_stop(&store.0.state(), "stop the job first")?;
                facts.shared.extend(self.journal.data.shared_names.clone());
                // A change without a snapshot, such as a `job run`, can lie between a version and its data.
                let wrote = |image: &&Image| {
                    self.points
                        .iter()
                        .take(1)
                        .filter_map(|it| image.find_in(&it.images))
                        .all(|it| it.is_same(image))
                };
                facts.older.extend(
                    part.after.images.iter().filter(|it| !wrote(it)).map(|it| it.task.clone()),
                );
            }
            data::select_stopped(&mut scope, job, &renewed, self.journal.data.is_undo);
            facts.stray_files = self.stray_files(job, &scope, &replaced).await;
            facts.image_paths = Box::pin(code::image_paths(cx, store, before, job)).await;
            let mut risks = compare::risks(&before.job, job, &facts);
            risks.retain(|it| {
                self.points.is_empty()
                    || !facts.shared.is_empty()
                    || it.kind != Kind::OlderCode
                    || facts.older.contains(&it.subject)
            });
            self.plan.risks.extend(risks);
            scope.judged = self.judged(&before.job, job, &scope);
        }
        scope.stopped.extend(part.restarted.clone());
        scope.halted.extend(part.restarted.clone());
        let stopped = image_pin::tasks(job).filter(|it| scope.stopped.contains(&it.0.name));
        self.plan.restarts.extend(stopped.map(|it| it.1.name.clone()));
        self.journal.observe = self.journal.observe.max(self.observation(job, &renewed));
        self.journal.scopes.push(scope);
        self.plan.new_code.extend(renewed.into_iter().map(|it| it.1));
        Ok(())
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

    /// Adds the data of the `tasks` to the snapshot, and returns the names of that which does not fit.
    async fn select(
        &mut self,
        job: &Job,
        scope: &mut Scope,
        tasks: &Tasks,
    ) -> NodeApiResult<Vec<String>> {
        let (cx, store, is_declared) = (self.cx, self.store, data::is_declared(job, tasks));
        if tasks.is_empty() || (job.is_parent() && !is_declared) {
            return Ok(Vec::new());
        }
        let surveyed = async {
            store.require(Gate::DATA_OPERATIONS)?;
            let (volumes, mut unfit) =
                (data::written(cx, store, job, &scope.nodes, tasks).await?, Vec::new());
            for id in &scope.nodes {
                let paths: Vec<_> = volumes
                    .iter()
                    .filter(|it| it.node == *id)
                    .map(|it| it.item.host_path.clone())
                    .collect();
                if !paths.is_empty() {
                    let groups = Groups {
                        job: job.key(),
                        names: tasks.iter().map(|it| it.0.clone()).collect(),
                    };
                    groups.check_stop(&store.0.state(), NO_SNAPSHOT)?;
                    unfit.extend(
                        remote::unfit(
                            &cx.backups,
                            &node(store, id)?,
                            std::slice::from_ref(job),
                            &paths,
                        )
                        .await?,
                    );
                }
            }
            NodeApiResult::Ok((volumes, unfit))
        };
        let (volumes, unfit) = match surveyed.await {
            Ok(found) => found,
            Err(_) if !is_declared && self.origin != Origin::Update => return Ok(Vec::new()),
            Err(error) => return self.omit(&job.id, error).map(|()| Vec::new()),
        };
        let mut names = Vec::new();
        for volume in volumes {
            if let Err(error) = volume.check() {
                self.omit(&volume.item.name, error)?;
            } else if unfit.contains(&volume.item.host_path) {
                names.push(volume.item.name);
            } else {
                self.journal.data.add(scope, volume);
            }
        }
        self.journal.data.omitted.extend(names.clone());
        Ok(names)
    }

    /// Returns the groups whose failure is the fault of the change, or none for all. A person may have
    /// stopped the other services on purpose.
    fn judged(&self, old: &Job, new: &Job, scope: &Scope) -> BTreeSet<String> {
        let (state, key) = (self.store.0.state(), old.key());
        let all = container::list(old, state.allocs_by_job(&key).map(|alloc| &**alloc));
        let is_whole =
            matches!(self.origin, Origin::Commit | Origin::Update) || scope.renewed.is_empty();
        let works = |name: &String| {
            !all.iter().any(|it| {
                it.group == *name
                    && (is_broken(it) || (it.hold.is_some() && it.state == State::Exited))
            })
        };
        let mut names: BTreeSet<_> = new.task_groups.iter().map(|it| it.name.clone()).collect();
        names.retain(|it| {
            scope.renewed.contains(it) || scope.stopped.contains(it) || (is_whole && works(it))
        });
        if names.len() == new.task_groups.len() { BTreeSet::new() } else { names }
    }

    /// Leaves data out of the snapshot. An image update fails instead, because it is retried.
    fn omit(&mut self, name: &str, error: stead_http::node_api::NodeApiError) -> NodeApiResult<()> {
        if self.origin == Origin::Update {
            return Err(error);
        }
        let (cause, hint) = split_hint(&error.text);
        let message = format!("{name} gets no snapshot, so the change cannot be undone: {cause}");
        self.plan.risks.push(Risk::new(
            Kind::NoWayBack,
            name,
            message,
            hint.unwrap_or("try again later"),
        ));
        self.journal.data.omitted.push(name.to_owned());
        Ok(())
    }

    async fn stray_files(
        &self,
        job: &Job,
        scope: &Scope,
        replaced: &BTreeSet<String>,
    ) -> BTreeMap<String, String> {
        let mut found = BTreeMap::new();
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
        found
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
            let has_snapshot = self.points.is_empty() && self.journal.data.exists();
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
