//! The warnings about the standby settings of a submitted job, and the jobs that must stay with it.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use stead_model::bind_mount::bind_mounts;
use stead_model::named_volume::Backing;
use stead_model::standby::{ALL_KEYS, STANDBY_META, Settings, is_automatic};
use stead_model::volume_use::VolumeUse;
use stead_model::{Job, NodeId, TaskGroup, colocation, job_meta, project};
use stead_state::State;
use stead_sys::text::excerpt;

use crate::feature::leader::plan::find_node;
use crate::feature::leader::{constraints, users};

/// Without `state`, the warnings reveal nothing of the cluster. `voters` is the number of servers
/// that vote, if it is known.
pub(crate) fn of(job: &Job, state: Option<&State>, voters: Option<usize>) -> Vec<String> {
    let mut found = Vec::new();
    for key in job.meta.keys() {
        if ALL_KEYS.iter().any(|it| it.0 == key) {
            if !job_meta::standby(job).is_set() {
                found.push(format!("{key} has no effect without {STANDBY_META}"));
            }
        } else if ALL_KEYS.iter().any(|it| key.starts_with(it.0)) {
            let known = ALL_KEYS.map(|it| it.0).join(", ");
            found.push(format!("unknown meta key `{}`: expected one of {known}", excerpt(key)));
        }
    }
    found.extend(state.into_iter().flat_map(|state| of_partners(job, state)));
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
            "this cluster has no leader while one server is down, which stops a job with automatic \
             failover; on the only voter's own node, it neither stops nor fails over; hint: grow it \
             to three servers, or use manual failover"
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

/// Warns if the job is apart from all others in a network, or if one prevents another's failover.
fn of_partners(job: &Job, state: &State) -> Vec<String> {
    if project::is_one_off(job)
        || job.task_groups.iter().all(|it| colocation::Links::of(job, it).is_empty())
    {
        return Vec::new();
    }
    let home: Option<&NodeId> =
        state.nodes().find(|it| constraints::names(job, it)).map(|it| &it.id);
    let (mut apart, mut met, mut found) = (BTreeMap::new(), BTreeSet::new(), Vec::new());
    for other in state.jobs().filter(|it| it.id != job.id && it.parent_id.is_empty()) {
        let Some(link) = colocation::shared(job, other) else { continue };
        let mut allocs = users::allocs_of(state, &other.key());
        allocs.retain(|it| !it.is_terminal());
        let Some(first) = allocs.first() else { continue };
        if home.is_some_and(|id| allocs.iter().all(|it| it.node_id != *id)) {
            let text = format!(
                "job {} runs on {}, and the names in {link} resolve only within a node; hint: \
                 bring the jobs together with `stead job move`",
                other.id, first.node_name
            );
            apart.insert(link, text);
            continue;
        }
        for (automatic, manual) in [(job, &**other), (&**other, job)] {
            if is_automatic(automatic) && users::needs_command(state, manual) {
                found.push(format!(
                    "the failover of job {} is manual, because job {} shares {link} without \
                     automatic failover; hint: request it for both",
                    automatic.id, manual.id
                ));
            }
        }
        met.insert(link);
    }
    apart.retain(|link, _| !met.contains(link));
    found.into_iter().chain(apart.into_values()).collect()
}
