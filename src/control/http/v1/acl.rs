//! `/v1/acl/…`: policies and roles. Tokens are in `acl_tokens`.
//!
//! The read routes require no permission. Their handlers show a client token only its own policies
//! and roles.

use std::sync::Arc;

use axum::body::Bytes;
use serde_json::{Value, json};
use stead_api::acl::{self, PolicyRequest, RoleRequest};
use stead_model::Index;
use stead_model::acl::{Acl, AclPolicy, AclRole, Permission};
use stead_server::ServerError;
use stead_state::{AclChange, RowKey, State, Table, Topic};
use stead_sys::error::ErrorKind;
use stead_sys::watchdog;
use tokio::sync::Semaphore;

use super::{crud, view};
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};
use crate::{blocking_query, body};

/// Maps a server error. As in Nomad, an invalid ACL object is a 400.
pub(crate) fn acl_error(error: ServerError) -> HttpError {
    match error.kind() {
        ErrorKind::Invalid => HttpError::bad_request(error.to_string()),
        _ => HttpError::from(error),
    }
}

/// Returns whether the caller's token has the policy.
fn has_policy(query: &Query, name: &str) -> bool {
    match &query.principal().acl {
        Acl::Everything => true,
        Acl::Limited { policies, .. } => policies.iter().any(|policy| policy.name == name),
    }
}

/// Returns the list stub of a policy.
fn stub(policy: &AclPolicy) -> Value {
    json!({
        "Name": policy.name,
        "Description": policy.description,
        "JobACL": policy.job_acl,
        "Hash": policy.hash,
        "CreateIndex": policy.create_index,
        "ModifyIndex": policy.modify_index,
    })
}

pub(crate) async fn policies(cx: &Context, query: &Query) -> HandlerResult {
    let prefix = query.text("prefix").to_owned();
    blocking_query::rows(cx, query, &[Topic::Table(Table::AclPolicies)], |state| {
        let visible = state
            .acl_policies()
            .filter(|policy| policy.name.starts_with(&prefix) && has_policy(query, &policy.name));
        let rows = visible.map(|policy| (policy.name.clone(), stub(policy))).collect();
        (state.table_index(Table::AclPolicies), rows)
    })
    .await
}

/// Lists the caller's policies. As in Nomad, the response is null if there are none.
pub(crate) async fn own_policies(cx: &Context, query: &Query) -> HandlerResult {
    blocking_query::value(cx, query, &[Topic::Table(Table::AclPolicies)], |state| {
        let own = match &query.principal().acl {
            Acl::Everything => Vec::new(),
            Acl::Limited { policies, .. } => policies.iter().map(|own| stub(own)).collect(),
        };
        let json = if own.is_empty() { Value::Null } else { own.into() };
        (state.table_index(Table::AclPolicies), json)
    })
    .await
}

pub(crate) async fn read_policy(cx: &Context, query: &Query, name: &str) -> HandlerResult {
    if !has_policy(query, name) {
        query.require(Permission::Management)?;
    }
    let topic = Topic::Row(RowKey::AclPolicy(name.into()));
    blocking_query::object(cx, query, &[topic], "ACL policy not found", |state| {
        match state.acl_policy(name) {
            Some(policy) => (policy.modify_index, Some(policy_view(policy))),
            None => (state.table_index(Table::AclPolicies).max(1), None),
        }
    })
    .await
}

pub(crate) async fn delete_policy(cx: &Context, name: &str) -> HandlerResult {
    apply_change(cx, AclChange::DeletePolicy(name.to_owned())).await.map(response::empty)
}

/// Returns the full policy, including the fields that Nomad's HCL parser adds.
fn policy_view(policy: &AclPolicy) -> Value {
    let mut json = view::value(policy);
    json["RulesJSON"]["Raw"] = policy.source.clone().into();
    json["RulesJSON"]["Sentinel"] = Value::Null;
    json["RulesJSON"]["ExtraKeysHCL"] = Value::Null;
    json
}

