//! Interpolates the `service` blocks of one job, up to a total size. Variables can expand a small
//! job to gigabytes.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::{Job, Service};
use stead_routes::routes::Source;

use super::scan::{blocks, interpolate_within};

/// Maximum size of the names and tags of a job's blocks.
pub(super) const MAX_BYTES: usize = 8 << 20;

pub(super) struct Blocks {
    pub sources: Vec<Source>,
    /// Whether the job is within the limit. Otherwise `sources` is empty.
    pub is_complete: bool,
}

impl Blocks {
    /// Returns a source for each list of tags that `select` returns.
    pub(super) fn of(job: &Job, select: impl Fn(&Service) -> Vec<&Vec<String>>) -> Self {
        let sources = collect(job, select);
        Self { is_complete: sources.is_some(), sources: sources.unwrap_or_default() }
    }

    /// Returns the sources of the selected `tags` and `canary_tags`.
    pub(super) fn with_canaries(job: &Job, is_selected: impl Fn(&[String]) -> bool) -> Self {
        Self::of(job, |service| {
            let canary = Some(&service.canary_tags).filter(|tags| !tags.is_empty());
            [&service.tags].into_iter().chain(canary).filter(|tags| is_selected(tags)).collect()
        })
    }
}

/// Returns a source for each `service` block of `job`.
pub fn job_sources(job: &Job) -> Vec<Source> {
    Blocks::of(job, |service| vec![&service.tags]).sources
}

fn collect(job: &Job, select: impl Fn(&Service) -> Vec<&Vec<String>>) -> Option<Vec<Source>> {
    let (mut sources, mut left) = (Vec::new(), MAX_BYTES);
    for group in &job.task_groups {
        for (task, service) in blocks(group) {
            let mut fill =
                |texts: &[String]| interpolate_within(job, group, task, texts, &mut left);
            for tags in select(service) {
                sources.push(Source {
                    namespace: job.namespace.clone(),
                    job: job.id.clone(),
                    name: fill(std::slice::from_ref(&service.name))?.concat(),
                    tags: fill(tags)?,
                    index: job.job_modify_index,
                    ..Source::default()
                });
            }
        }
    }
    Some(sources)
}
