//! Keeps the images of a set on its standby, so that a failover needs no registry.

use stead_feature::calls::{json_body, read_json};
use stead_feature::{Store, decode};
use stead_http::node_api::NodeApiResult;
use stead_update::feature::{ImageQuery, keep_images};

use crate::feature::Moves;
use crate::feature::journal::Journal;
use crate::feature::leader::images::{self, Pin, Pulls};
use crate::feature::leader::remote::Remote;

/// Pulls the images that the standby lacks, and protects them from garbage collection.
pub(super) async fn provide(cx: &Moves, store: &Store, plan: &Journal) -> NodeApiResult<Vec<Pin>> {
    let pulls = Pulls::new(cx, store, plan);
    let pins = images::prepare(&pulls).await?;
    let standby = Remote { cx, store, node: &plan.target, move_id: &plan.view.id };
    keep(standby, pulls.into_used()).await.map(|()| pins)
}

/// Replaces the images that a node keeps for a set.
pub(super) async fn keep(node: Remote<'_>, images: Vec<ImageQuery>) -> NodeApiResult<()> {
    let body = json_body(&(node.move_id, images));
    node.watched(async { read_json(node.send("images", body).await?).await }).await
}

/// Serves [`keep`].
pub(crate) fn serve(cx: &Moves, body: &[u8]) -> NodeApiResult<()> {
    let (id, images): (String, Vec<ImageQuery>) = decode(body)?;
    keep_images(&cx.updates, id, &images);
    Ok(())
}
