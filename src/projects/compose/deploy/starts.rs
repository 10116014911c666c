//! Adds to a planned job the [requests](startup) to start the containers that do not run, and to
//! restart those with `restart: true` in `depends_on`.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use stead_api::diff::DiffType;
use stead_api_client::v1::AllocTasks;
use stead_model::allocation::TaskPhase;
use stead_model::container::{self, CREATE_META};
use stead_model::handover::OVERLAP_META;
use stead_model::project::COMPLETION_META;
use stead_model::startup::{self, START_META};
use stead_model::{ClientStatus, DesiredStatus};
use stead_sys::sort::{CollectMap as _, Order as _};
use stead_view::JobPlan;

use super::differences::Diff;
use super::groups::{RECREATED_META, list, list_mut, name, set_meta};
use super::{Change, Choices};
use crate::Project;

/// The effect of an `up` on the containers of one service.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct Target {
    /// Name of its task group.
    pub group: String,
    /// Number of its containers afterwards.
    pub replicas: u64,
    /// Whether this `up` brings it up.
    pub is_selected: bool,
    /// Whether its containers are replaced.
    pub is_replaced: bool,
    /// Whether a new container may start before the old one stops.
    pub may_overlap: bool,
    /// Whether the caller must start it. See [`Choices::caller_reruns`].
    pub is_left_to_caller: bool,
    /// The runs that the job's requests name.
    requested: BTreeSet<String>,
}

impl Target {
    /// Whether an existing container is started or restarted.
    pub fn has_requests(&self) -> bool {
        !self.requested.is_empty()
    }

    /// Whether the container of `service` in this entry of the allocation list is yet to be started.
    pub fn awaits_start(&self, alloc: &Value, service: &str) -> bool {
        let is_requested = |alloc: AllocTasks| {
            let state = alloc.task_states.get(service);
            state.is_some_and(|it| self.requested.contains(&startup::run_id(&alloc.id, it)))
        };
        self.has_requests() && stead_api::decode::from_value(alloc.clone()).is_ok_and(is_requested)
    }
}

/// The inputs of [`Self::add_to`].
pub(super) struct Starts<'a> {
    pub(super) project: &'a Project,
    pub(super) choices: &'a Choices,
    pub(super) selected: &'a BTreeSet<String>,
    pub(super) stored: &'a Value,
    /// The list of the stored job's allocations.
    pub(super) allocs: &'a [AllocTasks],
    pub(super) dry_run: &'a JobPlan,
    pub(super) diff: &'a Diff,
    pub(super) now: i64,
}

