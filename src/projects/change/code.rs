//! Finds the tasks that a change starts with new code, and keeps the old code available.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_backup::feature::node::change as remote;
use stead_compose::calls;
use stead_compose::record::Source;
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::{Job, NodeId, Task, image_pin};
use stead_plan::point::Image;
use stead_plan::version::Version;
use stead_project::Record;
use stead_sys::error::{Error, ErrorKind};

use crate::journal::Scope;
use crate::{Changes, Part, data, node};

/// A change must stay possible while its node does not respond.
pub(crate) const NODE_TIMEOUT: Duration = Duration::from_secs(10);

/// Names of groups with names of their tasks.
pub(crate) type Tasks = BTreeSet<(String, String)>;

/// Returns the groups in which the new version starts tasks, now or at its next run.
pub(crate) fn replaced(store: &Store, part: &Part) -> NodeApiResult<BTreeSet<String>> {
    let job = &part.after.job;
    let mut names: BTreeSet<_> =
        job.task_groups.iter().filter(|it| it.count > 0).map(|it| it.name.clone()).collect();
    if !job.stop && !job.is_parent() && part.before.as_ref().is_some_and(|it| !it.job.stop) {
        let run = store.0.plan_job(job.clone())?;
        let updates = run.annotations.unwrap_or_default().desired_tg_updates;
        names.retain(|name| {
            part.restarted.contains(name)
                || updates
                    .get(name)
                    .is_some_and(|it| it.place + it.destructive_update + it.canary > 0)
        });
    }
    Ok(names)
}

pub(crate) fn task_of<'a>(version: &'a Version, image: &Image) -> Option<&'a Task> {
    version.job.group(&image.group)?.task(&image.task)
}

/// Sets the images of the new version. A replaced task gets the one that its tag has on the node.
pub(crate) async fn resolve(
    cx: &Changes,
    store: &Store,
    part: &mut Part,
    replaced: &BTreeSet<String>,
    on: Option<&NodeId>,
) {
    if let Some(before) = &mut part.before {
        remote::identify(&cx.backups, &before.job, &mut before.images).await;
    }
    let (mut images, mut ids) = (Image::all(&part.after.job), Vec::new());
    let tasks: Vec<Task> =
        images.iter().filter_map(|it| task_of(&part.after, it).cloned()).collect();
    if let Some(node) =
        on.filter(|_| !replaced.is_empty() && !tasks.is_empty()).and_then(|id| node(store, id).ok())
    {
        let found =
            tokio::time::timeout(NODE_TIMEOUT, remote::image_ids(&cx.backups, &node, &tasks)).await;
        ids = found.ok().and_then(Result::ok).unwrap_or_default();
    }
    for (index, image) in images.iter_mut().enumerate() {
        let old = part.before.as_ref().and_then(|it| image.find_in(&it.images));
        let id =
            if replaced.contains(&image.group) { ids.get(index) } else { old.map(|it| &it.id) };
        image.id = id.cloned().unwrap_or_default();
    }
    part.after.images = images;
}

/// Returns the `VOLUME` paths in the old images of the tasks whose mounts change, by task. Omits an
/// image that its node does not describe.
pub(crate) async fn image_paths(
    cx: &Changes,
    store: &Store,
    before: &Version,
    job: &Job,
) -> BTreeMap<String, Vec<String>> {
    let mut found = BTreeMap::new();
    let Some(node) = data::nodes(store, &before.job).first().and_then(|id| node(store, id).ok())
    else {
        return found;
    };
    let id = node.id.to_string();
    for task in stead_plan::data::remounted(&before.job, job) {
        let Some(image) = image_pin::image_of(task) else { continue };
        let platform = task.config.as_ref().and_then(|it| it.get("platform")?.as_str());
        let query = [
            ("image", image),
            ("platform", platform.unwrap_or_default()),
            ("node_id", id.as_str()),
        ];
        let target = calls::inspect_image().query(&query).target();
        let sent = cx.get_node::<calls::Image>(&node, v1::without_version(&target));
        let Ok(inspected) = tokio::time::timeout(NODE_TIMEOUT, sent).await else { break };
        found.extend(inspected.ok().map(|it| (task.name.clone(), it.volumes)));
    }
    found
}

/// Returns the parts of a task, other than its image, that select the program.
fn program(task: &Task) -> Value {
    let keys = ["command", "args", "entrypoint", "jar_path", "class", "image_path", "load"];
    json!([task.driver, task.artifacts, keys.map(|key| task.config.as_ref()?.get(key))])
}

pub(crate) fn commit(version: &Version) -> &str {
    match version.definition.as_ref().map(|it| &it.source) {
        Some(Source::Git { commit, .. }) => commit,
        _ => "",
    }
}

fn image_of<'a>(version: &'a Version, group: &str, task: &str) -> Option<&'a Image> {
    version.images.iter().find(|it| it.group == group && it.task == task)
}

fn pulls_at_start(job: &Job, image: &Image) -> bool {
    let found = job.group(&image.group).and_then(|it| Some((it, it.task(&image.task)?)));
    found.is_some_and(|(group, task)| image_pin::pulls_at_start(job, group, task))
}

