//! `/v1/reach`, and the route through which the leader queries each node for it.

use stead_feature::{Route, decode, respond, routes};
use stead_model::acl::Capability;

use super::{Reach, leader, node};

pub(super) const ALL: &[Route<Reach>] = routes! { |reach: Reach, r|
    Get "reach", Namespace(&[Capability::ReadJob]), Leader
        => respond(&leader::list(reach, &r).await?);
    Put "client/reach", Management, Node => {
        let tasks = decode(r.body)?;
        respond(&node::inspect(reach, tasks).await?)
    };
};
