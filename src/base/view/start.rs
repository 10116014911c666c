//! Chooses the version with which a stopped job is started.

use serde_json::{Value, json};

use crate::JobVersions;

/// Returns the images of the tasks that an image update has changed.
fn updated_images(job: &Value) -> Vec<&Value> {
    let groups = job["TaskGroups"].as_array().into_iter().flatten();
    let tasks = groups.filter_map(|group| group["Tasks"].as_array()).flatten();
    let updated = tasks.filter(|task| task["Meta"].get("stead_auto_update_from").is_some());
    updated.map(|task| &task["Config"]["image"]).collect()
}

impl JobVersions {
    /// Returns the newest version that was not stopped. Returns `None` if there is none, or if an
    /// import or the rollback of an image update has replaced the job since.
    pub fn version_to_resume(&self) -> Option<i64> {
        let is_imported = |job: &Value| {
            job["VersionTag"]["Name"].as_str().is_some_and(|name| name.starts_with("imported"))
        };
        let found = self.versions.iter().find(|job| job["Stop"] != true || is_imported(job))?;
        let is_current = updated_images(found) == updated_images(self.versions.first()?);
        found["Version"].as_i64().filter(|_| found["Stop"] != true && is_current)
    }

    /// Returns the request that registers the current version as running, with its `submission`.
    pub fn start_request(&self, submission: Option<&Value>) -> Value {
        let mut job = self.versions.first().and_then(Value::as_object).cloned().unwrap_or_default();
        job.insert("Stop".to_owned(), false.into());
        // The API adds this deprecated field, and warns about it in a submission.
        let groups = job.get_mut("TaskGroups").and_then(Value::as_array_mut).into_iter().flatten();
        for group in groups.filter_map(Value::as_object_mut) {
            group.remove("PreventRescheduleOnLost");
        }
        json!({
            "EnforceIndex": true,
            "JobModifyIndex": job.get("JobModifyIndex"),
            "Job": job,
            "Submission": submission,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_import_takes_precedence_over_the_version_that_ran() {
        let resumed = |versions: &[&Value]| {
            let versions = versions.iter().copied().cloned().collect();
            JobVersions { versions, diffs: Vec::new() }.version_to_resume()
        };
        let (ran, stopped) = (json!({ "Version": 1, "Stop": false }), json!({ "Stop": true }));
        let imported =
            json!({ "Version": 3, "Stop": true, "VersionTag": { "Name": "imported-3" } });
        assert_eq!(resumed(&[&stopped, &ran, &imported]), Some(1));
        assert_eq!(resumed(&[&imported, &stopped, &ran]), None);
        assert_eq!(resumed(&[&stopped]), None);
    }
}
