//! Gives moved data the images that wrote it. A tag can have another image on each node.

use std::sync::{Arc, Mutex, PoisonError};

use futures::FutureExt as _;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use stead_backup::details::TaskImage;
use stead_backup::images::Tag;
use stead_backup::local::uses::owner;
use stead_feature::{Store, fail};
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_image::{Digest, Reference};
use stead_model::{AllocId, Allocation, Job, NodeId, Task, TaskGroup, project, update_policy};
use stead_sys::error::Error;
use stead_sys::escape::ShellWord;
use stead_update::feature::{ImageQuery, StoredImage, pull_image};
use stead_update::spec::{self, ImageName};

use super::layers;
use super::remote::Remote;
use super::users::allocs_of;
use crate::feature::Moves;
use crate::feature::journal::Journal;
use crate::feature::node::layers::pending;
use crate::feature::protocol::Action;
use crate::feature::standby::record::Set;

/// An image whose digest the job needs on the destination.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Pin {
    pub image: TaskImage,
    /// Whether each start pulls the tag, so that the job needs the digest after an undo too.
    pub is_pulled_at_start: bool,
}

/// An image without a registry that writes the data of a standby copy.
#[derive(Debug, Clone)]
pub(crate) struct Build {
    pub tag: Tag,
    pub id: Digest,
    /// Finds the task's image on the source.
    pub query: ImageQuery,
}

/// One preparation of the images of a plan.
pub(crate) struct Pulls<'a> {
    cx: &'a Moves,
    store: &'a Store,
    journal: &'a Journal,
    /// The images that were pulled or looked up on the destination. Never held across an await.
    used: Mutex<Vec<ImageQuery>>,
    /// The images that a transfer has added to the destination. Never held across an await.
    added: Mutex<Vec<Digest>>,
    /// Set by [`Self::for_standby`]. Never held across an await.
    builds: Option<Mutex<Vec<Build>>>,
}

impl<'a> Pulls<'a> {
    pub(crate) fn new(cx: &'a Moves, store: &'a Store, journal: &'a Journal) -> Self {
        Self { cx, store, journal, used: Mutex::default(), added: Mutex::default(), builds: None }
    }

    /// A build then takes the tag of another one only when the standby commits its data.
    pub(crate) fn for_standby(self) -> Self {
        Self { builds: Some(Mutex::default()), ..self }
    }

    pub(crate) fn builds(&self) -> Vec<Build> {
        let Some(builds) = &self.builds else { return Vec::new() };
        builds.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn added(&self) -> Vec<Digest> {
        self.added.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn into_used(self) -> Vec<ImageQuery> {
        self.used.into_inner().unwrap_or_else(PoisonError::into_inner)
    }

    fn remote<'b>(&'b self, node: &'b NodeId) -> Remote<'b> {
        Remote { cx: self.cx, store: self.store, node, move_id: &self.journal.view.id }
    }

    fn note(&self, image: ImageQuery) {
        self.used.lock().unwrap_or_else(PoisonError::into_inner).push(image);
    }
}

/// Gives the destination the images, so that a job is not stopped for one that is unavailable.
pub(crate) async fn prepare(run: &Pulls<'_>) -> NodeApiResult<Vec<Pin>> {
    let mut pins = Vec::new();
    for key in run.journal.jobs() {
        let Some(job) = run.store.0.state().job(&key).cloned() else { continue };
        for group in &job.task_groups {
            let instances = run.journal.instances.iter();
            let own = instances.filter(|it| it.job == key && it.group == group.name);
            let Some(should_run) = own.map(|it| it.should_run).max() else { continue };
            for task in &group.tasks {
                let Some(image) = spec::image_of(task) else { continue };
                let moved = Moved { run, job: &job, group, task, image };
                pins.extend(moved.prepare(should_run).await?);
            }
        }
    }
    Ok(pins)
}

fn is_same_name(one: &str, other: &str) -> bool {
    one.parse::<Reference>().is_ok_and(|one| other.parse::<Reference>().is_ok_and(|it| it == one))
}

/// A container task that moves.
struct Moved<'a> {
    run: &'a Pulls<'a>,
    job: &'a Job,
    group: &'a TaskGroup,
    task: &'a Task,
    image: &'a str,
}

impl Moved<'_> {
    async fn prepare(&self, should_run: bool) -> NodeApiResult<Option<Pin>> {
        let journal = self.run.journal;
        let is_per_node =
            ["${attr.", "${meta.", "${node."].iter().any(|it| self.image.contains(it));
        let is_written = journal.items.iter().any(|item| item.is_written);
        let needs_writer = is_written || project::is_project(self.job);
        if !is_per_node {
            let allocs = self.allocs().into_iter().filter(|it| it.node_id == journal.source);
            let latest = allocs.max_by_key(|it| it.create_index).map(|it| it.id.clone());
            let writer = self.stored(&journal.source, latest.clone(), self.image).await;
            let writer = if is_written { writer? } else { writer.unwrap_or_default() };
            if self.transfer(&writer, latest, needs_writer).boxed().await? {
                return Ok(None);
            }
            if needs_writer && writer.built_at.is_some() {
                return self.require_build(&writer).await.map(|()| None);
            }
            if is_written && writer.is_known() && !writer.reference.contains('@') {
                return self.provide(&writer).await;
            }
        }
        if should_run {
            self.pull(self.image).await?;
        }
        Ok(None)
    }

