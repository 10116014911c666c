//! Recognizes the version of a project that a job runs.
//!
//! The job has no reference to the record, so that an existing job gets a record without a change.
//!
//! Pure: no I/O, clock or randomness.

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use stead_compose::deploy::RECREATED_META;
pub(crate) use stead_model::job_meta::FROM_META as WRITTEN_IMAGE_META;
use stead_model::job_meta::{
    AFTER_META, HOLD_RISKS_META, ISOLATION_META, PAUSED_META, USER_NAMESPACE_META,
};
use stead_model::project::HOST_PATHS_META;
use stead_model::startup::{SKIPPED_META, START_META};
use stead_model::{Job, standby};

/// The job's keys that a Compose file sets, apart from those of standby copies.
const SETTINGS: [&str; 4] = [USER_NAMESPACE_META, ISOLATION_META, HOLD_RISKS_META, AFTER_META];

/// Returns whether a `stored` fingerprint is that of the job with the `current` one. Those of 0.3.0
/// lack the hash of the settings.
pub(crate) fn matches(stored: &str, current: &str) -> bool {
    current.starts_with(stored) && stored.is_empty() == current.is_empty()
}

/// Returns a hash of the job's groups, followed by one of its settings. A stop, a start, scaling, an
/// image update and a move do not change it.
pub(crate) fn fingerprint(job: &Job) -> String {
    let mut groups = job.task_groups.clone();
    for group in &mut groups {
        group.count = 0;
        group.constraints.clear();
        group.meta.retain(|key, _| ![RECREATED_META, PAUSED_META].contains(&key.as_str()));
        for task in &mut group.tasks {
            if let Some(image) = task.meta.remove(WRITTEN_IMAGE_META).filter(|it| !it.is_empty()) {
                task.config.get_or_insert_default().insert("image".to_owned(), image.into());
            }
            let ignored = [START_META, SKIPPED_META, HOST_PATHS_META];
            task.meta.retain(|key, _| !ignored.contains(&key.as_str()));
        }
    }
    let mut value = json!(groups);
    prune(&mut value);
    value.sort_all_objects();
    let keys = SETTINGS.into_iter().chain(standby::ALL_KEYS.map(|it| it.0));
    let settings: Vec<_> = keys.filter_map(|key| job.meta.get_key_value(key)).collect();
    let [groups, settings] =
        [value, json!(settings)].map(|it| format!("{:x}", Sha256::digest(it.to_string())));
    format!("{groups}{settings:.8}")
}

/// Removes the fields with a zero value, so that a field of a later release changes no hash.
/// Returns whether anything is left.
fn prune(value: &mut Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(is_set) => *is_set,
        Value::Number(number) => number.as_u64() != Some(0),
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => {
            for item in &mut *items {
                prune(item);
            }
            !items.is_empty()
        }
        Value::Object(fields) => {
            fields.retain(|_, field| prune(field));
            !fields.is_empty()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_part_of_a_version_unless_an_older_release_stored_it() {
        let [on, off] = ["auto", "off"].map(|it| {
            fingerprint(&Job {
                meta: [(USER_NAMESPACE_META.to_owned(), it.to_owned())].into(),
                ..Job::default()
            })
        });
        assert!(matches(&on, &on) && !matches(&on, &off));
        assert!(matches(&on[..64], &off) && !matches("", &off) && !matches(&on, ""));
    }

    #[test]
    fn counts_pins_and_start_requests_are_not_part_of_a_version() {
        let of = |count: u8, image: &str, meta: Value| {
            let task = json!({ "Name": "a", "Config": { "image": image }, "Meta": meta });
            let job = json!({ "TaskGroups": [{ "Count": count, "Tasks": [task] }] });
            fingerprint(&serde_json::from_value(job).unwrap())
        };
        let first = of(1, "a:1", json!({}));
        let pinned = json!({ WRITTEN_IMAGE_META: "a:1", START_META: "run" });
        assert_eq!(of(3, "a:2@sha256:0", pinned), first);
        assert_ne!(of(1, "a:2", json!({})), first);
        assert_ne!(of(1, "a:1", json!({ "stead_values_digest": "0" })), first);
    }
}
