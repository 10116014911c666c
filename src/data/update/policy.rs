//! Checks the `meta` keys with which tasks opt in to updates. [`Policy`] reads them.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_model::update_policy::invalid_value;
pub use stead_model::update_policy::{KEY, KEYS, Mode, Policy, check_value, is_automatic};
use stead_model::{Job, JobType};
use stead_sys::text::excerpt;

use crate::spec::{self, ImageName};
use crate::version::{self, Follow};

/// Returns the `meta` of the job, its groups and its tasks, each with its kind and name.
fn all_meta(job: &Job) -> impl Iterator<Item = (&'static str, &str, &BTreeMap<String, String>)> {
    let groups = job.task_groups.iter().flat_map(|group| {
        let tasks = group.tasks.iter().map(|task| ("task", task.name.as_str(), &task.meta));
        [("group", group.name.as_str(), &group.meta)].into_iter().chain(tasks)
    });
    [("job", job.id.as_str(), &job.meta)].into_iter().chain(groups)
}

/// Returns whether the job sets [`KEY`] anywhere. It allocates nothing.
pub fn is_mentioned(job: &Job) -> bool {
    all_meta(job).any(|(_, _, meta)| meta.contains_key(KEY))
}

/// Returns the reasons to refuse a job.
pub fn errors(job: &Job) -> Vec<String> {
    let mut found = Vec::new();
    for (kind, name, meta) in all_meta(job) {
        for (key, value) in meta.iter().filter(|(key, _)| key.starts_with(KEY)) {
            let problem = if KEYS.contains(&key.as_str()) {
                check_value(key, value).err().map(|expected| invalid_value(key, value, expected))
            } else {
                let known = KEYS.join("`, `");
                let text =
                    format!("unknown meta key `{}`: expected one of `{known}`", excerpt(key));
                (![spec::FROM_META, spec::PAUSED_META].contains(&key.as_str())).then_some(text)
            };
            found.extend(problem.map(|problem| format!("{kind} {name:?}: {problem}")));
        }
    }
    found
}

/// Returns a warning for each task that opts in but cannot be updated as it specifies.
pub fn warnings(job: &Job) -> Vec<String> {
    let mut found = Vec::new();
    for (group, task) in spec::tasks(job) {
        let policy = Policy::of(job, group, task).unwrap_or_default();
        if policy.mode == Mode::Off || !(task.is_container() || task.meta.contains_key(KEY)) {
            continue;
        }
        let is_batch = matches!(job.kind, JobType::Batch | JobType::Sysbatch);
        let problem = match spec::image_of(task).and_then(ImageName::parse) {
            _ if is_batch && !job.is_parent() => {
                "has no effect, because an update would run the batch job again"
            }
            None => "has no effect: it needs an `image` with a tag in a registry, without `${…}`",
            Some(image) if policy.follow != Follow::Digest && !version::is_version(image.tag) => {
                "follows only the digest, because the tag is not a version; hint: use a tag such \
                 as `1.2.3`"
            }
            Some(_) => continue,
        };
        found.push(format!("task {:?}: `{KEY}` {problem}", task.name));
    }
    found
}
