//! Combines the groups of a converted job with the stored ones that this `up` leaves alone.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
pub use stead_model::job_meta::RECREATED_META;
use stead_model::named_volume::named_mounts;
use stead_model::project::DEPENDS_ON_META;
use stead_model::startup::{SKIPPED_META, START_META};
use stead_model::{Job, Task};
use stead_sys::sort::CollectMap as _;
use stead_view::JobPlan;

use super::differences::Diff;
use super::{Choices, Error, Orphans, Request};
use crate::Project;

/// Group key with the external volumes that the group mounts, separated by spaces. It protects them
/// from a `down` that has no files.
pub const EXTERNAL_VOLUMES_META: &str = stead_model::project::EXTERNAL_VOLUMES_META;

stead_sys::text_enum! {
    /// The effect of an `up` on a service.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum Change {
        Create = "create",
        Update = "update",
        /// The service is unchanged, but lacks an instance.
        Start = "start",
        Remove = "remove",
        Unchanged = "unchanged",
    }
    /// Returns the word for a list of services.
    pub fn as_str;
}

pub(super) fn list<'a>(object: &'a Value, key: &str) -> &'a [Value] {
    object[key].as_array().map(Vec::as_slice).unwrap_or_default()
}

pub(super) fn list_mut<'a>(object: &'a mut Value, key: &str) -> &'a mut [Value] {
    object[key].as_array_mut().map(Vec::as_mut_slice).unwrap_or_default()
}

pub(super) fn tasks(job: &Job) -> impl Iterator<Item = &Task> {
    job.task_groups.iter().flat_map(|group| &group.tasks)
}

pub(super) fn tasks_mut(job: &mut Value) -> impl Iterator<Item = &mut Value> {
    list_mut(job, "TaskGroups").iter_mut().flat_map(|group| list_mut(group, "Tasks"))
}

/// Sets a `meta` key of a group or task. An empty value removes it.
pub(super) fn set_meta(object: &mut Value, key: &str, value: &str) {
    if !value.is_empty() {
        object["Meta"][key] = value.into();
    } else if let Some(meta) = object["Meta"].as_object_mut() {
        meta.remove(key);
    }
}

pub(super) fn name(object: &Value) -> &str {
    object["Name"].as_str().unwrap_or_default()
}

fn has_task(group: &Value, names: &BTreeSet<String>) -> bool {
    list(group, "Tasks").iter().any(|task| names.contains(name(task)))
}

/// Returns the named services with all their dependencies.
pub(super) fn with_dependencies(project: &Project, names: &[String]) -> BTreeSet<String> {
    let (mut found, mut open) = (BTreeSet::new(), Vec::from_iter(names));
    while let Some(name) = open.pop() {
        if found.insert(name.clone()) {
            let dependencies = project.service(name).into_iter().flat_map(|it| &it.depends_on);
            open.extend(dependencies.map(|dependency| &dependency.service));
        }
    }
    found
}

/// Gives `job` the stored version of every group that is not selected: those of other services if
/// the request names some, and those of disabled profiles. Returns the names of these groups,
/// including the ones that were never deployed and are now left out.
pub(super) fn merge(
    job: &mut Value,
    stored: &Value,
    project: &Project,
    request: &Request,
    choices: &Choices,
) -> Result<BTreeSet<String>, Error> {
    let selected = choices.selected(project, &request.services);
    let disabled: BTreeSet<String> = project.disabled_services.iter().cloned().collect();
    let recreated: BTreeSet<String> = request.recreate.iter().cloned().collect();
    let is_partial = !request.services.is_empty();
    let old_groups = list(stored, "TaskGroups");
    let (mut groups, mut untouched) = (Vec::new(), BTreeSet::new());
    for group in list(job, "TaskGroups") {
        let old = old_groups.iter().find(|old| name(old) == name(group));
        if is_partial && !has_task(group, &selected) {
            untouched.insert(name(group).to_owned());
            groups.extend(old.map(resubmitted));
            continue;
        }
        if let Some(old) = old.filter(|old| choices.no_recreate && old["Count"] != 0) {
            untouched.insert(name(group).to_owned());
            groups.push(with_waits(rescaled(old, group), Some(old), project, &selected));
            continue;
        }
        let mut group = with_waits(group.clone(), old, project, &selected);
        let external = external_volumes(&group, project);
        if !external.is_empty() {
            group["Meta"][EXTERNAL_VOLUMES_META] = external.into();
        }
        if has_task(&group, &recreated) {
            group["Meta"][RECREATED_META] = request.now.to_string().into();
        } else if let Some(time) = old.and_then(|old| old["Meta"].get(RECREATED_META)) {
            group["Meta"][RECREATED_META] = time.clone();
        }
        groups.push(group);
    }
    for old in old_groups {
        let is_missing = groups.iter().all(|group| name(group) != name(old));
        // A service changes its group with its `network_mode`.
        let has_moved = || {
            let own = list(old, "Tasks").iter().map(|task| name(task).to_owned()).collect();
            groups.iter().any(|group| has_task(group, &own))
        };
        let is_kept = match choices.orphans {
            Orphans::Auto => is_partial,
            Orphans::Keep => true,
            Orphans::Remove => is_partial && project.service(name(old)).is_some(),
        };
        if is_missing && (is_kept || has_task(old, &disabled)) && !has_moved() {
            untouched.insert(name(old).to_owned());
            groups.push(resubmitted(old));
        }
    }
    check_regrouped(old_groups, list(job, "TaskGroups"), &groups)?;
    job["TaskGroups"] = groups.into();
    drop_absent_dependencies(job);
    Ok(untouched)
}