    /// Sends `writer` to the destination if no registry has it, and the nodes allow that.
    /// Returns whether it is [`pending`] there.
    async fn transfer(
        &self,
        writer: &StoredImage,
        alloc: Option<AllocId>,
        may_replace: bool,
    ) -> NodeApiResult<bool> {
        let id = writer.id.as_deref().and_then(|id| id.parse::<Digest>().ok());
        let Some(id) = id.filter(|_| writer.digest.is_none()) else { return Ok(false) };
        let (journal, name) = (self.run.journal, &writer.reference);
        let mut tag = Tag { reference: name.clone(), platform: self.query(None, name).platform };
        if may_replace && let Some(builds) = &self.run.builds {
            let build = Build { tag: tag.clone(), id, query: self.query(alloc, self.image) };
            builds.lock().unwrap_or_else(PoisonError::into_inner).push(build);
        }
        let there = self.stored(&journal.target, None, name).await?;
        if there.is_same(writer) || (there.is_known() && !may_replace) {
            return Ok(false);
        }
        let (source, target) = (self.run.remote(&journal.source), self.run.remote(&journal.target));
        let Some(record) = layers::describe(source, target, id).await? else { return Ok(false) };
        if there.is_known() {
            self.check_name_is_free(&there).await?;
        }
        let is_pending = there.is_known() && self.run.builds.is_some();
        if is_pending {
            tag = pending(&tag, &id);
            self.run.note(self.query(None, &tag.reference));
        }
        let is_new = layers::transfer(source, target, id, record, tag).await.map_err(|error| {
            fail(error.kind, format!("failed to transfer the image {name}: {}", error.text))
        })?;
        if is_new {
            self.run.added.lock().unwrap_or_else(PoisonError::into_inner).push(id);
        }
        Ok(is_pending)
    }

    /// Fails if a task, or its standby copy, needs the image that has the name on the destination.
    async fn check_name_is_free(&self, there: &StoredImage) -> NodeApiResult<()> {
        for (node, query) in self.namesakes(&there.reference) {
            let other: StoredImage = self.run.remote(&node).call(Action::Image(query)).await?;
            if other.is_same(there) && is_same_name(&other.reference, &there.reference) {
                let (name, to) = (&there.reference, &self.run.journal.view.to);
                let text = format!("another task needs a different image named {name} on {to}");
                let hint = "give each image its own tag, or run all these tasks with the same \
                            image";
                return Err(Error::conflict(text).hint(hint).into());
            }
        }
        Ok(())
    }

    /// Returns the tasks that may look `name` up on the destination, each with its present node.
    fn namesakes(&self, name: &str) -> Vec<(NodeId, ImageQuery)> {
        let (state, journal) = (self.run.store.0.state(), self.run.journal);
        let (mut sets, mut found) = (Set::all(&state), Vec::new());
        sets.retain(|set| set.standby() == Some(&journal.target));
        for job in state.jobs().filter(|it| it.parent_id.is_empty() && !project::is_one_off(it)) {
            let key = job.key();
            let is_moved = journal.jobs().contains(&key);
            let is_affected = |it: &Allocation| {
                (it.node_id == journal.target && !(is_moved && it.is_client_terminal()))
                    || (it.node_id == journal.source && is_moved)
                    || sets.iter().any(|set| set.source == it.node_id && set.jobs.contains(&key))
            };
            for group in &job.task_groups {
                for task in &group.tasks {
                    let image = spec::image_of(task);
                    let image = image.filter(|it| it.contains("${") || is_same_name(it, name));
                    let Some(image) = image else { continue };
                    let other = Moved { run: self.run, job, group, task, image };
                    let mut allocs = other.allocs();
                    let latest = allocs.iter().map(|it| it.create_index).max();
                    // Its data may be on any node.
                    if latest.is_none() && !is_moved {
                        found.push((journal.target.clone(), other.query(None, image)));
                    }
                    allocs.retain(|it| {
                        is_affected(it)
                            && (!it.is_client_terminal() || Some(it.create_index) == latest)
                    });
                    for it in allocs {
                        found.push((it.node_id.clone(), other.query(Some(it.id.clone()), image)));
                    }
                }
            }
        }
        found
    }

    /// A built image cannot be pulled, and an earlier build may not read the data.
    async fn require_build(&self, writer: &StoredImage) -> NodeApiResult<()> {
        let there = self.stored(&self.run.journal.target, None, &writer.reference).await?;
        if there.is_same(writer) || there.built_at > writer.built_at {
            return Ok(());
        }
        let (image, to) = (self.image, ShellWord(&self.run.journal.view.to));
        let text = format!("{to} has no current build of the image {image}");
        let hint = format!(
            "run `stead compose build -no-cache -node {to}` in the project's directory, or `stead \
             git deploy -build-on {to}` for a project from git"
        );
        Err(Error::conflict(text).hint(hint).into())
    }

