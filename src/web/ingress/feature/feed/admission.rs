//! Refuses a job whose routes cost too much, alone or together with those of the other jobs.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::{Job, JobKey, TaskGroup};
use stead_routes::extensions::ExtendedSettings;
use stead_routes::routes::{MAX_JOB_COST, MAX_TOTAL_COST, costs};
use stead_state::State;

use super::blocks::{Blocks, MAX_BYTES};
use super::{Query, building, may_route, scan};

/// Returns the reason to refuse `job`. One that costs no more than its stored version is accepted.
pub(crate) fn excess(state: &State, settings: &ExtendedSettings, job: &Job) -> Option<String> {
    let is_routed = |tags: &[String]| may_route(tags, settings.traefik.is_some());
    let cost_of = |job: &Job| {
        let blocks = Blocks::with_canaries(job, is_routed);
        let cost = match (blocks.is_complete, blocks.sources.is_empty()) {
            (false, _) => usize::MAX,
            (true, true) => 0,
            (true, false) => {
                building(&blocks.sources, || costs(settings, &blocks.sources)).highest()
            }
        };
        // Beyond a job's share, only the tags' length can show that the job has shrunk.
        (cost, if cost == usize::MAX { tag_bytes(job) } else { 0 })
    };
    let new = settings.enabled.then(|| cost_of(job)).filter(|(cost, _)| *cost > 0)?;
    let stored = state.job(&JobKey::new(&job.namespace, job.id.as_str()));
    if stored.is_some_and(|stored| new <= cost_of(stored)) {
        return None;
    }
    if new.0 > MAX_JOB_COST {
        return Some(format!(
            "the job's ingress routes exceed the limit of {} MiB of tags or {} MiB of memory; hint: \
             use fewer or simpler routes, middlewares and regular expressions, or split the job",
            MAX_BYTES >> 20,
            MAX_JOB_COST >> 20
        ));
    }
    let query = Query { ports: Vec::new(), ..Query::of(settings) };
    let mut others = scan(state, &query, None)?.sources;
    others.retain(|it| it.namespace != job.namespace || it.job != job.id);
    (building(&others, || costs(settings, &others)).total() + new.0 > MAX_TOTAL_COST).then(|| {
        format!(
            "the ingress routes of all jobs would exceed the limit of {} MiB of memory; hint: purge \
             unused jobs, or remove routes that `stead ingress status` lists",
            MAX_TOTAL_COST >> 20
        )
    })
}

fn tag_bytes(job: &Job) -> usize {
    let services = job.task_groups.iter().flat_map(TaskGroup::all_services);
    services.flat_map(|it| it.tags.iter().chain(&it.canary_tags)).map(String::len).sum()
}
