//! The record of a node whose whole inventory moves to another one, as in `server move`.
//!
//! While it exists, each move between the two nodes also takes the data that no task writes, and
//! notes each path that it has verified. The retirement of the old host checks those notes.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};
use stead_backup::images::Tag;
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::NodeId;
use stead_sys::error::ErrorKind;
use stead_sys::text::excerpt;
use stead_view::server_move::{Inventory, ServerImage, ServerMove};

use super::remote::Remote;
use super::{claims, layers, plan};
use crate::feature::Moves;
use crate::feature::journal::Journal;

const PREFIX: &str = "server-moves/";
/// Maximum number of paths that the owner adds, and of those that the owner leaves out.
const MAX_PATHS: usize = 200;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    target: NodeId,
    pub added: BTreeSet<PathBuf>,
    pub skipped: BTreeSet<PathBuf>,
    pub seals: Vec<Seal>,
    /// The real paths that were to move. `None` until the move has begun.
    pub planned: Option<BTreeSet<PathBuf>>,
    /// As in the [`Inventory`] at the start.
    left: BTreeSet<String>,
    broken: BTreeSet<String>,
}

/// A tree that was equal on both nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Seal {
    /// The path on the source, without symlinks.
    pub path: PathBuf,
    /// See [`crate::feature::journal::Item::cuts`].
    pub cuts: Vec<PathBuf>,
    /// The source's time before the comparison, in Unix nanoseconds. 0 until its copy is final.
    pub time: i64,
}

impl Seal {
    pub(crate) fn covers(&self, path: &Path) -> bool {
        path.strip_prefix(&self.path)
            .is_ok_and(|offset| !self.cuts.iter().any(|it| offset.starts_with(it)))
    }
}

fn path(source: &NodeId) -> String {
    format!("{PREFIX}{source}")
}

impl Record {
    /// Whether the owner has left out `path` or one of its parents.
    pub(crate) fn is_skipped(&self, path: &Path) -> bool {
        self.skipped.iter().any(|it| path.starts_with(it))
    }

    pub(crate) fn between(
        store: &Store,
        source: &NodeId,
        target: &NodeId,
    ) -> NodeApiResult<Option<Self>> {
        Ok(store.get::<Self>(&path(source))?.filter(|it| it.target == *target))
    }

    /// Returns the record with the choices of `request`. Earlier ones stay, unless it reverses them.
    fn requested(store: &Store, request: &ServerMove) -> NodeApiResult<Self> {
        let ServerMove { from, to, added, skipped } = request;
        let is_valid = |it: &&PathBuf| {
            it.is_absolute() && it.components().all(|it| it != Component::ParentDir)
        };
        if let Some(path) = added.iter().chain(skipped).find(|it| !is_valid(it)) {
            let path = path.to_string_lossy();
            let text =
                format!("invalid path `{}`: expected an absolute one without `..`", excerpt(&path));
            return Err(fail(ErrorKind::Invalid, text));
        }
        let (source, target) = (NodeId::from(from.as_str()), NodeId::from(to.as_str()));
        let mut record = Self::between(store, &source, &target)?.unwrap_or_default();
        // The move to this node has brought these paths, and has left the only copy of those.
        for (name, earlier) in
            store.list::<Self>(PREFIX)?.into_iter().filter(|it| it.1.target == source)
        {
            if record.seals.is_empty() {
                record.added.extend(earlier.added);
                let is_way_back = path(&target).ends_with(&name);
                record.skipped.extend(earlier.skipped.into_iter().filter(|_| is_way_back));
            }
        }
        record.target = target;
        record.skipped.retain(|it| !added.contains(it));
        record.added.retain(|it| !skipped.contains(it));
        record.added.extend(added.iter().cloned());
        record.skipped.extend(skipped.iter().cloned());
        if record.added.len().max(record.skipped.len()) > MAX_PATHS {
            let text = format!("more than {MAX_PATHS} paths are named; hint: name their parent");
            return Err(fail(ErrorKind::Invalid, text));
        }
        Ok(record)
    }
}

