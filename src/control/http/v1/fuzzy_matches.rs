//! Collects and ranks the matches of a fuzzy search: the names that contain a text, ignoring case.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use stead_model::{Job, Task};

/// A matching name. The order of the fields is the ranking: early, then short, then alphabetical.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Match {
    position: usize,
    length: usize,
    name: String,
    /// IDs of the enclosing objects, outermost first.
    scope: Vec<String>,
}

/// The matches of one search, by context.
#[derive(Debug)]
pub(super) struct Matches {
    /// In lower case.
    text: String,
    max_per_context: usize,
    found: BTreeMap<&'static str, BTreeSet<Match>>,
    truncated: BTreeSet<&'static str>,
}

impl Matches {
    pub(super) fn new(text: &str, max_per_context: usize) -> Self {
        let (found, truncated) = (BTreeMap::new(), BTreeSet::new());
        Self { text: text.to_lowercase(), max_per_context, found, truncated }
    }

    /// Adds `name` if it matches. A full context keeps its best matches.
    pub(super) fn add(&mut self, context: &'static str, name: &str, scope: &[&str]) {
        let position = name.to_lowercase().find(&self.text).filter(|_| !name.is_empty());
        let Some(position) = position else { return };
        let scope = scope.iter().map(|id| (*id).to_owned()).collect();
        let found = self.found.entry(context).or_default();
        found.insert(Match { position, length: name.len(), name: name.to_owned(), scope });
        if found.len() > self.max_per_context {
            found.pop_last();
            self.truncated.insert(context);
        }
    }

    /// Adds a job and its groups, tasks, services, images, commands and classes.
    pub(super) fn add_job(&mut self, job: &Job) {
        let (namespace, id) = (job.namespace.as_str(), job.id.as_str());
        self.add("jobs", &job.name, &[namespace, id]);
        for group in &job.task_groups {
            self.add("groups", &group.name, &[namespace, id]);
            let in_group = [namespace, id, group.name.as_str()];
            for service in &group.services {
                self.add("services", &service.name, &in_group);
            }
            for task in &group.tasks {
                self.add("tasks", &task.name, &in_group);
                let in_task = [namespace, id, group.name.as_str(), task.name.as_str()];
                for service in &task.services {
                    self.add("services", &service.name, &in_task);
                }
                if let Some((context, name)) = program(task) {
                    self.add(context, name, &in_task);
                }
            }
        }
    }

    /// Returns each context that has matches, with Nomad's JSON and whether some were dropped.
    pub(super) fn into_contexts(self) -> impl Iterator<Item = (&'static str, Value, bool)> {
        let Self { found, truncated, .. } = self;
        found.into_iter().map(move |(context, matches)| {
            let view = |Match { name, scope, .. }: Match| {
                if scope.is_empty() {
                    json!({ "ID": name })
                } else {
                    json!({ "ID": name, "Scope": scope })
                }
            };
            (context, matches.into_iter().map(view).collect(), truncated.contains(context))
        })
    }
}

/// Returns the context and the name of the program that a task runs.
fn program(task: &Task) -> Option<(&'static str, &str)> {
    let (context, key) = match task.driver.as_str() {
        _ if task.is_container() => ("images", "image"),
        "exec" | "raw_exec" => ("commands", "command"),
        "java" => ("classes", "class"),
        _ => return None,
    };
    Some((context, task.config.as_ref()?.get(key)?.as_str()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_best_matches_are_kept_in_any_order() {
        let mut names = ["my-web", "webmail", "db", "WEB", "webapp", "a-web"];
        for _ in 0..names.len() {
            names.rotate_left(1);
            let mut matches = Matches::new("wEb", 4);
            for name in names {
                matches.add("jobs", name, &[]);
            }
            let best = ["WEB", "webapp", "webmail", "a-web"].map(|name| json!({ "ID": name }));
            assert_eq!(matches.into_contexts().collect::<Vec<_>>(), [("jobs", json!(best), true)]);
        }
    }
}
