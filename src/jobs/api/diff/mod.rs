//! Job diffs in the JSON format that Nomad's clients read.
//!
//! Jobs are compared as JSON: fields by name and string value, blocks by rules in `job`, `group`,
//! `task` and `service`. Fields that Nomad omits from diffs (spreads, `max_run_duration`,
//! lifecycles and others) are omitted here too. Such a change appears as `Edited` without details.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use stead_model::go_json;

mod annotate;
mod field;
mod group;
mod job;
mod network;
mod service;
mod task;
pub mod text;

pub use annotate::annotate;

/// Type of a change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DiffType {
    /// Present only in the new version.
    Added,
    /// Present only in the old version.
    Deleted,
    /// Changed, directly or in a nested block.
    Edited,
    /// Unchanged.
    #[default]
    None,
}

/// The difference between two versions of a job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JobDiff {
    /// Type of the change.
    #[serde(rename = "Type")]
    pub kind: DiffType,
    /// Job ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Field diffs.
    #[serde(with = "go_json")]
    pub fields: Vec<FieldDiff>,
    /// Block diffs.
    #[serde(with = "go_json")]
    pub objects: Vec<ObjectDiff>,
    /// Group diffs, sorted by name.
    #[serde(with = "go_json")]
    pub task_groups: Vec<TaskGroupDiff>,
}

/// The difference between two versions of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskGroupDiff {
    /// Type of the change.
    #[serde(rename = "Type")]
    pub kind: DiffType,
    /// Group name.
    pub name: String,
    /// Field diffs.
    #[serde(with = "go_json")]
    pub fields: Vec<FieldDiff>,
    /// Block diffs.
    #[serde(with = "go_json")]
    pub objects: Vec<ObjectDiff>,
    /// Task diffs, sorted by name.
    #[serde(with = "go_json")]
    pub tasks: Vec<TaskDiff>,
    /// Allocation counts by planned action, such as `create`, `destroy` or `in-place update`.
    /// `None` without a plan.
    pub updates: Option<BTreeMap<String, u64>>,
}

/// The difference between two versions of a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskDiff {
    /// Type of the change.
    #[serde(rename = "Type")]
    pub kind: DiffType,
    /// Task name.
    pub name: String,
    /// Field diffs.
    #[serde(with = "go_json")]
    pub fields: Vec<FieldDiff>,
    /// Block diffs.
    #[serde(with = "go_json")]
    pub objects: Vec<ObjectDiff>,
    /// Effects of the change, such as `forces create/destroy update`.
    #[serde(with = "go_json")]
    pub annotations: Vec<String>,
}

/// The difference between two versions of a block.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ObjectDiff {
    /// Type of the change.
    #[serde(rename = "Type")]
    pub kind: DiffType,
    /// Block type.
    pub name: String,
    /// Field diffs.
    #[serde(with = "go_json")]
    pub fields: Vec<FieldDiff>,
    /// Diffs of nested blocks.
    #[serde(with = "go_json")]
    pub objects: Vec<ObjectDiff>,
}

/// The difference between two values of a field.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FieldDiff {
    /// Type of the change.
    #[serde(rename = "Type")]
    pub kind: DiffType,
    /// Field name.
    pub name: String,
    /// Old value as a string. Empty if it was unset.
    pub old: String,
    /// New value as a string. Empty if it is unset.
    pub new: String,
    /// Effects of the change: `forces create` or `forces destroy`.
    #[serde(with = "go_json")]
    pub annotations: Vec<String>,
}

/// Compares two versions of a job. `None` stands for a job that does not exist.
pub fn between(old: Option<&stead_model::Job>, new: Option<&stead_model::Job>) -> JobDiff {
    let value = |job: Option<&stead_model::Job>| {
        job.and_then(|job| serde_json::to_value(job).ok()).unwrap_or_default()
    };
    let id = new.or(old).map(|job| job.id.clone()).unwrap_or_default();
    job::diff(id, &value(old), &value(new))
}

/// Like [`between`], but omits unchanged fields and blocks. Used for the version history.
pub fn between_versions(old: &stead_model::Job, new: &stead_model::Job) -> JobDiff {
    let mut diff = between(Some(old), Some(new));
    remove_unchanged(&mut diff.fields, &mut diff.objects);
    for group in &mut diff.task_groups {
        remove_unchanged(&mut group.fields, &mut group.objects);
        for task in &mut group.tasks {
            remove_unchanged(&mut task.fields, &mut task.objects);
        }
    }
    diff
}

fn remove_unchanged(fields: &mut Vec<FieldDiff>, objects: &mut Vec<ObjectDiff>) {
    fields.retain(|field| field.kind != DiffType::None);
    objects.retain(|object| object.kind != DiffType::None);
    for object in objects {
        remove_unchanged(&mut object.fields, &mut object.objects);
    }
}

/// Returns the `Name` field of a list element.
fn name_of(value: &Value) -> &str {
    value["Name"].as_str().unwrap_or_default()
}
