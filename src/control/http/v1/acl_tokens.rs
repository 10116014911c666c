//! `/v1/acl/token…` and `/v1/acl/bootstrap`. A token's secret is returned only to management tokens
//! and to the token itself. That of a user's token is never returned.

use axum::body::Bytes;
use serde::Deserialize;
use serde_json::{Value, json};
use stead_api::acl::{self, TokenRequest};
use stead_model::acl::{ANONYMOUS, AclToken, Permission, RoleLink, Secret, TokenType};
use stead_model::reason::Refusal;
use stead_model::{Index, Timestamp};
use stead_state::{AclChange, RowKey, State, Table, Topic};
use stead_sys::error::ErrorKind;
use stead_sys::sort::Order as _;
use stead_sys::{clock, ids};

use super::acl::{acl_error, apply_change};
use super::{crud, view};
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};
use crate::{blocking_query, body};

/// Body of `PUT /v1/acl/bootstrap`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct BootstrapRequest {
    /// Secret of the new token. Generated if empty.
    bootstrap_secret: Secret,
}

/// Creates the first management token.
pub(crate) async fn bootstrap(cx: &Context, query: &Query, body: &Bytes) -> HandlerResult {
    let BootstrapRequest { bootstrap_secret: chosen } = body::decode_or_default(body)?;
    if !chosen.reveal().is_empty() && !is_uuid(chosen.reveal()) {
        return Err(HttpError::bad_request("invalid acl token"));
    }
    let secret_id = if chosen.reveal().is_empty() { ids::uuid().into() } else { chosen };
    let token = AclToken {
        accessor_id: ids::uuid(),
        secret_id,
        name: "Bootstrap Token".to_owned(),
        kind: TokenType::Management,
        global: true,
        create_time: Timestamp(clock::unix_nanos()),
        ..AclToken::default()
    };
    let token = AclToken { hash: Some(hash(&token)), ..token };
    let accessor = token.accessor_id.clone();
    let index = cx.server()?.bootstrap_acl(token).await.map_err(acl_error)?;
    token_response(cx, query, index, &accessor)
}

fn is_uuid(text: &str) -> bool {
    let parts: Vec<usize> = text.split('-').map(str::len).collect();
    parts == [8, 4, 4, 4, 12] && text.chars().all(|c| c == '-' || c.is_ascii_hexdigit())
}

/// Hashes the mutable fields. The secret is not included.
pub(super) fn hash(token: &AclToken) -> String {
    crud::hash(&json!([token.name, token.kind, token.policies, token.roles, token.global]))
}

/// Replaces the derived management token on all servers.
pub(crate) async fn rotate(cx: &Context) -> HandlerResult {
    cx.server()?.rotate_management_token().await.map(response::empty).map_err(acl_error)
}

/// Returns Nomad's response to `path`, which follows `/v1/acl/`, when ACLs are disabled.
pub(crate) fn acls_disabled(path: &str, query: &Query) -> HandlerResult {
    match path {
        "policy/self" => Err(HttpError::nomad(ErrorKind::Denied, "Permission denied")),
        "identity/client-introduction-token" => super::not_applicable::introduction_token(),
        "token/self" => placeholder_token(query, "acls-disabled", "ACLs disabled token", &[]),
        _ => Err(HttpError::bad_request(Refusal::AclDisabled.text())),
    }
}

pub(crate) async fn delete(cx: &Context, accessor: &str) -> HandlerResult {
    apply_change(cx, AclChange::DeleteTokens(vec![accessor.to_owned()])).await.map(response::empty)
}

/// Returns a token with the current names of its roles and without deleted roles.
pub(super) fn token_view(state: &State, token: &AclToken) -> Value {
    let roles = state.roles_of(token).into_iter();
    let roles = roles.map(|role| RoleLink { id: role.id.clone(), name: role.name.clone() });
    let secret_id = if token.is_of_user() { Secret::default() } else { token.secret_id.clone() };
    view::value(&AclToken { roles: roles.collect(), secret_id, ..token.clone() })
}

pub(crate) async fn list(cx: &Context, query: &Query) -> HandlerResult {
    let prefix = query.text("prefix").to_owned();
    let only_global = query.flag("global", false)?;
    blocking_query::rows(cx, query, &[Topic::Table(Table::AclTokens)], |state| {
        let tokens = state.acl_tokens().filter(|token| {
            token.accessor_id.starts_with(&prefix) && (token.global || !only_global)
        });
        let mut tokens: Vec<_> = tokens.collect();
        tokens.order_by_key(|token| (token.create_index, &token.accessor_id));
        let rows = tokens.into_iter().map(|token| {
            let mut stub = token_view(state, token);
            for secret in ["SecretID", "ExpirationTTL"] {
                stub.as_object_mut().and_then(|stub| stub.remove(secret));
            }
            (format!("{}.{}", token.create_index, token.accessor_id), stub)
        });
        (state.table_index(Table::AclTokens), rows.collect())
    })
    .await
}