impl Starts<'_> {
    /// Edits `job` and `changes`. Returns the effect on each service of the job.
    pub(super) fn add_to(
        &self,
        job: &mut Value,
        changes: &mut BTreeMap<String, Change>,
    ) -> BTreeMap<String, Target> {
        let mut edited = job.clone();
        let mut targets = self.add_requests(&mut edited, changes);
        let is_rerun = |group: &Value, task: &Value| {
            task["Meta"][COMPLETION_META] == "required"
                && self
                    .last_allocs(name(group))
                    .iter()
                    .all(|it| it.client_status == ClientStatus::Running)
        };
        let has_only_reruns = list(job, "TaskGroups").iter().all(|group| {
            let mut requested = list(group, "Tasks")
                .iter()
                .filter(|it| targets.get(name(it)).is_some_and(Target::has_requests));
            requested.all(|task| is_rerun(group, task))
        });
        let is_unchanged =
            self.diff.kind == DiffType::None && changes.values().all(|it| *it == Change::Unchanged);
        // A container that still waits for a one-shot must not start before the new run.
        let is_settled =
            self.allocs.iter().all(|alloc| alloc.client_status != ClientStatus::Pending);
        if self.choices.caller_reruns
            && !self.choices.no_start
            && is_unchanged
            && is_settled
            && has_only_reruns
        {
            for target in targets.values_mut() {
                target.is_left_to_caller = target.has_requests();
            }
        } else {
            *job = edited;
        }
        targets
    }

    fn add_requests(
        &self,
        job: &mut Value,
        changes: &mut BTreeMap<String, Change>,
    ) -> BTreeMap<String, Target> {
        let mut targets = self.targets(job);
        let is_replaced =
            |name: &str| targets.get(name).is_some_and(|it| it.is_selected && it.is_replaced);
        let followers = self.project.services.iter().filter(|service| {
            !is_replaced(&service.name)
                && service.depends_on.iter().any(|it| it.restart && is_replaced(&it.service))
        });
        let followers: BTreeSet<&str> = followers.map(|service| service.name.as_str()).collect();
        for group in list_mut(job, "TaskGroups") {
            let (allocs, has_ports) = (self.last_allocs(name(group)), has_ports(group));
            let mut is_recreated = false;
            for task in list_mut(group, "Tasks") {
                let service = name(task).to_owned();
                let Some(target) = targets.get_mut(&service).filter(|it| it.is_selected) else {
                    continue;
                };
                if self.choices.no_start {
                    set_meta(task, START_META, "");
                    continue;
                }
                let follows = followers.contains(service.as_str());
                let change = request(target, &service, &allocs, follows);
                // A restart would interrupt its ports, and a replacement does not.
                let is_handed_over = change == Change::Update && has_ports && target.may_overlap;
                target.is_replaced |= is_handed_over;
                is_recreated |= is_handed_over;
                if target.has_requests() {
                    let runs: Vec<&str> = target.requested.iter().map(String::as_str).collect();
                    set_meta(task, START_META, &runs.join(","));
                }
                if changes.get(&service) == Some(&Change::Unchanged) {
                    changes.insert(service, change);
                }
            }
            if is_recreated {
                set_meta(group, RECREATED_META, &self.now.to_string());
            }
        }
        let mut updates = self.dry_run.annotations.desired_tg_updates.values();
        if self.choices.no_start && updates.any(|it| it.place + it.destructive_update > 0) {
            let version = self.stored["Version"].as_u64().map_or(0, |stored| stored + 1);
            job["Meta"][CREATE_META] = json!(version.to_string());
        }
        targets
    }

    fn targets(&self, job: &Value) -> BTreeMap<String, Target> {
        let mut targets = BTreeMap::new();
        for group in list(job, "TaskGroups") {
            let updates = self.dry_run.annotations.desired_tg_updates.get(name(group));
            for service in list(group, "Tasks").iter().map(name) {
                let target = Target {
                    group: name(group).to_owned(),
                    replicas: group["Count"].as_u64().unwrap_or(1),
                    is_selected: self.selected.contains(service),
                    is_replaced: updates.is_some_and(|it| it.destructive_update > 0),
                    may_overlap: group["Meta"][OVERLAP_META] == "true",
                    is_left_to_caller: false,
                    requested: BTreeSet::new(),
                };
                targets.insert(service.to_owned(), target);
            }
        }
        targets
    }

    /// Returns the allocation of each replica that runs, or else its last one.
    fn last_allocs(&self, group: &str) -> Vec<&AllocTasks> {
        let mut own: Vec<_> = self.allocs.iter().filter(|it| it.task_group == group).collect();
        own.order_by_key(|it| (it.desired_status == DesiredStatus::Run, it.create_index));
        let last: BTreeMap<_, _> = own.into_iter().map(|it| (&it.name, it)).collect_map();
        last.into_values().collect()
    }
}

/// Adds the runs to end to `target`, and returns the change that this is.
fn request(target: &mut Target, service: &str, allocs: &[&AllocTasks], restarts: bool) -> Change {
    let mut change = Change::Unchanged;
    for alloc in allocs {
        let Some(state) = alloc.task_states.get(service) else { continue };
        let (is_wanted, is_held) =
            (alloc.desired_status == DesiredStatus::Run, container::is_held_down(state));
        if is_wanted && restarts && state.state == TaskPhase::Running {
            change = Change::Update;
        } else if is_wanted && (is_held || state.failed) {
            change = Change::Start;
        } else if !(is_held || (is_wanted && state.state == TaskPhase::Dead)) {
            continue;
        }
        // This includes a stopped allocation, whose successor would inherit its hold.
        target.requested.insert(startup::run_id(&alloc.id, state));
    }
    change
}

fn has_ports(group: &Value) -> bool {
    let publishes = |network: &Value| {
        ["ReservedPorts", "DynamicPorts"].iter().any(|key| !list(network, key).is_empty())
    };
    list(group, "Networks").iter().any(publishes)
}
