//! Decides whether a submission ends the hold of a task at a digest. It does if it would start a new
//! image under Docker or Nomad.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use stead_compose::convert::DIGEST_META;
use stead_model::image_pin::{self, Pin};
use stead_model::{Job, Task, TaskGroup, project};

/// `is_pulled` is set if the owner has pulled or loaded the tag since the hold began. Otherwise the tag
/// may name an older image on the node.
pub(crate) fn ends(pin: &Pin, job: &Job, last: Option<&Job>, is_pulled: bool) -> bool {
    let Some(group) = job.group(&pin.group) else { return false };
    let old = last.and_then(|it| Some(settings(it, it.group(&pin.group)?)));
    let pulls = group.task(&pin.task).is_some_and(|it| image_pin::pulls_at_start(job, group, it));
    let is_changed = old.is_none_or(|it| it != settings(job, group));
    if project::is_project(job) {
        return is_pulled || (pulls && is_changed && last.is_some());
    }
    (is_pulled || pulls) && (is_changed || last.is_some_and(|it| it.stop))
}

/// Returns the parts of a job file whose change restarts a group, without those that admission adds.
fn settings(job: &Job, group: &TaskGroup) -> Value {
    let own = |meta: &BTreeMap<String, String>| -> Value {
        meta.iter()
            .filter(|it| !it.0.starts_with("stead_") || it.0 == DIGEST_META)
            .map(|it| json!(it))
            .collect()
    };
    let of_task = |it: &Task| {
        let mut config = it.config.clone().unwrap_or_default();
        if let Some(written) =
            stead_model::job_meta::written_image(it).text.filter(|it| !it.is_empty())
        {
            config.insert("image".to_owned(), written.into());
        }
        let files = json!([it.templates, it.artifacts, it.volume_mounts]);
        json!([it.name, it.driver, it.user, config, it.env, it.resources, files, own(&it.meta)])
    };
    let tasks: Vec<Value> = group.tasks.iter().map(of_task).collect();
    json!([
        job.periodic,
        own(&job.meta),
        own(&group.meta),
        group.networks,
        group.volumes,
        group.ephemeral_disk,
        tasks
    ])
}