/// Responds with a placeholder token, for a caller without a token.
fn placeholder_token(
    query: &Query,
    accessor: &str,
    name: &str,
    policies: &[&str],
) -> HandlerResult {
    let token = AclToken {
        accessor_id: accessor.to_owned(),
        name: name.to_owned(),
        policies: policies.iter().map(|policy| (*policy).to_owned()).collect(),
        ..AclToken::default()
    };
    response::indexed(query, 1, &token)
}

/// Returns the caller's token. As in Nomad, a workload identity is not found.
pub(crate) async fn read_self(cx: &Context, query: &Query) -> HandlerResult {
    let secret = query.principal().token.reveal();
    if secret.is_empty() {
        return placeholder_token(query, ANONYMOUS, "Anonymous Token", &[ANONYMOUS]);
    }
    let topic = Topic::Table(Table::AclTokens);
    blocking_query::object(cx, query, &[topic], NOT_FOUND, |state| {
        if let Some(token) = state.acl_token_of(secret) {
            return (token.modify_index, Some(token_view(state, token)));
        }
        let root = query
            .allows(Permission::Management)
            .then(|| view::value(&derived_management_token(secret)));
        (state.table_index(Table::AclTokens).max(1), root)
    })
    .await
}

/// Describes the management token that is derived from the server key and is not stored in the
/// state.
fn derived_management_token(secret: &str) -> AclToken {
    AclToken {
        accessor_id: "root".to_owned(),
        secret_id: secret.to_owned().into(),
        name: "Derived management token (root on a server)".to_owned(),
        kind: TokenType::Management,
        global: true,
        ..AclToken::default()
    }
}

const NOT_FOUND: &str = "ACL token not found";

pub(crate) async fn read_token(cx: &Context, query: &Query, accessor: &str) -> HandlerResult {
    let state = cx.state()?;
    let caller = state.acl_token_of(query.principal().token.reveal());
    if caller.is_none_or(|caller| caller.accessor_id != accessor) {
        query.require(Permission::Management)?;
    }
    let topic = Topic::Row(RowKey::AclToken(accessor.into()));
    blocking_query::object(cx, query, &[topic], NOT_FOUND, |state| {
        match state.acl_token(accessor) {
            Some(token) => (token.modify_index, Some(token_view(state, token))),
            None => (state.table_index(Table::AclTokens).max(1), None),
        }
    })
    .await
}

/// Creates a token, or updates the token that the path names. A request that names a new token and
/// has its secret uploads that token.
pub(crate) async fn put(
    cx: &Context,
    query: &Query,
    accessor: &str,
    body: &Bytes,
) -> HandlerResult {
    let request: TokenRequest = body::decode_small(body)?;
    if !accessor.is_empty() && request.accessor_id != accessor {
        return Err(HttpError::bad_request("ACL token accessor does not match request path"));
    }
    let existing = cx.state()?.acl_token(accessor).cloned();
    let is_upload =
        !accessor.is_empty() && existing.is_none() && !request.secret_id.reveal().is_empty();
    if is_upload {
        check_upload(&request)?;
    }
    let (new, now) = ((ids::uuid(), ids::uuid()), Timestamp(clock::unix_nanos()));
    let ttl_bounds = cx.acl().unwrap_or_default().lifetime;
    let token = acl::token(request, new, ttl_bounds, now).map_err(HttpError::bad_request)?;
    // An update without a TTL keeps the current one.
    let ttl = &token.expiration_ttl;
    if existing.is_some_and(|existing| !ttl.is_empty() && *ttl != existing.expiration_ttl) {
        return Err(invalid_token("cannot update expiration TTL"));
    }
    let token = AclToken { hash: Some(hash(&token)), ..token };
    let id = token.accessor_id.clone();
    let token = Box::new(token);
    let change = if accessor.is_empty() || is_upload {
        AclChange::AddToken(token)
    } else {
        AclChange::UpdateToken(token)
    };
    let index = apply_change(cx, change).await?;
    token_response(cx, query, index, &id)
}

fn check_upload(request: &TokenRequest) -> Result<(), HttpError> {
    let (accessor, secret) = (request.accessor_id.as_str(), request.secret_id.reveal());
    if !is_uuid(accessor) || !is_uuid(secret) {
        return Err(invalid_token("accessor ID and secret ID must be UUIDs"));
    }
    // Accessor IDs are not secret.
    if accessor.eq_ignore_ascii_case(secret) {
        return Err(invalid_token("accessor ID and secret ID must differ"));
    }
    Ok(())
}

fn invalid_token(reason: &str) -> HttpError {
    let errors = stead_sys::error::multierror(&[reason.to_owned()]);
    HttpError::bad_request(format!("token 0 invalid: {errors}"))
}

pub(super) fn token_response(
    cx: &Context,
    query: &Query,
    index: Index,
    accessor: &str,
) -> HandlerResult {
    let state = cx.state()?;
    response::indexed(
        query,
        index,
        &state.acl_token(accessor).map(|token| token_view(&state, token)),
    )
}
