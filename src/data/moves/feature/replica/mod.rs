//! The data path of standby copies. `standby` decides when a pass runs, and `failover` when a copy is
//! promoted.
//!
//! ```text
//! source: node ──batches──▶ leader: pass ──batches──▶ standby: node
//! ```
//!
//! The batches of a source are numbered, and the leader keeps no state. An interrupted pass therefore
//! continues in the next one, on any leader.

pub(super) mod node;
mod pass;
mod protocol;
mod roots;

use serde::de::DeserializeOwned;
use stead_feature::Store;
use stead_feature::calls::{json_body, read_json};
use stead_http::Body;
use stead_http::node_api::NodeApiResult;
use stead_model::NodeId;
use stead_sys::error::ErrorKind;

pub(crate) use self::pass::{Pass, Passed};
use self::protocol::Call;
pub(crate) use self::protocol::{Demotion, Original, Roots, StandbyCopy};
use super::Moves;
use super::journal::Item;
use super::leader::remote::Remote;

/// The leader's handle to the data of one set.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Set<'a> {
    pub cx: &'a Moves,
    pub store: &'a Store,
    pub id: &'a str,
}

impl<'a> Set<'a> {
    /// Replaces the copy with one of a later instant. It may be dropped at any point.
    pub(crate) async fn pass(self, pass: Pass<'_>) -> NodeApiResult<Passed> {
        let ticket = stead_sys::ids::uuid();
        let (source, standby) = (self.peer(pass.source, &ticket), self.peer(pass.standby, &ticket));
        Box::pin(pass::run(source, standby, &pass)).await
    }

    /// Returns the node's copy, if it is complete and not in use.
    pub(crate) async fn describe(self, node: &NodeId) -> NodeApiResult<Option<StandbyCopy>> {
        self.peer(node, "").call(Call::Describe).await
    }

    /// Fails if [`Self::promote`] is known to fail, so that no job is stopped for it.
    pub(crate) async fn check_promotion(self, node: &NodeId) -> NodeApiResult<()> {
        self.peer(node, "").call(Call::CheckPromotion).await
    }

    /// Puts the copy into use, and returns it with the final paths of its items. The source must be
    /// fenced. It can be repeated, and cannot be undone.
    pub(crate) async fn promote(
        self,
        node: &NodeId,
        operation: &str,
    ) -> NodeApiResult<StandbyCopy> {
        self.peer(node, "").call(Call::Promote { operation: operation.to_owned() }).await
    }

    /// Returns the roots of data that is in use on `node`.
    pub(crate) async fn identify(self, node: &NodeId, items: &[Item]) -> NodeApiResult<Roots> {
        self.peer(node, "").call(Call::Identify { items: items.to_vec() }).await
    }

    /// Turns the data of a former source into its copy, and returns whether that is complete. It can
    /// be repeated until the data is retired.
    pub(crate) async fn demote(self, node: &NodeId, request: Demotion) -> NodeApiResult<bool> {
        match self.peer(node, "").call(Call::Demote(request)).await {
            // A node of version 0.3.0 cannot decode the request.
            Err(error) if error.kind == ErrorKind::Invalid => Ok(false),
            result => result,
        }
    }

    /// Stops the node's worker and removes its copy, with `keep` to the trash. It can be repeated.
    pub(crate) async fn discard(self, node: &NodeId, keep: bool) -> NodeApiResult<()> {
        self.peer(node, "").call(Call::Discard { keep }).await
    }

    fn peer(self, node: &'a NodeId, ticket: &'a str) -> Peer<'a> {
        Peer { remote: Remote { cx: self.cx, store: self.store, node, move_id: self.id }, ticket }
    }
}

/// One node of one pass.
#[derive(Debug, Clone, Copy)]
struct Peer<'a> {
    remote: Remote<'a>,
    ticket: &'a str,
}

impl Peer<'_> {
    async fn send(self, query: &str, body: Body) -> NodeApiResult<Body> {
        let route = format!("replica?set={}&ticket={}{query}", self.remote.move_id, self.ticket);
        self.remote.send(&route, body).await
    }

    async fn call<T: DeserializeOwned>(self, call: Call) -> NodeApiResult<T> {
        let body = json_body(&call);
        Box::pin(self.remote.watched(async { read_json(self.send("", body).await?).await })).await
    }
}
