//! One caller's access to one project, and to the API on its behalf.

use std::sync::Arc;

use serde::de::DeserializeOwned;
use stead_api_client::Call;
use stead_compose::calls::Adapter;
use stead_compose::convert::variable_prefix;
use stead_compose::record::Edit;
use stead_feature::{Caller, Store, fail};
use stead_http::feature_api::{FeatureRequest, Resource};
use stead_http::node_api::NodeApiResult;
use stead_model::acl::Permission;
use stead_model::acl::rules::VariableCapability;
use stead_model::{JobKey, VariableKey};
use stead_state::RowTable;
use stead_sys::error::ErrorKind;
use stead_sys::text::excerpt;
use tokio::sync::OwnedMutexGuard;

use crate::variables::Managed;
use crate::{CallerApi, Projects, Record, follow, problem};

const MAX_NAME_BYTES: usize = 255;

#[derive(Debug)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct Session {
    projects: Arc<Projects>,
    pub store: Store,
    pub key: JobKey,
    pub caller: Caller,
    pub(crate) may_read_secrets: bool,
    pub is_management: bool,
    /// Whether its drafts are only shown, and so need no permission to write.
    pub(crate) only_plans: bool,
}

pub fn namespace<'a>(request: &FeatureRequest<'a>) -> &'a str {
    Some(request.param("namespace")).filter(|name| !name.is_empty()).unwrap_or("default")
}

/// Whether a project can have this name.
pub fn is_valid_name(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    name.len() <= MAX_NAME_BYTES
        && name.starts_with(is_plain)
        && name.chars().all(|c| is_plain(c) || c == '-' || c == '_')
}

impl Session {
    pub(crate) fn new(
        projects: &Arc<Projects>,
        request: &FeatureRequest<'_>,
    ) -> NodeApiResult<Self> {
        Self::named(projects, request, request.id())
    }

    /// Returns the session of a caller whose permission to read the project's values is checked.
    pub fn granted(projects: &Arc<Projects>, key: JobKey, caller: Caller) -> NodeApiResult<Self> {
        let (store, projects) = (projects.cx.store()?, Arc::clone(projects));
        Ok(Self {
            projects,
            store,
            key,
            caller,
            may_read_secrets: true,
            is_management: false,
            only_plans: false,
        })
    }

    /// Returns the session for a project, or for an existing job of any name.
    pub fn named(
        projects: &Arc<Projects>,
        request: &FeatureRequest<'_>,
        name: &str,
    ) -> NodeApiResult<Self> {
        let (store, namespace) = (projects.cx.store()?, namespace(request));
        if !is_valid_name(name) && store.0.state().job(&JobKey::new(namespace, name)).is_none() {
            let text = format!(
                "invalid project name `{}`: expected up to {MAX_NAME_BYTES} lower-case letters, \
                 digits, `-` and `_`, starting with a letter or digit",
                excerpt(name)
            );
            let is_read = *request.method == http::Method::GET;
            return Err(fail(if is_read { ErrorKind::NotFound } else { ErrorKind::Invalid }, text));
        }
        if store.0.state().row(RowTable::Namespaces, namespace).is_none() {
            let text = format!("namespace `{}` not found", excerpt(namespace));
            return Err(fail(ErrorKind::NotFound, text));
        }
        let key = JobKey::new(namespace, name);
        let may_read_secrets = may_read_secrets(request, &store, &key)?;
        let (projects, caller) = (Arc::clone(projects), Caller::of(request));
        let is_management = request.allows(Permission::Management);
        Ok(Self {
            projects,
            store,
            key,
            caller,
            may_read_secrets,
            is_management,
            only_plans: false,
        })
    }

    /// Returns a session whose drafts must not be installed.
    #[must_use]
    pub fn for_plan(self) -> Self {
        Self { only_plans: true, ..self }
    }

    /// Fails unless the caller controls the job, and may read its variables.
    pub fn require_secrets(&self) -> NodeApiResult<()> {
        if self.may_read_secrets {
            return Ok(());
        }
        let prefix = variable_prefix(&self.key.id);
        let text = format!("Permission denied: this needs read access to the variables {prefix}*");
        Err(fail(ErrorKind::Denied, text))
    }

    /// Locks the project, and reads its record.
    pub(crate) async fn open(&self) -> NodeApiResult<(OwnedMutexGuard<()>, Record)> {
        let guard = self.projects.lock(&self.key).await;
        Ok((guard, Box::pin(follow::settle(&self.store, &self.key)).await?))
    }

    /// Like [`Self::open`], with only the versions that `edit` may use.
    pub async fn open_for(&self, edit: &Edit) -> NodeApiResult<(OwnedMutexGuard<()>, Record)> {
        let (guard, mut record) = self.open().await?;
        if !self.is_management || edit.revert_to.is_none() {
            record.forget_orphan();
        }
        Ok((guard, record))
    }

    /// Returns the API with the caller's permissions.
    pub(crate) fn api(&self) -> CallerApi<'_> {
        CallerApi { cx: &self.projects.cx, caller: &self.caller }
    }

    /// Sends a request in the project's namespace.
    pub async fn send<T: DeserializeOwned>(&self, call: Call<T>) -> NodeApiResult<T> {
        let call = call.namespace(&self.key.namespace);
        call.send(&Adapter(&self.api())).await.map_err(problem::of_api)
    }
}

/// A project's files and values are as secret as all its variables together.
fn may_read_secrets(
    request: &FeatureRequest<'_>,
    store: &Store,
    key: &JobKey,
) -> NodeApiResult<bool> {
    if request.allows(Permission::Management) {
        return Ok(true);
    }
    match request.require_control(&key.namespace, [Resource::Job(key.id.to_string())]) {
        Err(_) if request.param("reveal") != "true" => return Ok(false),
        checked => checked?,
    }
    let may_read = |path: &String| {
        let key = VariableKey::new(&*key.namespace, path.as_str());
        request.allows(Permission::Variable(&key, VariableCapability::Read))
    };
    // No service has this name, so only a wildcard matches it.
    if !may_read(&(variable_prefix(&key.id) + "~")) {
        return Ok(false);
    }
    let record = Record::read(store, key)?;
    let mut blobs: Vec<_> = record.head.entries.iter().map(|entry| &entry.variables).collect();
    blobs.dedup();
    for blob in blobs {
        if !record.load::<Managed>(blob)?.keys().all(may_read) {
            return Ok(false);
        }
    }
    Ok(true)
}
