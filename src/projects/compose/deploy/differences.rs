//! Finds the changes of a plan that alter the behaviour of a stored job.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde::Deserialize;
use stead_api::diff::DiffType;
use stead_model::project::{
    EXTERNAL_VOLUMES_META, HEALTHCHECK_META, HOST_PATHS_META, PULL_POLICY_META,
};
use stead_model::{container, job_meta, startup};

use super::Plan;
use crate::convert::DIGEST_META;

/// The `meta` keys that describe one submission.
const TRANSIENT_META: [&str; 6] = [
    startup::START_META,
    startup::SKIPPED_META,
    container::CREATE_META,
    HOST_PATHS_META,
    PULL_POLICY_META,
    job_meta::DEPENDENCIES_DIGEST_META,
];

/// A job's diff, or any of its parts.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Diff {
    #[serde(rename = "Type")]
    pub(super) kind: DiffType,
    name: String,
    fields: Vec<Self>,
    objects: Vec<Self>,
    task_groups: Vec<Self>,
    tasks: Vec<Self>,
}

impl Plan {
    /// Returns the paths of the changed fields, without their values. Leaves out the additions that
    /// any `up` makes to a job of 0.2.0, or to one from `compose convert`.
    pub fn differences(&self) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        self.diff.collect("", &mut found);
        let overwritten = self.writes.iter().filter(|write| write.is_destructive());
        found.extend(overwritten.map(|write| format!("the variable {}", write.path)));
        found
    }

    /// Whether the plan writes new values that replace a task of `group`.
    pub(super) fn changes_values(&self, group: &str) -> bool {
        let tasks = self.diff.group(group).into_iter().flat_map(|it| &it.tasks);
        let is_new = |it: &Diff| it.meta_key() == Some(DIGEST_META) && it.kind == DiffType::Edited;
        self.changes_variables() && tasks.flat_map(|it| &it.fields).any(is_new)
    }
}

impl Diff {
    pub(super) fn group(&self, name: &str) -> Option<&Self> {
        self.task_groups.iter().find(|it| it.name == name)
    }

    fn meta_key(&self) -> Option<&str> {
        self.name.strip_prefix("Meta[")?.strip_suffix(']')
    }

    /// Whether this part changes more than the `meta` keys that replace no container.
    pub(super) fn is_edit(&self) -> bool {
        let mut parts = self.fields.iter().chain(&self.objects).chain(&self.tasks).peekable();
        self.kind != DiffType::None
            && !self.meta_key().is_some_and(|key| {
                startup::is_live_meta(key)
                    && (key != HEALTHCHECK_META || self.kind == DiffType::Added)
            })
            && (parts.peek().is_none() || parts.any(Self::is_edit))
    }

    fn collect(&self, path: &str, found: &mut BTreeSet<String>) {
        let counts = |it: &&Self| it.kind != DiffType::None && !it.is_expected();
        found.extend(self.fields.iter().filter(counts).map(|it| format!("{path}{}", it.name)));
        for part in self.objects.iter().chain(&self.task_groups).chain(&self.tasks).filter(counts) {
            if part.kind != DiffType::Edited {
                found.insert(format!("{path}{}", part.name));
            } else if part.name != self.name {
                part.collect(&format!("{path}{}.", part.name), found);
            } else {
                part.collect(path, found);
            }
        }
    }

    fn is_expected(&self) -> bool {
        let is_added = self.kind == DiffType::Added;
        match self.meta_key() {
            // It differs if a variable was edited directly.
            Some(DIGEST_META) => self.kind != DiffType::Deleted,
            Some(EXTERNAL_VOLUMES_META) => is_added,
            Some(key) => TRANSIENT_META.contains(&key) || (is_added && startup::is_live_meta(key)),
            None if self.name == "Constraint" => is_added,
            None => matches!(self.name.as_str(), "Stop" | "Count" | "SizeMB"),
        }
    }
}
