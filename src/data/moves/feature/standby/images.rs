//! Keeps the images of a set on its standby, so that a failover needs no registry.

use stead_backup::images::Tag;
use stead_feature::calls::json_body;
use stead_feature::{Store, decode};
use stead_http::node_api::NodeApiResult;
use stead_model::Task;
use stead_state::State;
use stead_update::feature::{ImageQuery, keep_images};
use stead_update::spec::image_of;

use super::record::Set;
use super::refresh::edit;
use crate::feature::Moves;
use crate::feature::journal::Journal;
use crate::feature::leader::images::{self, Build, Pin, Pulls};
use crate::feature::leader::layers;
use crate::feature::leader::remote::Remote;
use crate::feature::node::layers::Request;

/// The purposes of kept images: the complete copy, and the pass that will replace it.
const COPY: &str = "copy";
const NEXT: &str = "next";

/// Gives the standby the images of `plan`, and protects them from garbage collection, in addition to
/// those of the present copy. Returns the pins, the builds, and the argument of [`commit`].
pub(super) async fn provide(
    cx: &Moves,
    store: &Store,
    set: &Set,
    plan: &Journal,
) -> NodeApiResult<(Vec<Pin>, Vec<Build>, Vec<ImageQuery>)> {
    let pulls = Pulls::new(cx, store, plan).for_standby();
    let pins = images::prepare(&pulls).await;
    let added: Vec<_> = pulls.added().into_iter().map(|id| (plan.target.clone(), id)).collect();
    if !added.is_empty() {
        edit(store, set, |it| it.images.extend(added.iter().cloned())).await?;
    }
    let (pins, builds, used) = (pins?, pulls.builds(), pulls.into_used());
    keep(Remote { cx, store, node: &plan.target, move_id: &set.id }, NEXT, &used).await?;
    Ok((pins, builds, used))
}

/// Gives up the images of earlier copies, once the standby has a copy that needs only `used`.
pub(super) async fn commit(
    standby: Remote<'_>,
    set: &Set,
    used: &[ImageQuery],
) -> NodeApiResult<()> {
    keep(standby, COPY, used).await?;
    for entry in &set.images {
        if entry.0 != *standby.node {
            continue;
        }
        let request = Request::Remove(entry.1, names_in_jobs(&standby.store.0.state()));
        if layers::call::<bool>(standby, request).await? {
            edit(standby.store, set, |it| it.images.retain(|other| other != entry)).await?;
        }
    }
    Ok(())
}

/// Ends the protection of a set's images on a node.
pub(super) async fn release(node: Remote<'_>) -> NodeApiResult<()> {
    keep(node, NEXT, &[]).await?;
    keep(node, COPY, &[]).await
}

fn names_in_jobs(state: &State) -> Vec<Tag> {
    let tag = |task: &Task| {
        let platform = task.config.as_ref()?.get("platform").and_then(serde_json::Value::as_str);
        Some(Tag { reference: image_of(task)?.to_owned(), platform: platform.map(str::to_owned) })
    };
    state.jobs().flat_map(|job| &job.task_groups).flat_map(|it| &it.tasks).filter_map(tag).collect()
}

/// Replaces the images that a node keeps for one purpose of a set.
async fn keep(node: Remote<'_>, purpose: &str, images: &[ImageQuery]) -> NodeApiResult<()> {
    node.put("images", json_body(&(format!("{}/{purpose}", node.move_id), images))).await
}

/// Serves [`keep`].
pub(crate) fn serve(cx: &Moves, body: &[u8]) -> NodeApiResult<()> {
    let (id, images): (String, Vec<ImageQuery>) = decode(body)?;
    keep_images(&cx.updates, id, &images);
    Ok(())
}
