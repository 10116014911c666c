//! Publishes the [`Content`] of the volumes of images, by which the servers decide whether they are data.
//!
//! A volume is examined when the agent or its task starts, and when its allocation ends. While it is
//! unchanged, inotify watches its directories. A volume that cannot be watched counts as data.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_driver::StoredHandle;
use stead_driver::image_origin::{self, Verdict};
use stead_model::host_volume::named_key;
use stead_model::image_volume::{self, Content};
use stead_model::{AllocId, Allocation, project};
use stead_sys::inotify::{Wanted, Watch, Watched};
use stead_sys::tasks::blocking;
use stead_sys::text::excerpt;
use stead_sys::tree::Entry;
use tokio::time::Instant;

use super::record::{Phase, Record};
use crate::context::ClientContext;
use crate::task::prepare::TaskRef;

const CHANGES: Wanted = Wanted::IN_CREATE
    .union(Wanted::IN_DELETE)
    .union(Wanted::IN_MODIFY)
    .union(Wanted::IN_CLOSE_WRITE)
    .union(Wanted::IN_MOVE)
    .union(Wanted::IN_MOVE_SELF);
/// Maximum number of watched directories of a volume.
const MAX_DIRS: usize = 8192;
/// Ratio of the pause after a pass to its duration, which bounds the work that a task can cause.
const PAUSE_FACTOR: u32 = 5;

/// The state of the volumes of images on this node.
#[derive(Debug, Default)]
pub(super) struct Tracked {
    /// The key of each volume that an allocation may still write.
    open: BTreeSet<(String, AllocId)>,
    /// The keys of the volumes that were not examined since their allocation ended.
    closing: BTreeSet<String>,
    /// The keys of the volumes to examine.
    due: BTreeSet<String>,
    /// The key and the last verdict by volume ID.
    verdicts: BTreeMap<String, (String, Verdict)>,
}

impl Tracked {
    fn is_open(&self, key: &str) -> bool {
        self.open.iter().any(|(other, _)| other == key)
    }

    pub(super) fn content(&self, id: &str) -> Option<Content> {
        let (key, verdict) = self.verdicts.get(id)?;
        let may_change = self.is_open(key) || self.closing.contains(key);
        match verdict {
            Verdict::Empty if may_change => Some(Content::Empty),
            Verdict::Unchanged if may_change => Some(Content::InUse),
            Verdict::Empty | Verdict::Unchanged => Some(Content::Unchanged),
            Verdict::Changed(Some(path)) => Some(Content::Hiding(excerpt(path))),
            _ => None,
        }
    }
}

/// Records that an allocation uses the volume with this key.
pub(super) fn open(client: &ClientContext, key: &str, alloc: &AllocId) {
    client.host_volumes.state().images.open.insert((key.to_owned(), alloc.clone()));
}

/// Records the end of an allocation.
pub(super) fn close(client: &ClientContext, alloc: &AllocId) {
    let Tracked { open, closing, due, .. } = &mut client.host_volumes.state().images;
    for (key, _) in open.extract_if(.., |(_, user)| user == alloc) {
        closing.insert(key.clone());
        due.insert(key);
        client.host_volumes.needs_review.notify_one();
    }
}

/// Has the volume of a started or recovered task examined, and reports the files that it hides.
pub(crate) async fn on_start(
    client: &ClientContext,
    alloc: &Allocation,
    handle: &StoredHandle,
    report: impl Fn(String),
) {
    let Ok(TaskRef { job, group, task, .. }) = TaskRef::find(alloc, &handle.task) else { return };
    if project::is_project(job) || !image_volume::is_kept(job, group, task, client.safe_defaults) {
        return;
    }
    let name = image_volume::name(job, &group.name, &task.name, alloc.index().unwrap_or_default());
    let (volumes, key) = (&client.host_volumes, named_key(&alloc.namespace, &name));
    volumes.reached(super::Stage::Loaded).await;
    let Some(entry) = volumes.entry(&key) else { return };
    open(client, &key, &alloc.id);
    let (handle, dir) = (handle.clone(), entry.record.path().to_owned());
    let hidden = blocking(move || {
        image_origin::adopt(&handle, &dir).map(|()| image_origin::hidden_paths(&dir))
    });
    let hidden = hidden.await.unwrap_or_default();
    volumes.state().images.due.insert(key);
    volumes.needs_review.notify_one();
    if !hidden.is_empty() && image_volume::choice(job, group, task).is_none() {
        let (paths, hint) = (excerpt(&hidden.join(", ")), image_volume::hiding_hint());
        report(format!(
            "Volume `{name}` keeps the files in {paths} from before the new image, and hides any newer ones; {hint}"
        ));
    }
}