/// `GET moves/server`: returns the data that has not moved, and that which has changed since.
pub(crate) async fn inventory(
    cx: &Moves,
    store: &Store,
    request: &ServerMove,
) -> NodeApiResult<Inventory> {
    let mut record = Record::requested(store, request)?;
    let mut found = plan::inventory(cx, store, request, &record).await?;
    found.left.append(&mut record.left);
    found.left.extend(record.skipped.iter().map(|it| it.display().to_string()));
    found.broken.append(&mut record.broken);
    // A store may have moved although its parent is left out.
    let seals: Vec<&Seal> =
        record.seals.iter().filter(|it| !record.skipped.contains(&it.path)).collect();
    let tree = |seal: &&Seal| {
        let within = record.skipped.iter().filter_map(|it| it.strip_prefix(&seal.path).ok());
        (seal.path.clone(), seal.cuts.iter().cloned().chain(within.map(Path::to_owned)).collect())
    };
    let source = Remote { cx, store, node: &request.from.as_str().into(), move_id: "" };
    for path in &request.skipped {
        if !source.has(path).await? {
            found
                .blockers
                .insert(format!("{} does not exist, so -skip has no effect", path.display()));
        }
    }
    for path in std::mem::take(&mut found.dropped) {
        if source.has(&path).await? {
            found.dropped.insert(path);
        }
    }
    let (_, summaries) = source.scan(seals.iter().map(tree).collect()).await?;
    for (seal, summary) in seals.into_iter().zip(summaries) {
        let (time, path) = summary.changed;
        found.changed.extend(
            (time > seal.time).then(|| (seal.path.clone(), path, seal.time / 1_000_000_000)),
        );
    }
    Ok(found)
}

/// `PUT moves/server`: ties the jobs to their files, because the scheduler could otherwise start them on
/// the new node without those. Stores the record if that node has joined.
pub(crate) async fn begin(cx: &Moves, store: &Store, request: &ServerMove) -> NodeApiResult<()> {
    let _lock = cx.requests.lock().await;
    let mut record = Record::requested(store, request)?;
    let outlook = plan::outlook(cx, store, request, &record).await?;
    claims::check(&store.0.state())?;
    let ties = claims::ties(&store.0.state(), &outlook.untied, &outlook.node);
    for change in ties {
        store.0.propose(change).await?;
    }
    if request.to.is_empty() {
        return Ok(());
    }
    record.left.extend(outlook.inventory.left);
    record.broken.extend(outlook.inventory.broken);
    record.planned.get_or_insert_default().extend(outlook.paths);
    // The destination's own notes describe data that is about to be replaced.
    store.delete(&path(&record.target)).await?;
    store.put(&path(&request.from.as_str().into()), &record).await
}

/// Adds the paths that a move has verified to the record.
pub(super) async fn seal(cx: &Moves, store: &Store, journal: &Journal) -> NodeApiResult<()> {
    if journal.seals.is_empty() {
        return Ok(());
    }
    let _lock = cx.requests.lock().await;
    let Some(mut record) = Record::between(store, &journal.source, &journal.target)? else {
        return Ok(());
    };
    record.seals.retain(|old| journal.seals.iter().all(|it| it.path != old.path));
    record.seals.extend(journal.seals.iter().cloned());
    store.put(&path(&journal.source), &record).await
}

/// `PUT moves/server/image`: copies a built or loaded image. Returns false for any other.
pub(crate) async fn copy_image(
    cx: &Moves,
    store: &Store,
    request: &ServerImage,
) -> NodeApiResult<bool> {
    let nodes = [&request.from, &request.to].map(|it| NodeId::from(it.as_str()));
    let [source, target] = nodes.each_ref().map(|node| Remote { cx, store, node, move_id: "" });
    let id = request.id.parse().map_err(|_| fail(ErrorKind::Invalid, "invalid image ID"))?;
    let Some(record) = layers::describe(source, target, id).await? else { return Ok(false) };
    let tag = Tag { reference: request.reference.clone(), platform: None };
    Box::pin(layers::transfer(source, target, id, record, tag)).await.map(|_| true)
}
