//! Selects the data that new code can change, and the groups that stop while it is replaced.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use stead_backup::feature::node::change as remote;
use stead_backup::local::uses;
use stead_backup::manifest::{Item, JobRef, Status};
use stead_compose::convert::Options;
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::update_policy::snapshot_tasks;
use stead_model::{Job, NodeId, NodeStatus, job_meta, project};
use stead_operation::LeasedVolume;
use stead_plan::version::Version;
use stead_sys::error::Error;
use stead_sys::escape::ShellWord;
use stead_view::TrashEntry;

use crate::code::Tasks;
use crate::journal::{Data, Scope};
use crate::{Changes, node};

/// Data that some groups can write.
#[derive(Debug)]
pub(crate) struct Volume {
    pub(crate) node: NodeId,
    pub(crate) item: Item,
    /// The groups of the job that use it.
    users: BTreeSet<String>,
    /// Another job that uses it, or a part of it.
    pub(crate) other: Option<JobRef>,
}

impl Data {
    pub(crate) fn exists(&self) -> bool {
        !self.own.is_empty() || !self.shared.is_empty()
    }

    /// Adds a volume to the change of the job in `scope`.
    pub(crate) fn add(&mut self, scope: &mut Scope, Volume { node, item, users, other }: Volume) {
        if other.is_some() {
            self.shared.entry(node).or_default().push(item.host_path);
            self.shared_names.insert(item.name);
            return;
        }
        self.own.entry(node).or_default().push(item.host_path.clone());
        self.locked.insert(LeasedVolume { namespace: item.namespace, name: item.name });
        scope.paths.insert(item.host_path);
        scope.halted.extend(users);
    }
}

/// Whether the definition of one of the `tasks` has a writable mount.
pub(crate) fn is_declared(job: &Job, tasks: &Tasks) -> bool {
    let mut groups = tasks.iter().filter_map(|(group, _)| job.group(group));
    groups.any(|group| uses::declared(job, group, 0).iter().any(|it| it.writes))
}

/// Returns the nodes that have the data of a job.
pub(crate) fn nodes(store: &Store, job: &Job) -> BTreeSet<NodeId> {
    let (state, key) = (store.0.state(), job.key());
    let allocs = state
        .allocs_by_job(&key)
        .filter(|it| !it.is_server_terminal() && it.next_allocation.is_empty());
    let claims = store.0.volume_claims(&key).into_iter().map(|claim| claim.node_id);
    // The next run of a periodic or parameterized job can be on any node.
    let ready = state.nodes().filter(|node| job.is_parent() && node.status == NodeStatus::Ready);
    let tied = project::is_project(job).then(|| Options::of_job(job).node).flatten();
    let candidates: [BTreeSet<NodeId>; 3] = [
        allocs.map(|alloc| alloc.node_id.clone()).collect(),
        claims
            .chain(ready.map(|node| node.id.clone()))
            .filter(|id| state.node(id).is_some())
            .collect(),
        tied.into_iter().map(NodeId::from).collect(),
    ];
    candidates.into_iter().find(|nodes| !nodes.is_empty()).unwrap_or_default()
}

/// Returns the `renewed` tasks that take a snapshot, with the services that they depend on or name
/// as a host, directly or not. `values` has the text of each group's variables.
pub(crate) fn reach(job: &Job, renewed: &Tasks, values: &BTreeMap<String, String>) -> Tasks {
    let (owners, mut found) = (project::groups_by_task(job), Tasks::new());
    let mut pending = Vec::from_iter(renewed.clone());
    while let Some(names) = pending.pop() {
        let Some((group, task)) = job.group(&names.0).and_then(|it| Some((it, it.task(&names.1)?)))
        else {
            continue;
        };
        if job_meta::update_snapshot(job, group, task).value() == Some(false)
            || !found.insert(names)
        {
            continue;
        }
        let arguments = ["args", "command", "entrypoint"].map(|key| task.config.as_ref()?.get(key));
        let text =
            json!([task.env.values().collect::<Vec<_>>(), arguments, values.get(&group.name)])
                .to_string();
        let named =
            owners.keys().copied().filter(|it| project::is_project(job) && names_host(&text, it));
        let needed = project::dependencies(group, task).map(|it| it.task).chain(named);
        pending.extend(needed.filter_map(|it| Some((owners.get(it)?.name.clone(), it.to_owned()))));
    }
    found
}

/// Whether `name` occurs as a word of its own, and not in a path or as the scheme of a URL.
fn names_host(text: &str, name: &str) -> bool {
    let is_inner = |c: char| c.is_alphanumeric() || "-_.".contains(c);
    text.match_indices(name).any(|(at, _)| {
        let (before, after) = (&text[..at], &text[at + name.len()..]);
        !before.ends_with(is_inner)
            && (!before.ends_with('/') || before.ends_with("//"))
            && !after.starts_with(is_inner)
            && !after.starts_with("://")
    })
}

