//! Finds the groups that restart each other through their templates.
//!
//! A restart removes a task's services from the catalog, which restarts the tasks that list them.
//! On a cycle this never ends. Only nodes of version 0.3.0 request this search from the servers.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use stead_model::task::Template;
use stead_model::{Allocation, Node, Registration, Task};

use super::change_mode::ChangeAction;
use crate::alloc::registration::{RegistrationContext, resolve_services};

/// Returns whether a change of the template's output restarts its task.
fn restarts(template: &Template) -> bool {
    !template.once && ChangeAction::of([template]) == ChangeAction::Restart
}

/// Returns whether a restart that the catalog causes can interrupt the services of `task`. The health
/// of a sidecar may depend on the task that it accompanies.
fn is_interruptible(task: &Task) -> bool {
    let may_list = |it: &Template| {
        let delimiters = (it.left_delim.as_str(), it.right_delim.as_str());
        !it.source_path.is_empty()
            || !stead_template::listed_services(&it.embedded_tmpl, delimiters).is_empty()
    };
    task.lifecycle.is_some() || task.templates.iter().any(|it| restarts(it) && may_list(it))
}

/// Returns the services of an allocation that such a restart can interrupt, registered or not.
fn declared(context: RegistrationContext<'_>) -> Vec<Registration> {
    let shared = context.alloc.group().filter(|group| group.tasks.len() > 1);
    let tasks = shared.into_iter().flat_map(|group| &group.tasks);
    let independent: Vec<&Task> =
        tasks.filter(|task| !task.services.is_empty() && !is_interruptible(task)).collect();
    let all = resolve_services(context).0.into_iter().map(|service| service.registration);
    all.filter(|it| independent.iter().all(|task| task.name != it.task)).collect()
}

/// The allocations of one task group.
#[derive(Debug, Default)]
struct Group {
    services: Vec<Registration>,
    /// Names of the services whose changes restart a task. `*` stands for any name.
    listed: BTreeSet<String>,
    /// The job versions that `listed` covers.
    versions: BTreeSet<u64>,
}

impl Group {
    fn lists(&self, other: &Self) -> bool {
        !self.listed.is_empty()
            && (self.listed.contains("*")
                || other.services.iter().any(|it| self.listed.contains(&it.name.to_lowercase())))
    }
}

fn group_key(alloc: &Allocation) -> [&str; 3] {
    [&alloc.namespace, &alloc.job_id, &alloc.task_group]
}

/// Returns the services that a restart in `reader` can interrupt: those of its group, and of each
/// group that lists one of these, transitively. `live` has the allocations that are meant to run.
pub fn dependent_services<'a>(
    reader: &'a Allocation,
    live: impl Iterator<Item = (&'a Allocation, &'a Node)>,
) -> Vec<Registration> {
    let mut groups: BTreeMap<[&str; 3], Group> = BTreeMap::new();
    for (alloc, node) in live {
        let Some((job, spec)) = alloc.job.as_deref().zip(alloc.group()) else { continue };
        let templates = || spec.tasks.iter().flat_map(|it| &it.templates).filter(|it| restarts(it));
        if templates().next().is_none() || spec.all_services().next().is_none() {
            continue;
        }
        let group = groups.entry(group_key(alloc)).or_default();
        if group.versions.insert(job.version) {
            for template in templates() {
                let delimiters = (template.left_delim.as_str(), template.right_delim.as_str());
                group
                    .listed
                    .extend(stead_template::listed_services(&template.embedded_tmpl, delimiters));
                // Only its node knows the text of a file, which is assumed to list its own job.
                if !template.source_path.is_empty() {
                    let own = job.task_groups.iter().flat_map(stead_model::TaskGroup::all_services);
                    group.listed.extend(own.map(|service| service.name.to_lowercase()));
                }
            }
        }
        if !group.listed.is_empty() {
            let (region, inside) = (job.region.as_str(), alloc.network_status.as_ref());
            group.services.extend(declared(RegistrationContext { alloc, node, region, inside }));
        }
    }
    let mut pending: Vec<Group> = groups.remove(&group_key(reader)).into_iter().collect();
    let (mut rest, mut found): (Vec<Group>, _) = (groups.into_values().collect(), Vec::new());
    while let Some(group) = pending.pop() {
        pending.extend(rest.extract_if(.., |other| other.lists(&group)));
        found.extend(group.services);
    }
    found
}
