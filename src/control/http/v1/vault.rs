//! `/v1/vault/…`: secrets, mounts and grants of the built-in Vault store. Not in Nomad.
//!
//! The handlers of secrets authorize the caller for the secret's variable.

use std::sync::Arc;

use axum::body::Bytes;
use serde_json::json;
use stead_model::Index;
use stead_model::acl::Permission;
use stead_model::acl::rules::VariableCapability;
use stead_model::vault::{
    Grant, KvSecret, Mount, SECRET_PREFIX, StoreConfig, acl_name, clean_path, job_acl_name,
};
use stead_server::vault::{policies_of_role, variable_key};
use stead_server::{Server, ServerError};
use stead_state::records::Record;
use stead_state::vault::CONFIG_KEY;
use stead_state::{RowTable, Table};
use stead_sys::error::ErrorKind;

use super::acl::acl_error;
use crate::body;
use crate::context::Context;
use crate::control::variables::check_change;
use crate::error::HttpError;
use crate::query::{Query, unescape};
use crate::response::{self, HandlerResult};

/// Decodes the path of a secret or mount in a URL, where `+` is not a space.
fn path_of(escaped: &str) -> Result<String, HttpError> {
    clean_path(&unescape(&escaped.replace('+', "%2B"))).map_err(HttpError::bad_request)
}

/// Decodes the path of a secret, and requires `capability` on its variable.
fn authorized_path(
    cx: &Context,
    query: &Query,
    escaped: &str,
    capability: VariableCapability,
) -> Result<String, HttpError> {
    let path = path_of(escaped)?;
    let key = variable_key(&path);
    query.require(Permission::Variable(&key, capability))?;
    if capability != VariableCapability::Read {
        check_change(&query.principal().acl, &*cx.state()?, &key).map_err(HttpError::reserved)?;
    }
    if !path.contains('/') {
        let text = format!("invalid secret path {path:?}: expected `<mount>/<path>`");
        return Err(HttpError::bad_request(text));
    }
    Ok(path)
}

/// `GET /v1/vault/secrets`: the paths that start with `prefix` and that the caller may list.
pub(crate) fn list_secrets(cx: &Context, query: &Query) -> HandlerResult {
    let (state, prefix) = (cx.state()?, variable_key(query.text("prefix")));
    let found = state.variables_by_prefix(&prefix.namespace, &prefix.path);
    let paths: Vec<&str> = found
        .map(|variable| &variable.metadata.key)
        .filter(|key| query.allows(Permission::Variable(key, VariableCapability::List)))
        .filter_map(|key| key.path.strip_prefix(SECRET_PREFIX))
        .collect();
    response::indexed(query, state.table_index(Table::Variables).max(1), &paths)
}

pub(crate) fn read_secret(cx: &Context, query: &Query, path: &str) -> HandlerResult {
    let key = variable_key(&authorized_path(cx, query, path, VariableCapability::Read)?);
    let found = cx.server()?.variable(&key.namespace, &key.path)?;
    let variable = found.ok_or_else(|| HttpError::not_found("secret not found"))?;
    response::indexed(query, variable.metadata.modify_index, &KvSecret::from_items(variable.items))
}

pub(crate) async fn put_secret(
    cx: &Context,
    query: &Query,
    path: &str,
    body: &Bytes,
) -> HandlerResult {
    let path = authorized_path(cx, query, path, VariableCapability::Write)?;
    let json = body::parse(body)?;
    // The error of a decoder would quote a value.
    let secret =
        json["Data"].is_object().then(|| stead_sys::json::from_value::<KvSecret>(json).ok());
    let invalid = || HttpError::bad_request("invalid secret: expected `{\"Data\": {…}}`");
    let secret = secret.flatten().ok_or_else(invalid)?;
    let (index, version) =
        cx.server()?.put_vault_secret(&path, &secret).await.map_err(acl_error)?;
    response::indexed(query, index, &json!({ "Version": version }))
}

pub(crate) async fn delete_secret(cx: &Context, query: &Query, path: &str) -> HandlerResult {
    let key = variable_key(&authorized_path(cx, query, path, VariableCapability::Destroy)?);
    let deleted = cx.server()?.delete_variable(&key, None).await?;
    let locked =
        |_| HttpError::standard(ErrorKind::Conflict, format!("variable `{key}` is locked"));
    deleted.map(response::empty).map_err(locked)
}

/// Writes a record unless it is unchanged.
async fn put_changed<T: Record + PartialEq + Sync>(
    server: &Server,
    key: &str,
    record: &T,
) -> Result<Index, HttpError> {
    let stored = server.state().record::<T>(key);
    if let Some(stored) = stored.filter(|stored| stored.value == *record) {
        return Ok(stored.modify_index);
    }
    server.put_record(key, record, None).await.map_err(acl_error)
}

