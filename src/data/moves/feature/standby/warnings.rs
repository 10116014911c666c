//! The warnings about the standby settings of a submitted job.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::bind_mount::bind_mounts;
use stead_model::named_volume::Backing;
use stead_model::standby::{KEYS, STANDBY_META, Settings};
use stead_model::volume_use::VolumeUse;
use stead_model::{Job, TaskGroup, job_meta, project};
use stead_state::State;
use stead_sys::text::excerpt;

use crate::feature::leader::constraints;
use crate::feature::leader::plan::find_node;

/// Without `state`, the warnings reveal nothing of the cluster. `voters` is the number of servers
/// that vote, if it is known.
pub(crate) fn of(job: &Job, state: Option<&State>, voters: Option<usize>) -> Vec<String> {
    let mut found = Vec::new();
    for key in job.meta.keys() {
        if KEYS.iter().any(|it| it.0 == key) {
            if !job_meta::standby(job).is_set() {
                found.push(format!("{key} has no effect without {STANDBY_META}"));
            }
        } else if KEYS.iter().any(|it| key.starts_with(it.0)) {
            let known = KEYS.map(|it| it.0).join(", ");
            found.push(format!("unknown meta key `{}`: expected one of {known}", excerpt(key)));
        }
    }
    let Some(settings) = Settings::of(job) else {
        let had_copy = state.and_then(|it| Settings::of(it.job(&job.key())?)).is_some();
        if had_copy && !job_meta::standby(job).is_set() {
            found.push(
                "this version requests no standby copy, so the copy goes to the trash".to_owned(),
            );
        }
        return found;
    };
    if !project::is_project(job) && !job.task_groups.iter().any(|group| writes(job, group)) {
        found.push(
            "the job writes to no host volume or host path, so it gets a standby copy only if \
             its image has a `VOLUME`"
                .to_owned(),
        );
    }
    for group in job.task_groups.iter().filter(|group| group.ephemeral_disk.sticky) {
        found.push(format!(
            "group \"{}\": a standby copy does not include the ephemeral disk; hint: keep the data in a volume",
            group.name
        ));
    }
    let Some(state) = state else { return found };
    found.extend(of_nodes(job, &settings, state));
    if settings.is_automatic && voters.is_some_and(|count| count < 3) {
        found.push(
            "automatic failover stops the job whenever the cluster has no leader, and this cluster \
             has none while one server is down; hint: grow it to three servers, or use manual failover"
                .to_owned(),
        );
    }
    found
}

fn writes(job: &Job, group: &TaskGroup) -> bool {
    let mut binds =
        group.tasks.iter().filter_map(|task| task.config.as_ref()).flat_map(bind_mounts);
    VolumeUse::of_instance(job, group, 0).iter().any(|it| it.writes && it.backing == Backing::Local)
        || binds.any(|bind| !bind.read_only && bind.source.starts_with(['/', '$']))
}

fn of_nodes(job: &Job, settings: &Settings, state: &State) -> Option<String> {
    match find_node(state, settings.node.as_deref().unwrap_or_default()) {
        Err(error) => Some(format!("no standby copy is made: {}", error.text)),
        Ok(_) if state.nodes().filter(|node| node.is_ready()).count() < 2 => {
            Some("no standby copy is made until a second node is ready".to_owned())
        }
        Ok(node) => node.filter(|node| constraints::names(job, node)).map(|node| {
            format!("the job runs on {}, so another node keeps its standby copy", node.name)
        }),
    }
}