pub(crate) async fn put_policy(cx: &Context, name: &str, body: &Bytes) -> HandlerResult {
    static SLOTS: Semaphore = Semaphore::const_new(1);
    let request: PolicyRequest = body::decode(body)?;
    if request.name != crate::query::unescape(name) {
        return Err(HttpError::bad_request("ACL policy name does not match request path"));
    }
    let rules = request.rules.clone();
    let parsed = watchdog::cancellable(&SLOTS, move || stead_jobspec::parse_policy(&rules)).await;
    let parsed = parsed.map_err(|error| HttpError::from_error(ErrorKind::Internal, &error))?;
    let parsed = parsed.map_err(|error| stead_jobspec::format_error(&error).trim_end().to_owned());
    let mut policy = acl::policy(request, parsed).map_err(HttpError::bad_request)?;
    policy.hash = crud::hash(&view::value(&policy));
    apply_change(cx, AclChange::PutPolicy(Box::new(policy))).await.map(response::empty)
}

/// Applies an ACL change and returns its Raft index.
pub(crate) async fn apply_change(cx: &Context, change: AclChange) -> Result<Index, HttpError> {
    cx.server()?.change_acl(change).await.map_err(acl_error)
}

/// Returns whether the caller may see a role, which requires having all of its policies.
fn can_see_role(query: &Query, role: &AclRole) -> bool {
    role.policies.iter().all(|link| has_policy(query, &link.name))
}

/// Returns a role without its deleted policies, as Nomad does.
fn role_value(state: &State, role: &AclRole) -> Value {
    let mut role = role.clone();
    role.policies.retain(|link| state.acl_policy(&link.name).is_some());
    view::value(&role)
}

pub(crate) async fn roles(cx: &Context, query: &Query) -> HandlerResult {
    let prefix = query.text("prefix").to_owned();
    blocking_query::rows(cx, query, &[Topic::Table(Table::AclRoles)], |state| {
        let visible = state.acl_roles().filter(|role| role.id.starts_with(&prefix));
        let visible = visible.filter(|role| can_see_role(query, role));
        let rows = visible.map(|role| (role.id.clone(), role_value(state, role))).collect();
        (state.table_index(Table::AclRoles), rows)
    })
    .await
}

pub(crate) async fn read_role(cx: &Context, query: &Query, id: &str) -> HandlerResult {
    find_role(cx, query, |state| state.acl_role(id).cloned()).await
}

pub(crate) async fn read_role_by_name(cx: &Context, query: &Query, name: &str) -> HandlerResult {
    find_role(cx, query, |state| state.acl_role_named(name).cloned()).await
}

/// A role that the caller may not see is reported as not found.
async fn find_role(
    cx: &Context,
    query: &Query,
    find: impl Fn(&State) -> Option<Arc<AclRole>> + Sync,
) -> HandlerResult {
    let topic = Topic::Table(Table::AclRoles);
    blocking_query::object(cx, query, &[topic], "ACL role not found", |state| {
        match find(state).filter(|role| can_see_role(query, role)) {
            Some(role) => (role.modify_index, Some(role_value(state, &role))),
            None => (state.table_index(Table::AclRoles).max(1), None),
        }
    })
    .await
}

pub(crate) async fn delete_role(cx: &Context, id: &str) -> HandlerResult {
    apply_change(cx, AclChange::DeleteRole(id.to_owned())).await.map(response::empty)
}

pub(crate) async fn put_role(cx: &Context, query: &Query, id: &str, body: &Bytes) -> HandlerResult {
    let request: RoleRequest = body::decode_small(body)?;
    if !id.is_empty() && request.id != id {
        return Err(HttpError::bad_request("ACL role ID does not match request path"));
    }
    if !request.id.is_empty() && cx.state()?.acl_role(&request.id).is_none() {
        return Err(HttpError::bad_request(format!("cannot find role {}", request.id)));
    }
    let mut role = acl::role(request, stead_sys::ids::uuid()).map_err(HttpError::bad_request)?;
    role.hash = crud::hash(&view::value(&role));
    let id = role.id.clone();
    let index = apply_change(cx, AclChange::PutRole(Box::new(role))).await?;
    response::indexed(query, index, &cx.state()?.acl_role(&id))
}