/// Whether the start may find another image under the task's tag than the one that has run.
fn may_move(job: &Job, old: &Image, new: &Image) -> bool {
    let has_tag =
        image_pin::ImageName::parse(&new.reference).is_some_and(|it| it.digest.is_empty());
    has_tag && (pulls_at_start(job, new) || (new.id.is_empty() && !old.id.is_empty()))
}

/// Returns the tasks of the `replaced` groups that have another image, command or commit.
pub(crate) fn renewed(part: &Part, replaced: &BTreeSet<String>, is_all_new: bool) -> Tasks {
    let before = part.before.as_ref().filter(|it| !is_all_new && commit(it) == commit(&part.after));
    let is_known = |group: &str, task: &Task| {
        let old = before?.job.group(group)?.task(&task.name)?;
        let images =
            image_of(before?, group, &task.name).zip(image_of(&part.after, group, &task.name));
        Some(
            program(old) == program(task)
                && images.is_none_or(|(old, new)| {
                    old.is_same(new) && !may_move(&part.after.job, old, new)
                }),
        )
    };
    image_pin::tasks(&part.after.job)
        .filter(|(group, task)| {
            replaced.contains(&group.name) && is_known(&group.name, task) != Some(true)
        })
        .map(|(group, task)| (group.name.clone(), task.name.clone()))
        .collect()
}

/// Returns the names of the `tasks` whose image or commit the project ran before its current one.
pub(crate) fn older(
    record: &Record,
    part: &Part,
    tasks: &Tasks,
) -> NodeApiResult<BTreeSet<String>> {
    let Some(before) = part.before.as_ref().filter(|_| !tasks.is_empty()) else {
        return Ok(BTreeSet::new());
    };
    let mut history = Vec::new();
    for entry in record.entries().iter().filter(|it| !it.has_failed) {
        history.push((record.commit_of(entry)?, record.images(entry)?));
    }
    let first_commit =
        |version| history.iter().position(|it| !it.0.is_empty() && it.0 == commit(version));
    let first_image = |image: Option<&Image>| {
        let image = image.filter(|it| !it.id.is_empty())?;
        history.iter().position(|it| image.find_in(&it.1).is_some_and(|it| it.id == image.id))
    };
    let is_older = |(group, task): &&(String, String)| {
        let [old, new] = [before, &part.after].map(|it| first_image(image_of(it, group, task)));
        let commits = first_commit(before).zip(first_commit(&part.after));
        // The ID of an image that its change has pulled is recorded only by the next change.
        let old =
            old.or_else(|| image_of(before, group, task).map(|_| history.len().saturating_sub(1)));
        commits.into_iter().chain(old.zip(new)).any(|(old, new)| new < old)
    };
    Ok(tasks.iter().filter(is_older).map(|(_, task)| task.clone()).collect())
}

/// Returns the names of the `tasks` that do not keep their image.
pub(crate) fn with_other_images(before: &Version, after: &Version, tasks: &Tasks) -> Vec<String> {
    let differs = |(group, task): &&(String, String)| {
        image_of(before, group, task)
            .zip(image_of(after, group, task))
            .is_none_or(|(old, new)| !old.is_same(new))
    };
    tasks.iter().filter(differs).map(|it| it.1.clone()).collect()
}

/// Has the nodes keep the images that the change replaces, for its rollback and for an undo.
pub(crate) async fn keep_images(cx: &Changes, store: &Store, images: &[Image], scope: &Scope) {
    let ids: Vec<String> =
        images.iter().filter(|it| !it.id.is_empty()).map(|it| it.id.clone()).collect();
    for id in &scope.nodes {
        if let Ok(node) = node(store, id)
            && !ids.is_empty()
            && !scope.renewed.is_empty()
        {
            // An undo reports an image that is gone.
            drop(
                tokio::time::timeout(NODE_TIMEOUT, remote::keep_images(&cx.backups, &node, &ids))
                    .await,
            );
        }
    }
}

/// Gives the tasks of an earlier `version` exactly its images, where the `running` ones differ. A
/// tag may have moved since, or may move at the start of the `restarted` groups. Fails if it would
/// select the running image.
pub(crate) async fn select_images(
    cx: &Changes,
    store: &Store,
    version: &mut Version,
    running: &[Image],
    restarted: &BTreeSet<String>,
    on: Option<&NodeId>,
) -> NodeApiResult<()> {
    for mut image in version.images.clone() {
        let may_move = restarted.contains(&image.group) && pulls_at_start(&version.job, &image);
        let other = image.find_in(running).filter(|it| !(may_move && it.is_same(&image)));
        if other.is_some_and(|it| it.is_same(&image)) {
            continue;
        }
        image.set_in(&mut version.job);
        let Some((task, id)) = task_of(version, &image).zip(on).filter(|_| !image.id.is_empty())
        else {
            continue;
        };
        match remote::select_image(
            &cx.backups,
            &node(store, id)?,
            task,
            &image.id,
            pulls_at_start(&version.job, &image),
        )
        .await
        {
            Ok(Some(reference)) => image.reference = reference,
            Err(error) if error.kind == ErrorKind::Unavailable => return Err(error),
            _ if other.is_none_or(|it| it.reference != image.reference) => {}
            _ => {
                let text = format!("the node no longer has the earlier image of `{}`", image.task);
                return Err(Error::conflict(text)
                    .hint("restore a backup, which has its digest")
                    .into());
            }
        }
        image.set_in(&mut version.job);
    }
    Ok(())
}
