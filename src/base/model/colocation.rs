//! Decides which groups must run on one node, whatever data they have.
//!
//! The names in a network resolve only within a node, and a container can join only a namespace of
//! its own node. Placement, moves, drains and standby copies all use this rule.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use crate::endpoint::{DEFAULT_BRIDGE, Names};
use crate::{Job, JobType, TaskGroup, fixed_address, job_meta, project};

/// The resources of its node through which a group reaches others.
#[derive(Debug, Clone, Default)]
pub struct Links {
    namespace: String,
    /// The description of each resource, with whether its other users must be on the group's node.
    resources: BTreeMap<String, bool>,
}

impl Links {
    /// Returns the links of a group. A system job has none, because it runs on every node.
    pub fn of(job: &Job, group: &TaskGroup) -> Self {
        let joins = || group.tasks.iter().any(|task| job_meta::network_of(task).is_set());
        if matches!(job.kind, JobType::System | JobType::Sysbatch)
            || (project::is_one_off(job) && !joins())
        {
            return Self::default();
        }
        let mut resources = BTreeMap::new();
        resources.extend(job_meta::project(job).text.map(|name| (format!("project {name}"), true)));
        for name in project::networks(job, group) {
            // Without names, the members find each other as services, on any node.
            let has_names = if name == DEFAULT_BRIDGE {
                Names::read(group).is_ok_and(|names| !names.links.is_empty())
            } else {
                group.tasks.iter().any(|task| fixed_address::aliases(task).next().is_some())
            };
            resources.insert(format!("network {name}"), has_names);
        }
        Self { namespace: job.namespace.clone(), resources }
    }

    /// Returns whether no other group can be linked to this one.
    pub fn is_empty(&self) -> bool {
        self.resources.is_empty()
    }

    /// Describes a resource that keeps both groups on one node, such as `network backend`.
    pub fn shared(&self, other: &Self) -> Option<&str> {
        let mut own = self.resources.iter().filter(|_| self.namespace == other.namespace);
        let found =
            own.find(|(name, binds)| other.resources.get(*name).is_some_and(|it| *it || **binds));
        found.map(|(name, _)| name.as_str())
    }
}

/// Like [`Links::shared`], for any groups of two jobs.
pub fn shared(one: &Job, other: &Job) -> Option<String> {
    let mut own = one.task_groups.iter().map(|it| Links::of(one, it)).filter(|it| !it.is_empty());
    own.find_map(|links| {
        let mut groups = other.task_groups.iter();
        groups.find_map(|it| links.shared(&Links::of(other, it))).map(str::to_owned)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Task;

    fn links(namespace: &str, kind: JobType, network: &str, aliases: &[&str]) -> Links {
        let config = serde_json::json!({ "network_aliases": aliases }).as_object().cloned();
        let mut group = TaskGroup::default();
        group.tasks.push(Task { driver: "docker".into(), config, ..Task::default() });
        group.meta.insert(project::NETWORKS_META.into(), network.into());
        Links::of(&Job { namespace: namespace.into(), kind, ..Job::default() }, &group)
    }

    #[test]
    fn only_a_network_with_names_keeps_its_members_together() {
        let service = |network, aliases: &[&str]| links("a", JobType::Service, network, aliases);
        let (db, app) = (service("back", &["db"]), service("front,back", &[]));
        assert_eq!([db.shared(&app), app.shared(&db)], [Some("network back"); 2]);
        assert_eq!(app.shared(&app), None);
        assert_eq!(db.shared(&links("b", JobType::Service, "back", &[])), None);
        assert_eq!(db.shared(&links("a", JobType::System, "back", &[])), None);
        assert_eq!(service("bridge", &["x"]).shared(&service("bridge", &["y"])), None);
    }
}
