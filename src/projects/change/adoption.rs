//! Finds the existing data that a change lets an app write, and another app's database in it.

use std::time::Duration;

use serde_json::{Value, json};
use stead_backup::feature::node::change::{Extent, Mount};
use stead_backup::local::contents::Database;
use stead_backup::local::uses::Source;
use stead_feature::Store;
use stead_model::bind_mount::items;
use stead_model::{Job, JobKey, NodeStatus, Task, container, image_pin};
use stead_plan::risk::{Kind, Risk};
use stead_plan::store::{Effect, StoreLine};
use stead_state::State;

use crate::Changes;
use crate::data::{self, Volume};
use crate::journal::Scope;

/// A change must stay possible while a disk hangs.
const SURVEY_TIMEOUT: Duration = Duration::from_mins(1);
/// Deeper databases belong to other programs. The image `postgres:18` has its own in `18/docker`.
const MAX_DEPTH: usize = 2;
const HINT: &str = "give this app a folder or a volume of its own, or stop the other app first";

/// The result of [`review`].
#[derive(Debug, Default)]
pub(crate) struct Adoption {
    pub(crate) lines: Vec<StoreLine>,
    pub(crate) risks: Vec<Risk>,
    /// Whether two database servers would write the same files, which destroys them.
    pub(crate) has_second_server: bool,
}

/// Describes the data that `job` writes and the `old` one did not. `known` is the job's data, if the
/// change has listed that already.
pub(crate) async fn review(
    cx: &Changes,
    store: &Store,
    old: Option<&Job>,
    job: &Job,
    scope: &Scope,
    mut known: Vec<Volume>,
) -> Adoption {
    let (state, before) = (store.0.state(), old.map(data::declared).unwrap_or_default());
    let exists = |name: &String| state.host_volumes(&job.namespace).any(|it| it.name == *name);
    let mut added = data::declared(job);
    added.retain(|it| match it {
        _ if before.contains(it) => false,
        Source::Named(name) => exists(name),
        Source::Block(_) | Source::Path(_) => true,
        Source::Unsupported { .. } => false,
    });
    if known.is_empty() && !added.is_empty() {
        let mut nodes = scope.nodes.clone();
        nodes.retain(|id| state.node(id).is_some_and(|it| it.status == NodeStatus::Ready));
        let listed = tokio::time::timeout(SURVEY_TIMEOUT, data::written(cx, store, job, &nodes));
        known = listed.await.ok().and_then(Result::ok).unwrap_or_default();
    }
    let mut found = Adoption::default();
    for volume in &known {
        let mounts: Vec<&Mount> =
            volume.writers().filter(|it| added.contains(&it.source)).collect();
        // A single file without a database is usually the app's configuration.
        let has_data = volume.store.contents.is_some_and(|it| {
            it.database.is_some() || (it.bytes > 0 && !volume.store.item.is_file)
        });
        if mounts.is_empty() || !has_data || volume.writers().any(|it| before.contains(&it.source))
        {
            continue;
        }
        found.lines.push(volume.line(Effect::Adopted));
        if let Some((own, other)) =
            mounts.iter().find_map(|it| Some((it, rival(&state, job, volume, it)?)))
        {
            let (name, service, app) = (volume.name(), &own.task, &other.job.id);
            let message =
                format!("`{service}` would write the database in {name} while the app {app} does");
            found.risks.push(Risk::new(Kind::SharedData, name, message, HINT));
            found.has_second_server |= volume.database() == Some(Database::Server);
        }
    }
    found
}

/// Returns the mount with which a running app has the database open that `own` would open too. Apps
/// that share a media folder have other programs, even if an index in it is a database.
fn rival<'a>(state: &State, job: &Job, volume: &'a Volume, own: &Mount) -> Option<&'a Mount> {
    let (database, (_, task)) = (volume.database()?, data::task_of(job, own)?);
    let depth = volume.store.contents.map(|it| it.depth).filter(|it| *it <= MAX_DEPTH)?;
    volume.foreign().filter(|it| it.writes && it.extent == Extent::Whole).find(|other| {
        let key = JobKey::new(&other.job.namespace, other.job.id.as_str());
        let mut allocs = state.allocs_by_job_non_terminal(&key);
        allocs.any(|alloc| {
            let theirs =
                alloc.group().filter(|it| it.name == other.group && alloc.node_id == volume.node);
            let Some(theirs) = theirs.and_then(|it| it.task(&other.task)) else { return false };
            let images = image_pin::image_of(task).zip(image_pin::image_of(theirs));
            let is_same_program = images
                .is_some_and(|(one, two)| image_pin::is_same_repository(one, two))
                || (database == Database::Server && depth == 0 && own.target == other.target);
            is_same_program
                && location(task, own) == location(theirs, other)
                && !alloc.task_states.get(&other.task).is_some_and(container::is_held_down)
        })
    })
}

/// Returns the settings that select a part of a mount for the database.
fn location(task: &Task, mount: &Mount) -> Value {
    let mut blocks = task.config.iter().flat_map(|it| items(it, "mount"));
    let block = blocks.find(|it| it["target"].as_str() == mount.target.to_str());
    let options = block.map(|it| &it["volume_options"]).map(|it| it.get(0).unwrap_or(it));
    let directory = task
        .env
        .get("PGDATA")
        .and_then(|it| std::path::Path::new(it).strip_prefix(&mount.target).ok());
    json!([options.map(|it| &it["subpath"]), directory.filter(|it| !it.as_os_str().is_empty())])
}
