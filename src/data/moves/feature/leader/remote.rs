//! The leader's requests to the two nodes of a move.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use http::Method;
use serde::de::DeserializeOwned;
use stead_feature::calls::{json_body, read_json};
use stead_feature::{Store, fail};
use stead_http::Body;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::{Node, NodeId, NodeStatus};
use stead_state::{Table, Topic};
use stead_sys::error::{Error, ErrorKind};

use crate::feature::Moves;
use crate::feature::journal::{Item, Kind};
use crate::feature::node::scan::{Summary, Tree};
use crate::feature::protocol::{Action, Call, Found};

/// Timeout of one request to a node that is up. Reading back a large volume takes hours.
const REQUEST_TIMEOUT: Duration = Duration::from_hours(24);

/// One node of one move.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Remote<'a> {
    pub cx: &'a Moves,
    pub store: &'a Store,
    pub node: &'a NodeId,
    pub move_id: &'a str,
}

impl Remote<'_> {
    pub(crate) fn lookup(self) -> NodeApiResult<Arc<Node>> {
        let node = self.store.0.state().node(self.node).cloned();
        node.ok_or_else(|| {
            fail(ErrorKind::NotFound, format!("node {} was removed", self.node.short()))
        })
    }

    pub(crate) async fn call<T: DeserializeOwned>(self, action: Action) -> NodeApiResult<T> {
        self.put("call", json_body(&Call { id: self.move_id.to_owned(), action })).await
    }

    /// See [`Action::Scan`].
    pub(crate) async fn scan(self, trees: Vec<Tree>) -> NodeApiResult<(i64, Vec<Summary>)> {
        let count = trees.len();
        let (time, all): (i64, Vec<Summary>) = self.call(Action::Scan(trees)).await?;
        let invalid = || fail(ErrorKind::Internal, "invalid response of a node");
        (all.len() == count).then_some((time, all)).ok_or_else(invalid)
    }

    /// Returns whether a path exists on the node.
    pub(crate) async fn has(self, path: &Path) -> NodeApiResult<bool> {
        let text = path.to_string_lossy();
        let action = Action::InspectSource(vec![Item::new(&text, Kind::HostPath, &text)]);
        Ok(self.call::<Vec<Found>>(action).await? != [Found::Missing])
    }

    /// Sends a watched request, and decodes the response.
    pub(crate) async fn put<T: DeserializeOwned>(
        self,
        route: &str,
        body: Body,
    ) -> NodeApiResult<T> {
        self.watched(async { read_json(self.send(route, body).await?).await }).await
    }

    /// Sends a request to `PUT /v1/client/moves/<route>`. The caller wraps it in [`Self::watched`].
    pub(crate) async fn send(self, route: &str, body: Body) -> NodeApiResult<Body> {
        let node = self.lookup()?;
        self.cx.call_node(&node, Method::PUT, &format!("client/moves/{route}"), body).await
    }

    /// Runs `work` unless the node is down, and adds the node's name to its error.
    pub(crate) async fn watched<T>(
        self,
        work: impl Future<Output = NodeApiResult<T>>,
    ) -> NodeApiResult<T> {
        let node = self.lookup()?;
        let result = tokio::select! {
            result = work => result,
            error = self.lost() => Err(error),
        };
        result.map_err(|error| attribute(&error, &node.name))
    }

    /// Completes when the node is down or the request has timed out.
    fn lost(&self) -> BoxFuture<'_, NodeApiError> {
        Box::pin(async move {
            let changes = self.store.0.watch().wait_for(&[Topic::Table(Table::Nodes)]);
            let down = async {
                while self.lookup().is_ok_and(|node| node.status != NodeStatus::Down) {
                    changes.changed().await;
                }
            };
            tokio::time::timeout(REQUEST_TIMEOUT, down).await.unwrap_or_default();
            fail(ErrorKind::Unavailable, "it is down or does not respond")
        })
    }
}

fn attribute(error: &NodeApiError, name: &str) -> NodeApiError {
    match error.kind {
        ErrorKind::NotFound => {
            let text = format!("node {name} does not support moves");
            Error::conflict(text).hint("upgrade its agent").into()
        }
        kind => fail(kind, format!("node {name}: {}", error.text)),
    }
}
