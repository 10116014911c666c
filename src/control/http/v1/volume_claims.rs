//! The host volume claims of a job. Nomad has no such routes.

use stead_model::JobKey;
use stead_model::volume_claim::VolumeClaim;

use crate::context::Context;
use crate::query::Query;
use crate::response::{self, HandlerResult};

/// `GET /v1/job/<id>/volume-claims`.
pub(crate) fn list(cx: &Context, query: &Query, key: &JobKey) -> HandlerResult {
    let server = cx.server()?;
    response::indexed(query, server.state().index(), &server.volume_claims(key))
}

/// `DELETE /v1/job/<id>/volume-claims`. The parameters `volume` and `node`, a name or an ID prefix,
/// select the claims. Responds with those that were released.
pub(crate) async fn release(cx: &Context, query: &Query, key: &JobKey) -> HandlerResult {
    let (volume, node) = (query.non_empty("volume"), query.non_empty("node"));
    let server = cx.server()?;
    // A short name such as `a` must not also match the ID of another node.
    let is_name = server.volume_claims(key).iter().any(|one| Some(one.node_name.as_str()) == node);
    let is_selected = |claim: &VolumeClaim| {
        let is_on = |node: &str| {
            if is_name { claim.node_name == node } else { claim.node_id.as_str().starts_with(node) }
        };
        volume.is_none_or(|volume| claim.volume == volume) && node.is_none_or(is_on)
    };
    let (released, index) = server.release_volume_claims(key, is_selected).await?;
    response::indexed(query, index, &released)
}
