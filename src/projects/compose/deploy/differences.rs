//! Finds the changes of a plan that alter the behaviour of a stored job.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde_json::Value;
use stead_model::project::{EXTERNAL_VOLUMES_META, HOST_PATHS_META, PULL_POLICY_META};
use stead_model::{container, startup};

use super::Plan;
use super::groups::{list, name};

/// The `meta` keys that describe one submission.
const TRANSIENT_META: [&str; 6] = [
    startup::START_META,
    startup::SKIPPED_META,
    container::CREATE_META,
    HOST_PATHS_META,
    PULL_POLICY_META,
    "stead_dependencies_digest",
];

impl Plan {
    /// Returns the paths of the changed fields, without their values. Leaves out the additions that
    /// any `up` makes to a job of 0.2.0, or to one from `compose convert`.
    pub fn differences(&self) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        collect(&self.dry_run.diff, "", &mut found);
        let overwritten = self.writes.iter().filter(|write| write.is_destructive());
        found.extend(overwritten.map(|write| format!("the variable {}", write.path)));
        found
    }

    /// Whether the plan writes new values that replace a task of `group`.
    pub(super) fn changes_values(&self, group: &str) -> bool {
        let key = format!("Meta[{}]", crate::convert::DIGEST_META);
        let groups = list(&self.dry_run.diff, "TaskGroups").iter().filter(|it| name(it) == group);
        let mut fields = groups.flat_map(|it| list(it, "Tasks")).flat_map(|it| list(it, "Fields"));
        self.changes_variables() && fields.any(|it| name(it) == key && it["Type"] == "Edited")
    }
}

fn collect(diff: &Value, path: &str, found: &mut BTreeSet<String>) {
    for kind in ["Fields", "Objects", "TaskGroups", "Tasks"] {
        for part in list(diff, kind).iter().filter(|it| it["Type"] != "None" && !is_expected(it)) {
            let own = format!("{path}{}", name(part));
            if kind == "Fields" || part["Type"] != "Edited" {
                found.insert(own);
            } else if kind == "TaskGroups" || name(part) != name(diff) {
                collect(part, &format!("{own}."), found);
            } else {
                collect(part, path, found);
            }
        }
    }
}

fn is_expected(part: &Value) -> bool {
    let is_added = part["Type"] == "Added";
    match name(part).strip_prefix("Meta[").and_then(|rest| rest.strip_suffix(']')) {
        // It differs if a variable was edited directly.
        Some(crate::convert::DIGEST_META) => part["Type"] != "Deleted",
        Some(EXTERNAL_VOLUMES_META) => is_added,
        Some(key) => TRANSIENT_META.contains(&key) || (is_added && startup::is_live_meta(key)),
        None => {
            matches!(name(part), "Stop" | "Count" | "SizeMB")
                || (is_added && name(part) == "Constraint")
        }
    }
}
