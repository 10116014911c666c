//! The interface through which a server reaches other regions. The cluster's federation implements
//! it, and `middleware::region` decides when to use it.

use std::fmt;

use axum::body::Body;
use axum::http::{Request, Response};
use futures::future::BoxFuture;
use serde_json::Value;
use stead_model::Index;

use crate::forwarder::ForwardError;
use crate::node_api::NodeApiResult;

/// Nomad's error text, which clients match.
pub const NO_PATH: &str = "No path to region";

/// An object of a type that the authoritative region replicates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replicable<'a> {
    /// A namespace, by name.
    Namespace(&'a str),
    /// A node pool, by name.
    NodePool(&'a str),
    /// An ACL policy, by name.
    Policy(&'a str),
    /// An ACL role, by ID.
    Role(&'a str),
    /// An ACL token, by accessor ID.
    Token(&'a str),
}

/// The origin of an object in this region.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// The object is a copy from the authoritative region.
    Replicated,
    /// The object belongs to this region.
    Local,
    /// The object does not exist here.
    Missing,
}

/// The regions that a server is federated with. All lists exclude its own region.
pub trait RegionApi: fmt::Debug + Send + Sync {
    /// Returns the names of all regions.
    fn known(&self) -> Vec<String>;

    /// Returns the names of the regions that have a live server.
    fn alive(&self) -> Vec<String>;

    /// Returns their servers, as entries of `/v1/agent/members`.
    fn members(&self) -> Vec<Value>;

    /// Sends a request once to a server of `region`, which authorizes it.
    fn forward<'a>(
        &'a self,
        region: &'a str,
        request: Request<Body>,
    ) -> BoxFuture<'a, Result<Response<Body>, ForwardError>>;

    /// Federates with the region of the server at `address`. Without a join token from that
    /// region, both must have the same CA.
    fn join<'a>(
        &'a self,
        address: &'a str,
        join_token: Option<&'a str>,
    ) -> BoxFuture<'a, NodeApiResult<()>>;

    /// Removes the failed server `name.region` from the member list. Returns whether another region
    /// has it. Leader only.
    fn force_leave<'a>(&'a self, name: &'a str) -> BoxFuture<'a, NodeApiResult<bool>>;

    /// Stops trusting a region. Leader only.
    fn remove<'a>(&'a self, region: &'a str) -> BoxFuture<'a, NodeApiResult<()>>;

    /// Returns the body of `/v1/operator/regions`. Leader only.
    fn status(&self) -> Value;

    /// Returns the authoritative region, if this region replicates from it.
    fn authority(&self) -> Option<String>;

    /// Returns the origin of an object.
    fn origin(&self, object: Replicable<'_>) -> Origin;

    /// Waits briefly until the copies include the authoritative region's write at `index`. Leader
    /// only.
    fn catch_up(&self, index: Index) -> BoxFuture<'_, ()>;
}