/// Fails if a service changes its group, and only one of the two groups is updated. The service
/// would then run twice, or be removed.
fn check_regrouped(old: &[Value], new: &[Value], merged: &[Value]) -> Result<(), Error> {
    let [old, new, merged] = [old, new, merged].map(|groups| {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for task in groups.iter().flat_map(|group| list(group, "Tasks")) {
            *counts.entry(name(task)).or_default() += 1;
        }
        counts
    });
    let is_broken = |service: &&str| old.contains_key(service) && merged.get(service) != Some(&1);
    let Some(service) = new.into_keys().find(is_broken) else { return Ok(()) };
    Err(Error::refused(
        format!(
            "the `network_mode` of `{service}` has changed, which also replaces other services"
        ),
        "run `stead compose up` without a service name or `-no-recreate`",
    ))
}

/// Lets the group's tasks skip the dependencies that are not `selected`. They keep their requests
/// from the `old` group, because dropping those would create a version of the job.
fn with_waits(
    mut group: Value,
    old: Option<&Value>,
    project: &Project,
    selected: &BTreeSet<String>,
) -> Value {
    for task in list_mut(&mut group, "Tasks") {
        let service = project.service(name(task)).filter(|it| selected.contains(&it.name));
        let wanted =
            service.into_iter().flat_map(|it| &it.depends_on).map(|it| it.service.as_str());
        let skipped: Vec<&str> = wanted.filter(|name| !selected.contains(*name)).collect();
        set_meta(task, SKIPPED_META, &skipped.join(","));
        let before =
            old.and_then(|old| list(old, "Tasks").iter().find(|it| name(it) == name(task)));
        let requests = before.and_then(|it| it["Meta"][START_META].as_str());
        set_meta(task, START_META, requests.unwrap_or_default());
    }
    group
}

/// Returns the `old` group with the count of the `new` one, and anonymous volumes for each replica.
fn rescaled(old: &Value, new: &Value) -> Value {
    let mut group = resubmitted(old);
    group["Count"] = new["Count"].clone();
    for mount in list(new, "Tasks").iter().flat_map(|task| list(&task["Config"], "mount")) {
        let stem = mount["source"].as_str().and_then(|it| it.strip_suffix("${NOMAD_ALLOC_INDEX}"));
        let Some(first) = stem.map(|stem| format!("{stem}0")) else { continue };
        let is_first = |it: &Value| {
            it["source"] == first
                || it.as_str().and_then(|text| text.split(':').next()) == Some(first.as_str())
        };
        for config in list_mut(&mut group, "Tasks").iter_mut().map(|task| &mut task["Config"]) {
            if list(config, "volumes").iter().chain(list(config, "mount")).any(is_first) {
                let others = |key| {
                    list(config, key).iter().filter(|it| !is_first(it)).cloned().collect::<Vec<_>>()
                };
                let (volumes, mut mounts) = (others("volumes"), others("mount"));
                mounts.push(mount.clone());
                config["volumes"] = volumes.into();
                config["mount"] = mounts.into();
            }
        }
    }
    group
}

/// Removes the dependencies on services that the job does not have.
pub(super) fn drop_absent_dependencies(job: &mut Value) {
    let known: BTreeSet<String> = tasks_mut(job).map(|task| name(task).to_owned()).collect();
    for task in tasks_mut(job) {
        let entries = task["Meta"][DEPENDS_ON_META].as_str().unwrap_or_default().split(',');
        let is_known =
            |entry: &&str| entry.trim().split(':').next().is_some_and(|it| known.contains(it));
        let kept = entries.filter(is_known).collect::<Vec<_>>().join(",");
        set_meta(task, DEPENDS_ON_META, &kept);
    }
}