pub(crate) fn mounts(cx: &Context, query: &Query) -> HandlerResult {
    query.require(Permission::SomeVariable)?;
    let state = cx.state()?;
    let mounts: Vec<Mount> = state.records::<Mount>("").map(|stored| stored.value).collect();
    response::indexed(query, state.records_index(), &mounts)
}

pub(crate) async fn put_mount(cx: &Context, path: &str, body: &Bytes) -> HandlerResult {
    let mount = Mount { path: path_of(path)?, ..body::decode_small(body)? };
    body::check_name("mount", &mount.path)?;
    body::check_name("Type", &mount.engine)?;
    if mount.is_kv() && !matches!(mount.version, 1 | 2) {
        let text = format!("invalid Version {}: expected 1 or 2", mount.version);
        return Err(HttpError::bad_request(text));
    }
    put_changed(cx.server()?, &mount.path, &mount).await.map(response::empty)
}

pub(crate) async fn delete_mount(cx: &Context, path: &str) -> HandlerResult {
    match cx.server()?.delete_record::<Mount>(&path_of(path)?).await {
        Err(ServerError::NotFound(_)) => Err(HttpError::not_found("mount not found")),
        deleted => deleted.map(response::empty).map_err(acl_error),
    }
}

pub(crate) fn config(cx: &Context, query: &Query) -> HandlerResult {
    let state = cx.state()?;
    response::indexed(query, state.records_index(), &state.vault_config())
}

pub(crate) async fn put_config(cx: &Context, body: &Bytes) -> HandlerResult {
    let config: StoreConfig = body::decode_small(body)?;
    body::check_name("DefaultRole", &config.default_role)?;
    put_changed(cx.server()?, CONFIG_KEY, &config).await.map(response::empty)
}

/// `GET /v1/vault/grants`: the grants of all namespaces.
pub(crate) fn grants(cx: &Context, query: &Query) -> HandlerResult {
    let state = cx.state()?;
    let grants: Vec<Grant> = state.records::<Grant>("").map(|stored| stored.value).collect();
    response::indexed(query, state.records_index(), &grants)
}

/// Returns a grant of each policy that `policy=` refers to, for `job=` or with `all_jobs=true`.
fn requested_grants(cx: &Context, query: &Query) -> Result<Vec<Grant>, HttpError> {
    let (name, job_id) = (query.text("policy"), query.text("job"));
    body::check_name("policy", name)?;
    body::check_name("job", job_id)?;
    if name.is_empty() || job_id.is_empty() != query.flag("all_jobs", false)? {
        return Err(HttpError::bad_request("expected `policy`, and either `job` or `all_jobs`"));
    }
    let state = cx.state()?;
    // The grant of one ACL policy must not extend to a role of the same name.
    let mut policies = match state.acl_policy(name) {
        Some(policy) => vec![Arc::clone(policy)],
        None => policies_of_role(&state, name),
    };
    policies.extend(state.acl_policy(&job_acl_name(name, query.namespace(), job_id)).cloned());
    let (namespace, job_id) = (query.namespace().to_owned(), job_id.to_owned());
    let base = Grant { policy: String::new(), namespace, job_id };
    Ok(policies
        .iter()
        .map(|policy| Grant { policy: policy.name.clone(), ..base.clone() })
        .collect())
}

/// `PUT /v1/vault/grants`. Returns the grants.
pub(crate) async fn grant(cx: &Context, query: &Query) -> HandlerResult {
    let (grants, namespace) = (requested_grants(cx, query)?, query.namespace());
    if cx.state()?.row(RowTable::Namespaces, namespace).is_none() {
        return Err(HttpError::bad_request(format!("namespace {namespace:?} does not exist")));
    }
    if grants.is_empty() {
        let text = format!("no ACL policy or role is named {:?}", query.text("policy"));
        return Err(HttpError::not_found(text));
    }
    let mut index = 0;
    for grant in &grants {
        index = put_changed(cx.server()?, &grant.key(), grant).await?.max(index);
    }
    response::indexed(query, index, &grants)
}

/// `DELETE /v1/vault/grants`. Returns the grants that existed.
pub(crate) async fn revoke(cx: &Context, query: &Query) -> HandlerResult {
    let mut grants = requested_grants(cx, query)?;
    // The policy may have been deleted already.
    let name = query.text("policy");
    for policy in [name.to_owned(), acl_name(name)] {
        let (namespace, job_id) = (query.namespace().to_owned(), query.text("job").to_owned());
        if cx.state()?.acl_policy(&policy).is_none() {
            grants.push(Grant { policy, namespace, job_id });
        }
    }
    let (mut revoked, mut index) = (Vec::new(), 1);
    for grant in grants {
        let stored = cx.state()?.record::<Grant>(&grant.key());
        if stored.is_some_and(|stored| stored.value == grant) {
            index = cx.server()?.delete_record::<Grant>(&grant.key()).await.map_err(acl_error)?;
            revoked.push(grant);
        }
    }
    if revoked.is_empty() {
        return Err(HttpError::not_found("grant not found"));
    }
    response::indexed(query, index, &revoked)
}