/// Returns the text of each group's values in the new version.
pub(crate) fn values(stored: Option<Version>, after: &Version) -> BTreeMap<String, String> {
    let mut all = stored.unwrap_or_default().variables;
    all.extend(after.variables.clone());
    let mut found = BTreeMap::<String, String>::new();
    for (path, items) in all {
        let text = found.entry(path.split('/').nth(3).unwrap_or_default().to_owned()).or_default();
        text.extend(items.iter().flat_map(|it| it.0.values()).flat_map(|it| [it, " "]));
    }
    found
}

/// Returns the data that the `tasks` of `job` can write. The runs of a periodic or parameterized job
/// count as other jobs.
pub(crate) async fn written(
    cx: &Changes,
    store: &Store,
    job: &Job,
    nodes: &BTreeSet<NodeId>,
    tasks: &Tasks,
) -> NodeApiResult<Vec<Volume>> {
    let (key, own, mut found) = (job.key(), uses::owner(job), Vec::<Volume>::new());
    for id in nodes {
        for task in tasks {
            let (jobs, tasks) = (std::slice::from_ref(job), std::slice::from_ref(task));
            for written in
                remote::written(&cx.backups, &node(store, id)?, jobs, &key, tasks).await?
            {
                if found
                    .iter()
                    .any(|it| it.node == *id && it.item.host_path == written.item.host_path)
                {
                    continue;
                }
                let (users, others): (Vec<_>, Vec<_>) =
                    written.other_users.into_iter().partition(|it| it.0 == own);
                let other = others.into_iter().map(|it| it.0).min_by_key(is_one_off);
                found.push(Volume {
                    node: id.clone(),
                    item: written.item,
                    users: users.into_iter().map(|it| it.1).chain([task.0.clone()]).collect(),
                    other: other.or_else(|| job.is_parent().then(|| own.clone())),
                });
            }
        }
    }
    Ok(found)
}

fn is_one_off(user: &JobRef) -> bool {
    user.id.contains(project::ONE_OFF_INFIX)
}

impl Volume {
    /// Describes data in the trash that `job` cannot write now, such as a deleted volume.
    pub(crate) fn of_entry(entry: &TrashEntry, job: &Job) -> Self {
        let TrashEntry { name, namespace, host_path, node_id, .. } = entry.clone();
        let users = job.task_groups.iter().map(|it| it.name.clone()).collect();
        Self {
            node: node_id.into(),
            item: Item { name, namespace, host_path, ..Item::default() },
            users,
            other: None,
        }
    }

    /// Fails if a rollback could not return the data.
    pub(crate) fn check(&self) -> NodeApiResult<()> {
        let Item { name, status, reason, .. } = &self.item;
        if let Some(job) = self.other.as_ref().filter(|it| is_one_off(it)) {
            let text = format!(
                "a container of `compose run` uses {name}, so a rollback could not restore it"
            );
            let hint =
                format!("wait until it exits, or run `stead job stop {}`", ShellWord(&job.id));
            return Err(Error::conflict(text).hint(hint).into());
        }
        if *status == Status::Failed {
            return Err(Error::conflict(format!("failed to copy {name}: {reason}")).into());
        }
        Ok(())
    }
}

/// Selects the groups that stop for a snapshot: those that use the data, and end anyway. Other
/// writers are only frozen, unless a task has asked to stop with its dependencies.
pub(crate) fn select_stopped(scope: &mut Scope, job: &Job, renewed: &Tasks, stops_all: bool) {
    if scope.halted.is_empty() {
        return;
    }
    let ends = |name: &&String| scope.renewed.contains(*name) || job.group(name).is_none();
    scope.stopped = scope.halted.iter().filter(ends).cloned().collect();
    scope.halted.extend(scope.renewed.clone());
    if stops_all || renewed.iter().any(|(group, task)| snapshot_tasks(job, group, task).len() > 1) {
        scope.stopped.clone_from(&scope.halted);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_includes_indirect_dependencies() {
        let needs = [("web", "api"), ("api", "db"), ("db", "api"), ("cron", "db")];
        let groups = needs.map(|(name, other)| {
            let meta = json!({ "stead_depends_on": format!("{other}:started") });
            json!({ "Name": name, "Tasks": [{ "Name": name, "Meta": meta }] })
        });
        for (value, expected) in [("true", "api db web"), ("false", "")] {
            let job =
                json!({ "Meta": { "stead_auto_update_snapshot": value }, "TaskGroups": groups });
            let renewed = [("web".to_owned(), "web".to_owned())].into();
            let found = reach(&serde_json::from_value(job).unwrap(), &renewed, &BTreeMap::new());
            assert_eq!(found.into_iter().map(|it| it.1).collect::<Vec<_>>().join(" "), expected);
        }
    }

    #[test]
    fn a_host_is_a_word_outside_paths() {
        for text in
            ["db", "postgres://app:secret@db/app", "tcp://db:5432", "psql -h db", "host=db port=1"]
        {
            assert!(names_host(text, "db"), "{text}");
        }
        for text in ["/var/db", "app.db", "db-2", "mariadb", "db://other", "db_name"] {
            assert!(!names_host(text, "db"), "{text}");
        }
    }
}