fn external_volumes(group: &Value, project: &Project) -> String {
    let configs = list(group, "Tasks").iter().filter_map(|task| task["Config"].as_object());
    let mounted: BTreeSet<&str> = configs.flat_map(named_mounts).map(|mount| mount.name).collect();
    let external = project.volumes.values().filter(|volume| volume.external);
    let names = external.map(|volume| volume.name.as_str()).filter(|name| mounted.contains(name));
    names.collect::<Vec<_>>().join(" ")
}

/// Removes a deprecated field, which the API adds to responses and warns about in submissions.
pub(super) fn resubmitted(group: &Value) -> Value {
    let mut group = group.clone();
    if let Some(fields) = group.as_object_mut() {
        fields.remove("PreventRescheduleOnLost");
    }
    group
}

/// Returns the effect of `plan` on each task of the new and of the stored job.
pub(super) fn changes(
    job: &Value,
    stored: Option<&Job>,
    plan: &JobPlan,
    diff: &Diff,
) -> BTreeMap<String, Change> {
    let mut changes: BTreeMap<_, _> = stored
        .into_iter()
        .flat_map(tasks)
        .map(|it| (it.name.clone(), Change::Remove))
        .collect_map();
    for group in list(job, "TaskGroups") {
        let is_edited = diff.group(name(group)).is_some_and(Diff::is_edit);
        let updates = plan.annotations.desired_tg_updates.get(name(group));
        let change = if is_edited || updates.is_some_and(|it| it.destructive_update > 0) {
            Change::Update
        } else if updates.is_some_and(|it| it.place > 0) {
            Change::Start
        } else {
            Change::Unchanged
        };
        for task in list(group, "Tasks") {
            let entry = changes.entry(name(task).to_owned());
            entry.and_modify(|old| *old = change).or_insert(Change::Create);
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::project::{Dependency, Service};

    fn job(names: &str, count: u8) -> Value {
        let group = |name| json!({ "Name": name, "Count": count, "Tasks": [{ "Name": name }] });
        json!({ "TaskGroups": names.split(' ').map(group).collect::<Vec<_>>() })
    }

    #[test]
    fn a_service_that_changes_its_group_is_neither_doubled_nor_removed() {
        let tasks = json!([{ "Name": "vpn" }, { "Name": "app" }]);
        let (joined, apart) =
            (json!({ "TaskGroups": [{ "Name": "vpn", "Tasks": tasks }] }), job("vpn app", 1));
        let is_accepted = |old: &Value, new: &Value, services: &[&str], no_recreate| {
            let services = services.iter().map(ToString::to_string).collect();
            let request = Request { services, ..Request::default() };
            let choices = Choices { no_recreate, ..Choices::default() };
            merge(&mut new.clone(), old, &Project::default(), &request, &choices).is_ok()
        };
        for (old, new) in [(&joined, &apart), (&apart, &joined)] {
            assert!(is_accepted(old, new, &[], false) && !is_accepted(old, new, &[], true));
        }
        for service in ["app", "vpn"] {
            assert!(!is_accepted(&joined, &apart, &[service], false));
            assert!(is_accepted(&apart, &joined, &[service], false));
        }
    }

    #[test]
    fn unselected_and_disabled_services_stay_as_they_are() {
        let depends_on = vec![Dependency { service: "db".into(), ..Dependency::default() }];
        let project = Project {
            services: vec![Service { name: "web".into(), depends_on, ..Service::default() }],
            disabled_services: vec!["debug".into()],
            ..Project::default()
        };
        let merged = |services: &[&str]| {
            let services = services.iter().map(ToString::to_string).collect();
            let (mut new, request) =
                (job("web db cache new", 2), Request { services, ..Request::default() });
            merge(
                &mut new,
                &job("web cache debug gone", 1),
                &project,
                &request,
                &Choices::default(),
            )
            .unwrap();
            let groups = list(&new, "TaskGroups").iter();
            groups.map(|group| format!("{}{}", name(group), group["Count"])).collect::<Vec<_>>()
        };
        assert_eq!(merged(&[]), ["web2", "db2", "cache2", "new2", "debug1"]);
        assert_eq!(merged(&["web"]), ["web2", "db2", "cache1", "debug1", "gone1"]);
    }
}
