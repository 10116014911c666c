//! The requests to the project routes.

use serde::de::DeserializeOwned;
use stead_api_client::Route;
use stead_compose::access::Access;
use stead_compose::calls::{self, Adapter};
use stead_compose::deploy::ApiError;
use stead_compose::record::{Applied, Edit, Preview, View};
use stead_sys::error::split_hint;

use crate::client::Client;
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
        let (text, hint) = split_hint(&error.message);
        Self { hint: hint.map(str::to_owned).or(error.hint), ..Self::new(format!("Error: {text}")) }
    }
}

impl Record<'_> {
    pub(crate) async fn send<T: DeserializeOwned>(self, route: Route<T>) -> Result<T, ApiError> {
        self.job.at(route).send(&Adapter(self.client)).await
    }

    pub(crate) async fn view(self, query: &[(&str, &str)]) -> Result<View, ApiError> {
        self.job.at(calls::project).query(query).send(&Adapter(self.client)).await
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

    /// Returns the record of access, or `None` from an agent of 0.4.0 or earlier.
    pub(crate) async fn access(self) -> Result<Option<Access>, ApiError> {
        match self.job.at(calls::project_access).send(&Adapter(self.client)).await {
            Err(error) if matches!(error.status, Some(400 | 403..=405)) => Ok(None),
            found => found.map(Some),
        }
    }

    pub(crate) async fn plan(self, edit: &Edit) -> Result<Preview, ApiError> {
        self.job.at(calls::plan_project).body(edit).send(&Adapter(self.client)).await
    }

    pub(crate) async fn save(self, edit: &Edit) -> Result<Applied, ApiError> {
        self.job.at(calls::edit_project).body(edit).send(&Adapter(self.client)).await
    }

    /// Removes the jobs and their variables, and the project if it is at the version `copied`.
    pub(crate) async fn down(
        self,
        copied: Option<u64>,
        forgets_exposure: bool,
    ) -> Result<Applied, ApiError> {
        let version = copied.map(|it| it.to_string()).unwrap_or_default();
        let call = self.job.at(calls::down_project).given(&[("delete_version", &version)]);
        let call = if forgets_exposure { call.with("forget_exposure", "true") } else { call };
        call.send(&Adapter(self.client)).await
    }

    /// `volumes` is `keep` or `trash`.
    pub(crate) async fn delete(self, volumes: &str) -> Result<Applied, ApiError> {
        let call = self.job.at(calls::delete_project).with("volumes", volumes);
        call.send(&Adapter(self.client)).await
    }
}