    /// Pulls `writer` on the destination. Returns a pin unless the tag selects it there.
    async fn provide(&self, writer: &StoredImage) -> NodeApiResult<Option<Pin>> {
        let (target, tag) = (&self.run.journal.target, writer.reference.as_str());
        let keeps_image = project::is_project(self.job)
            || update_policy::is_automatic(self.job, self.group, self.task);
        let is_latest = ImageName::parse(tag).is_some_and(|name| name.tag == "latest");
        let is_pulled_at_start =
            self.option("force_pull").is_some_and(|it| it == true || it == "true")
                || (is_latest && !keeps_image && self.task.driver != "podman");
        let mut there = self.stored(target, None, tag).await?;
        // Another image under the tag stays, because other jobs may have written data with it.
        if !there.is_known() || (there.is_same(writer) && !keeps_image) {
            let pulled = self.pull(tag).await;
            // A deleted tag is no obstacle if the registry still has the digest.
            if writer.digest.is_none() {
                pulled?;
            }
            there = self.stored(target, None, tag).await?;
        }
        let is_selected = there.is_same(writer) && (there.id.is_some() || keeps_image);
        let Some(digest) = writer.digest.clone() else {
            let is_safe = is_selected && !(is_pulled_at_start && there.digest.is_some());
            return if is_safe { Ok(None) } else { Err(self.refusal("its digest is unknown")) };
        };
        let needs_pin = is_pulled_at_start || !is_selected;
        if needs_pin || there.id.is_none() {
            let name = ImageName::parse(tag);
            let pinned =
                name.map_or_else(|| format!("{tag}@{digest}"), |it| it.with(it.tag, &digest));
            self.pull(&pinned).await.map_err(|error| self.refusal(&error.text))?;
        }
        if !needs_pin {
            return Ok(None);
        }
        self.check_other_instances(writer).await?;
        let image = TaskImage {
            job: owner(self.job),
            group: self.group.name.clone(),
            task: self.task.name.clone(),
            image: self.image.to_owned(),
            reference: tag.to_owned(),
            digest,
            ..TaskImage::default()
        };
        Ok(Some(Pin { image, is_pulled_at_start }))
    }

    /// Fails if a pin would change the image of another instance.
    async fn check_other_instances(&self, writer: &StoredImage) -> NodeApiResult<()> {
        let mut allocs = self.allocs();
        allocs.retain(|it| !it.is_client_terminal());
        for alloc in allocs {
            let other = self.stored(&alloc.node_id, Some(alloc.id.clone()), self.image).await?;
            if other.is_known() && !other.is_same(writer) {
                return Err(self.refusal("its instances run different images"));
            }
        }
        Ok(())
    }

    fn refusal(&self, cause: &str) -> NodeApiError {
        let (task, job, to) = (&self.task.name, ShellWord(&self.job.id), &self.run.journal.view.to);
        let text =
            format!("task {task} of job {job} would not run the image that wrote its data on {to}");
        let hint = format!(
            "run `stead job upgrade {job}` first, add a digest to `image`, or load the same {} \
             there with `stead image load`",
            self.image
        );
        Error::conflict(cause).context(text).hint(hint).into()
    }

    fn option(&self, key: &str) -> Option<&Value> {
        self.task.config.as_ref()?.get(key)
    }

    /// Returns the allocations in which the task has its current `image`.
    fn allocs(&self) -> Vec<Arc<Allocation>> {
        let state = self.run.store.0.state();
        let mut all = allocs_of(&state, &self.job.key());
        all.retain(|it| {
            let task = it.group().and_then(|group| group.task(&self.task.name));
            it.task_group == self.group.name && task.and_then(spec::image_of) == Some(self.image)
        });
        all.into_iter().cloned().collect()
    }

    async fn stored(
        &self,
        node: &NodeId,
        alloc: Option<AllocId>,
        image: &str,
    ) -> NodeApiResult<StoredImage> {
        if *node == self.run.journal.target {
            self.run.note(self.query(None, image));
        }
        self.run.remote(node).call(Action::Image(self.query(alloc, image))).await
    }

    fn query(&self, alloc: Option<AllocId>, image: &str) -> ImageQuery {
        let platform = self.option("platform").and_then(Value::as_str).map(str::to_owned);
        let (task, image) = (self.task.name.clone(), image.to_owned());
        ImageQuery { alloc, task, image, platform }
    }

    async fn pull(&self, image: &str) -> NodeApiResult<()> {
        let (target, mut task) = (self.run.remote(&self.run.journal.target), self.task.clone());
        task.config.get_or_insert_default().insert("image".to_owned(), image.into());
        self.run.note(self.query(None, image));
        let node = target.lookup()?;
        target.watched(pull_image(&self.run.cx.updates, &node, &task)).await
    }
}