fn is_data(verdict: &Verdict) -> bool {
    !matches!(verdict, Verdict::Unchanged | Verdict::Empty)
}

/// Returns whether the volume with this key exists, and has other files than its image's.
pub(super) async fn has_data(client: &ClientContext, key: &str) -> bool {
    let Some(entry) = client.host_volumes.entry(key) else { return false };
    let verdict = blocking(move || image_origin::examine(entry.record.path(), &mut |_| ()));
    !verdict.await.is_ok_and(|verdict| !is_data(&verdict))
}

/// Returns whether deleting a volume loses nothing.
pub(super) async fn is_disposable(client: &ClientContext, record: &Record) -> bool {
    let key = record.volume.node_key();
    image_volume::is_name(&key)
        && !has_data(client, &key).await
        && !client.host_volumes.state().images.is_open(&key)
}

/// The watched directories of the unchanged volumes.
#[derive(Default)]
struct Watches {
    /// Exists only while a volume needs it.
    inotify: Option<Arc<Watch>>,
    by_key: BTreeMap<String, BTreeSet<Watched>>,
}

impl Watches {
    /// Waits for changes, and returns the keys of their volumes. Cancel safe.
    async fn changed(&self) -> Vec<String> {
        let Some(inotify) = &self.inotify else { return std::future::pending().await };
        let seen = inotify.changed_watches().await.ok().flatten();
        let is_seen = |dirs: &BTreeSet<Watched>| {
            seen.as_ref().is_none_or(|seen| seen.iter().any(|it| dirs.contains(it)))
        };
        self.by_key.iter().filter(|(_, dirs)| is_seen(dirs)).map(|(key, _)| key.clone()).collect()
    }

    /// Examines a volume, and watches it while a change could alter the verdict.
    async fn examine(&mut self, key: &str, record: Option<Record>) -> Option<Verdict> {
        let inotify = self.inotify.take().or_else(|| Watch::new().ok().map(Arc::new))?;
        let (old, watch) = (self.by_key.remove(key).unwrap_or_default(), Arc::clone(&inotify));
        let examined = blocking(move || {
            let (mut dirs, mut is_complete) = (BTreeSet::new(), true);
            let mut add = |dir: &Entry| {
                let added =
                    (dirs.len() < MAX_DIRS).then(|| watch.add(&dir.file, CHANGES).ok()).flatten();
                is_complete &= added.is_some();
                dirs.extend(added);
            };
            let verdict = record.and_then(|it| image_origin::examine(it.path(), &mut add).ok());
            Ok((verdict.filter(|it| is_complete || is_data(it)), dirs))
        });
        let (verdict, dirs) = examined.await.unwrap_or_default();
        let is_watched = match &verdict {
            // The first directory is the volume's own.
            Some(Verdict::Changed(hidden)) => hidden.is_none() && dirs.len() > 1,
            other => other.is_some(),
        };
        for dir in old.union(&dirs).filter(|dir| !(is_watched && dirs.contains(dir))) {
            inotify.remove(*dir);
        }
        self.by_key.extend(is_watched.then(|| (key.to_owned(), dirs)));
        self.inotify = (!self.by_key.is_empty()).then_some(inotify);
        verdict
    }
}

/// Examines the volumes that are due, and publishes the results, until it is cancelled.
pub(super) async fn review_loop(client: &ClientContext) {
    let (volumes, mut watches) = (&client.host_volumes, Watches::default());
    let mut due: BTreeSet<String> =
        volumes.state().entries.keys().filter(|key| image_volume::is_name(key)).cloned().collect();
    loop {
        let start = Instant::now();
        due.append(&mut volumes.state().images.due);
        while let Some(key) = due.pop_first() {
            let record =
                volumes.entry(&key).map(|it| it.record).filter(|it| it.phase == Phase::Created);
            let id = record.as_ref().map(|record| record.volume.id.clone());
            let verdict = Box::pin(watches.examine(&key, record)).await;
            {
                let Tracked { closing, due, verdicts, .. } = &mut volumes.state().images;
                closing.retain(|other| *other != key || due.contains(other));
                verdicts.retain(|_, (other, _)| *other != key);
                verdicts.extend(id.zip(verdict.map(|verdict| (key, verdict))));
            }
            super::publish(client);
        }
        tokio::time::sleep(start.elapsed() * PAUSE_FACTOR).await;
        tokio::select! {
            () = volumes.needs_review.notified() => {}
            changed = watches.changed() => due.extend(changed),
        }
    }
}
