//! `/v1/acl/…`: policies and roles. Tokens are in `acl_tokens`.
//!
//! The read routes require no permission. Their handlers show a client token only its own policies
//! and roles.

use axum::body::Bytes;
use axum::http::Method;
use serde_json::{Value, json};
use stead_api::acl::{self, PolicyRequest, RoleRequest};
use stead_model::Index;
use stead_model::acl::{Acl, AclPolicy, AclRole, Permission};
use stead_server::ServerError;
use stead_state::{AclChange, RowKey, State, Table, Topic};
use stead_sys::error::ErrorKind;

use super::{acl_tokens, crud, view};
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};
use crate::{blocking_query, body};

pub(crate) async fn route(
    cx: &Context,
    method: &Method,
    path: &str,
    query: &Query,
    body: &Bytes,
) -> HandlerResult {
    let Some(acl) = &cx.acl() else { return acls_disabled(path, query) };
    let write = matches!(*method, Method::PUT | Method::POST);
    match path.split_once('/').unwrap_or((path, "")) {
        ("bootstrap", "") if write => acl_tokens::bootstrap(cx, query, body).await,
        ("rotate", "") if write => {
            cx.server()?.rotate_management_token().await.map(response::empty).map_err(acl_error)
        }
        ("policies", "") if *method == Method::GET => policies(cx, query).await,
        ("policy", "self") if *method == Method::GET => own_policies(cx, query).await,
        ("policy", name) => policy(cx, method, query, name, body).await,
        ("roles", "") if *method == Method::GET => roles(cx, query).await,
        ("role", id) => role(cx, method, query, id, body).await,
        ("auth-methods", "") if *method == Method::GET => response::indexed(query, 1, &json!([])),
        ("tokens" | "token", _) => acl_tokens::route(cx, (acl, method), path, query, body).await,
        (
            "auth-method" | "auth-methods" | "binding-rule" | "binding-rules" | "login" | "oidc"
            | "identity",
            _,
        ) => Err(HttpError::unsupported_feature(path)),
        ("bootstrap" | "rotate" | "policies" | "roles", "") => Err(HttpError::invalid_method()),
        _ => Err(HttpError::unknown_path()),
    }
}

/// Returns Nomad's response when ACLs are disabled.
fn acls_disabled(path: &str, query: &Query) -> HandlerResult {
    match path {
        "policy/self" => Err(HttpError::nomad(ErrorKind::Denied, "Permission denied")),
        "token/self" => {
            acl_tokens::placeholder_token(query, "acls-disabled", "ACLs disabled token", &[])
        }
        _ => Err(HttpError::bad_request("ACL support disabled")),
    }
}

/// Maps a server error. As in Nomad, an invalid ACL object is a 400.
pub(crate) fn acl_error(error: ServerError) -> HttpError {
    match error.kind() {
        ErrorKind::Invalid => HttpError::bad_request(error.to_string()),
        _ => HttpError::from_server(error),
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

async fn policies(cx: &Context, query: &Query) -> HandlerResult {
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
async fn own_policies(cx: &Context, query: &Query) -> HandlerResult {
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

async fn policy(
    cx: &Context,
    method: &Method,
    query: &Query,
    name: &str,
    body: &Bytes,
) -> HandlerResult {
    match *method {
        _ if name.is_empty() => Err(HttpError::bad_request("Missing Policy Name")),
        Method::GET => {
            if !has_policy(query, name) {
                query.require(Permission::Management)?;
            }
            let topic = Topic::Row(RowKey::AclPolicy(name.into()));
            let missing = "ACL policy not found";
            blocking_query::object(cx, query, &[topic], missing, |state| {
                match state.acl_policy(name) {
                    Some(policy) => (policy.modify_index, Some(policy_view(policy))),
                    None => (state.table_index(Table::AclPolicies).max(1), None),
                }
            })
            .await
        }
        Method::PUT | Method::POST => put_policy(cx, name, body).await,
        Method::DELETE => {
            let change = AclChange::DeletePolicy(name.to_owned());
            apply_change(cx, change).await.map(response::empty)
        }
        _ => Err(HttpError::invalid_method()),
    }
}

/// Returns the full policy, including the fields that Nomad's HCL parser adds.
fn policy_view(policy: &AclPolicy) -> Value {
    let mut json = view::value(policy);
    json["RulesJSON"]["Raw"] = policy.source.clone().into();
    json["RulesJSON"]["Sentinel"] = Value::Null;
    json["RulesJSON"]["ExtraKeysHCL"] = Value::Null;
    json
}

async fn put_policy(cx: &Context, name: &str, body: &Bytes) -> HandlerResult {
    let body: PolicyRequest = body::decode(body)?;
    if body.name != crate::query::unescape(name) {
        return Err(HttpError::bad_request("ACL policy name does not match request path"));
    }
    let parsed = stead_jobspec::parse_policy(&body.rules);
    let parsed = parsed.map_err(|error| stead_jobspec::format_error(&error).trim_end().to_owned());
    let mut policy = acl::policy(body, parsed).map_err(HttpError::bad_request)?;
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

async fn roles(cx: &Context, query: &Query) -> HandlerResult {
    let prefix = query.text("prefix").to_owned();
    blocking_query::rows(cx, query, &[Topic::Table(Table::AclRoles)], |state| {
        let visible = state.acl_roles().filter(|role| role.id.starts_with(&prefix));
        let visible = visible.filter(|role| can_see_role(query, role));
        let rows = visible.map(|role| (role.id.clone(), role_value(state, role))).collect();
        (state.table_index(Table::AclRoles), rows)
    })
    .await
}

async fn role(
    cx: &Context,
    method: &Method,
    query: &Query,
    id: &str,
    body: &Bytes,
) -> HandlerResult {
    match *method {
        Method::GET if !id.is_empty() => {
            let name = id.strip_prefix("name/");
            let find = |state: &State| match name {
                Some(name) => state.acl_role_named(name).cloned(),
                None => state.acl_role(id).cloned(),
            };
            // A role that the caller may not see is reported as not found.
            let missing = "ACL role not found";
            let topic = Topic::Table(Table::AclRoles);
            blocking_query::object(cx, query, &[topic], missing, |state| {
                match find(state).filter(|role| can_see_role(query, role)) {
                    Some(role) => (role.modify_index, Some(role_value(state, &role))),
                    None => (state.table_index(Table::AclRoles).max(1), None),
                }
            })
            .await
        }
        Method::PUT | Method::POST => put_role(cx, query, id, body).await,
        Method::DELETE if !id.is_empty() => {
            apply_change(cx, AclChange::DeleteRole(id.to_owned())).await.map(response::empty)
        }
        _ => Err(HttpError::invalid_method()),
    }
}

async fn put_role(cx: &Context, query: &Query, id: &str, body: &Bytes) -> HandlerResult {
    let body: RoleRequest = body::decode(body)?;
    if !id.is_empty() && body.id != id {
        return Err(HttpError::bad_request("ACL role ID does not match request path"));
    }
    if !body.id.is_empty() && cx.state()?.acl_role(&body.id).is_none() {
        return Err(HttpError::bad_request(format!("cannot find role {}", body.id)));
    }
    let mut role = acl::role(body, stead_sys::ids::uuid()).map_err(HttpError::bad_request)?;
    role.hash = crud::hash(&view::value(&role));
    let id = role.id.clone();
    let index = apply_change(cx, AclChange::PutRole(Box::new(role))).await?;
    response::indexed(query, index, &cx.state()?.acl_role(&id))
}
