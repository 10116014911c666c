//! The requests to the project routes.

use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use stead_compose::deploy::{Api as _, ApiError, Method};
use stead_compose::record::{Applied, Edit, Preview, Version, View};

use crate::client::{Client, escape};
use crate::exit::Failure;
use crate::resolve::JobRef;

/// The record of one project.
#[derive(Clone, Copy)]
pub(crate) struct Record<'a> {
    pub(crate) client: &'a Client,
    pub(crate) job: &'a JobRef,
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        match error.message.split_once("; hint: ") {
            Some((text, hint)) => Self::new(format!("Error: {text}")).hint(hint),
            None => Self { hint: error.hint, ..Self::new(format!("Error: {}", error.message)) },
        }
    }
}

impl Record<'_> {
    async fn call<T: DeserializeOwned>(
        self,
        method: Method,
        suffix: &str,
        query: &[(&str, &str)],
        body: Value,
    ) -> Result<T, ApiError> {
        let path = format!("/v1/project/{}{suffix}", escape(&self.job.id));
        let query = [query, &self.job.query()].concat();
        let json = self.client.call(method, &path, &query, &body).await?;
        serde_json::from_value(json).map_err(|error| ApiError {
            status: None,
            message: format!("unexpected response: {error}"),
            hint: None,
        })
    }

    pub(crate) async fn view(self, query: &[(&str, &str)]) -> Result<View, ApiError> {
        self.call(Method::Get, "", query, Value::Null).await
    }

    /// Reads the current version, with its values if the token may. An older agent has none.
    pub(crate) async fn find(self) -> Result<Option<View>, ApiError> {
        let mut found = self.view(&[("reveal", "true")]).await;
        if found.as_ref().is_err_and(|error| error.status == Some(403)) {
            found = self.view(&[]).await.map(|view| View { is_redacted: true, ..view });
        }
        match found {
            Err(error) if matches!(error.status, Some(403..=405)) => Ok(None),
            found => found.map(Some),
        }
    }

    pub(crate) async fn versions(self) -> Result<Vec<Version>, ApiError> {
        self.call(Method::Get, "/versions", &[], Value::Null).await
    }

    pub(crate) async fn plan(self, edit: &Edit) -> Result<Preview, ApiError> {
        self.call(Method::Put, "/plan", &[], json!(edit)).await
    }

    pub(crate) async fn save(self, edit: &Edit) -> Result<Applied, ApiError> {
        self.call(Method::Put, "", &[], json!(edit)).await
    }

    /// `verb` is `stop`, `start` or `restart`.
    pub(crate) async fn control(self, verb: &str) -> Result<Applied, ApiError> {
        self.call(Method::Put, &format!("/{verb}"), &[], Value::Null).await
    }

    /// `volumes` is `keep` or `trash`.
    pub(crate) async fn delete(self, volumes: &str) -> Result<Applied, ApiError> {
        self.call(Method::Delete, "", &[("volumes", volumes)], Value::Null).await
    }
}
