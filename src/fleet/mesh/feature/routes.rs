//! `/v1/mesh/…`, and the requests between the leader and the nodes.

use stead_feature::{Route, respond, routes};
use stead_model::acl::Level::{Read, Write};

use super::{Mesh, leader};

pub(super) const ALL: &[Route<Mesh>] = routes! { |mesh: Mesh, r|
    Get "mesh/status", Node(Read), Leader => respond(&leader::status::collect(mesh).await?);
    Put "mesh/config", Operator(Write), Leader => leader::configure(mesh, r).await;
    Put "mesh/rotate", Operator(Write), Leader => leader::rotate(mesh).await;
    Get "client/mesh", Management, Node => respond(&mesh.report().await?);
    Put "node-call/mesh/announce", Management, Leader => leader::announce(mesh, r).await;
    Put "node-call/mesh/catalog", Management, Leader => leader::feed(mesh, r).await;
};
