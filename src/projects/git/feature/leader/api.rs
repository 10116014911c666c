//! The agent's API with the permissions of one user, in one namespace.

use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;
use stead_compose::record::View;
use stead_feature::Caller;
use stead_feature::calls::{json_body, read_json};
use stead_http::Body;
use stead_http::node_api::NodeApiResult;
use stead_sys::error::ErrorKind;

use crate::feature::Git;
use crate::feature::record::Record;

/// Each `path` follows `/v1/`, and has a `?`.
pub(in crate::feature) struct Api<'a> {
    pub git: &'a Git,
    pub caller: Caller,
    pub namespace: String,
}

impl<'a> Api<'a> {
    pub(in crate::feature) fn new(git: &'a Git, caller: Caller, record: &Record) -> Self {
        Self { git, caller, namespace: record.namespace.clone() }
    }

    /// Returns the API with the grantor's current permissions.
    pub(super) fn of_grantor(git: &'a Git, record: &Record) -> NodeApiResult<Self> {
        Ok(Self::new(git, Caller::resume(git, &record.grant)?, record))
    }

    pub(super) async fn send(&self, method: Method, path: &str, body: Body) -> NodeApiResult<Body> {
        let path = format!("{path}&namespace={}", self.namespace);
        Box::pin(self.git.call_api_as(&self.caller, method, &path, body)).await
    }

    pub(in crate::feature) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> NodeApiResult<T> {
        read_json(self.send(Method::GET, path, Body::empty()).await?).await
    }

    pub(super) async fn put<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &(impl Serialize + Sync),
    ) -> NodeApiResult<T> {
        read_json(self.send(Method::PUT, path, json_body(body)).await?).await
    }

    pub(in crate::feature) async fn project(
        &self,
        name: &str,
        query: &str,
    ) -> NodeApiResult<Option<View>> {
        match self.get(&format!("project/{name}?{query}")).await {
            Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
            found => found.map(Some),
        }
    }

    /// Returns whether the user may build images. Fails if the user may not deploy.
    pub(super) async fn may_build(&self) -> NodeApiResult<bool> {
        self.get("git/may-build?").await
    }
}
