//! The risks of a restore, as the first warnings of its plan.

use std::collections::BTreeSet;

use stead_model::{Job, JobKey, container};
use stead_plan::compare::{Facts, risks};
use stead_plan::point::Image;
use stead_plan::risk::{Kind, Origin, Risk};
use stead_state::State;
use stead_sys::text::excerpt;

use super::jobs::Users;
use super::plan::Plan;
use crate::catalog::Catalog;
use crate::feature::leader::run::counted;
use crate::local::uses;
use crate::manifest::JobRef;
use stead_plan::counts::Counts;

pub(super) fn facts(state: &State, job: &Job) -> Facts {
    let volumes = Some(state.host_volumes(&job.namespace).map(|it| it.name).collect());
    Facts { origin: Origin::Restore, volumes, ..Facts::default() }
}

/// Returns the images of a job, with the IDs of its containers.
pub(super) fn images(state: &State, job: &Job) -> Vec<Image> {
    let containers = container::list(job, state.allocs_by_job(&job.key()).map(|it| &**it));
    Image::running(job, &containers)
}

fn line(risk: &Risk) -> String {
    format!("risk: {risk}")
}

pub(super) fn of_plan(
    state: &State,
    catalog: &Catalog,
    plan: &Plan,
    users: &[Users],
    restored: Option<&JobRef>,
) -> Vec<String> {
    let mut found = Vec::new();
    if let Some(new) = plan.definition.as_ref().map(|it| &it.job)
        && let Some(old) = state.job(&new.key())
    {
        let returns_data = plan.missing.is_empty() && !users.is_empty();
        found = risks(old, new, &Facts { returns_data, ..facts(state, old) });
    }
    let others: BTreeSet<_> =
        users.iter().flat_map(|it| &it.1).filter(|it| Some(*it) != restored).collect();
    for job in others.iter().filter_map(|it| state.job(&JobKey::new(&it.namespace, it.id.as_str())))
    {
        found.extend(older_code(state, catalog, &plan.backup_id, job));
    }
    let mut parts = plan.parts.iter().flat_map(|it| it.sources.iter().zip(&it.counts)).peekable();
    if parts.peek().is_some_and(|it| it.0.0.only_missing) {
        return Vec::new();
    }
    found.extend(
        parts.filter_map(|(source, counts)| removal(&source.0.data().name, counts.as_ref()?)),
    );
    found.iter().map(line).chain(shared(users, restored)).collect()
}

fn removal(name: &str, counts: &Counts) -> Option<Risk> {
    let files = counted(usize::try_from(counts.unsaved).ok().filter(|it| *it > 0)?, "file");
    let text = format!(
        "this removes {files} that no backup holds from {name}, such as `{}`",
        excerpt(&counts.example)
    );
    Some(Risk::new(
        Kind::DiscardsFiles,
        name,
        text,
        "to keep them, bring back only what is missing (-missing)",
    ))
}

/// Names the parts of existing databases that do not return with the missing files.
pub(super) fn skipped(name: &str, counts: &Counts) -> Option<String> {
    let path = |it: &String| format!("{name}/{}", excerpt(it)).trim_end_matches('/').to_owned();
    let all: Vec<String> = counts.skipped.iter().map(path).collect();
    (!all.is_empty())
        .then(|| format!("the parts of an existing database are skipped: {}", all.join(", ")))
}

/// Compares a job that keeps its definition with the images that it ran at a backup.
fn older_code(state: &State, catalog: &Catalog, backup: &str, job: &Job) -> Vec<Risk> {
    let (owner, mut then, mut facts) = (uses::owner(job), job.clone(), facts(state, job));
    let ran = |backup: &str| catalog.details(backup).images.iter().filter(|it| it.job == owner);
    // Two images of one tag are ordered by the first backup that has them.
    let since = |id: &str| {
        let all =
            catalog.backups.iter().filter(|it| !id.is_empty() && ran(&it.id).any(|it| it.id == id));
        all.map(|it| (it.started, it.index)).min()
    };
    for image in images(state, job) {
        let Some(writer) = ran(backup).find(|it| it.group == image.group && it.task == image.task)
        else {
            continue;
        };
        if since(&image.id).zip(since(&writer.id)).is_some_and(|(own, other)| own < other) {
            facts.older.insert(image.task.clone());
        }
        Image { reference: writer.image.clone(), ..image }.set_in(&mut then);
    }
    risks(&then, job, &facts)
}

/// Names the users of each item that has several, or one other than the `restored` job.
pub(super) fn shared(all: &[Users], restored: Option<&JobRef>) -> Vec<String> {
    let describe = |(name, jobs): &Users| {
        let ids: Vec<&str> =
            jobs.iter().filter(|it| Some(*it) != restored).map(|it| it.id.as_str()).collect();
        let text = format!(
            "{name} is shared, so this also replaces the data of job {}",
            ids.join(" and job ")
        );
        let hint = "`stead backup restore -beside` restores a copy, and changes no job";
        (ids.len() > usize::from(restored.is_none()))
            .then(|| line(&Risk::new(Kind::SharedData, name, text, hint)))
    };
    all.iter().filter_map(describe).collect()
}
