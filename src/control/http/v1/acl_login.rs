//! `/v1/acl/login`, `/v1/acl/oidc/…` and `/v1/acl/token/onetime…`: routes that issue a token to a
//! caller without one. They write to the state only after the caller's credential is verified.

use axum::body::Bytes;
use serde::Deserialize;
use serde_json::{Value, json};
use stead_login::request::{LoginRequest, OidcRequest};
use stead_login::{Claims, LoginError, Provider};
use stead_model::acl::{AclToken, Denied, Secret};
use stead_server::OneTimeTokenCreated;
use stead_state::AclChange;
use stead_sys::error::ErrorKind;

use super::acl::{acl_error, apply_change};
use super::acl_tokens;
use crate::body;
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};

fn login_error(error: LoginError) -> HttpError {
    tracing::debug!(%error, "login failed");
    match error {
        LoginError::Invalid(text) => HttpError::bad_request(text),
        LoginError::Rejected(text) => HttpError::rejected_credential(text),
        LoginError::Provider(text) => HttpError::nomad(ErrorKind::Unavailable, text),
    }
}

/// Exchanges a JWT for a token.
pub(crate) async fn login(cx: &Context, query: &Query, body: &Bytes) -> HandlerResult {
    let request: LoginRequest = body::decode_small(body)?;
    request.validate().map_err(login_error)?;
    let provider = cx.server()?.identity_provider(&request.auth_method_name).map_err(acl_error)?;
    let claims = provider.verify_jwt(request.login_token.reveal()).await.map_err(login_error)?;
    issue_token(cx, query, &provider, &claims).await
}

/// Starts an OIDC login.
pub(crate) async fn auth_url(cx: &Context, query: &Query, body: &Bytes) -> HandlerResult {
    let (server, request) = (cx.server()?, body::decode_small::<OidcRequest>(body)?);
    request.validate_start().map_err(login_error)?;
    let provider = server.identity_provider(&request.auth_method_name).map_err(acl_error)?;
    let url = provider.auth_url(&server.login_flow_key(), &request).await.map_err(login_error)?;
    response::plain(query, &json!({ "AuthURL": url }))
}

/// Exchanges the code of an OIDC callback for a token.
pub(crate) async fn complete_auth(cx: &Context, query: &Query, body: &Bytes) -> HandlerResult {
    let (server, request) = (cx.server()?, body::decode_small::<OidcRequest>(body)?);
    request.validate_completion().map_err(login_error)?;
    let provider = server.identity_provider(&request.auth_method_name).map_err(acl_error)?;
    let claims = provider.complete_auth(&server.login_flow_key(), &request).await;
    issue_token(cx, query, &provider, &claims.map_err(login_error)?).await
}

async fn issue_token(
    cx: &Context,
    query: &Query,
    provider: &Provider,
    claims: &Claims,
) -> HandlerResult {
    let method = provider.method();
    let token = cx.server()?.token_for_claims(method, claims).map_err(acl_error)?;
    let token = AclToken { hash: Some(acl_tokens::hash(&token)), ..token };
    let accessor = token.accessor_id.clone();
    let index = apply_change(cx, AclChange::AddToken(Box::new(token))).await?;
    let subject = claims.get("sub").and_then(Value::as_str);
    tracing::info!(auth_method = method.name, subject, accessor, "user logged in");
    acl_tokens::token_response(cx, query, index, &accessor)
}

/// Creates a one-time token for the caller's token.
pub(crate) async fn create_one_time_token(cx: &Context, query: &Query) -> HandlerResult {
    let secret = query.principal().token.reveal();
    if secret.is_empty() {
        let text = "acl token lookup failed: missing secret id";
        return Err(HttpError::nomad(ErrorKind::Internal, text));
    }
    let Some(caller) = cx.state()?.acl_token_of(secret).cloned() else {
        return Err(HttpError::bad_request(
            "a one-time token needs a stored ACL token, not the derived management token or a \
             workload identity; hint: run `stead ui`, or pass a token from `stead acl token create`",
        ));
    };
    let created = cx.server()?.create_one_time_token(&caller.accessor_id).await;
    let OneTimeTokenCreated { index, secret, token } = created.map_err(acl_error)?;
    let token = json!({
        "OneTimeSecretID": secret,
        "AccessorID": token.accessor_id,
        "ExpiresAt": token.expires_at.rfc3339(),
        "CreateIndex": index,
        "ModifyIndex": index,
    });
    response::indexed(query, index, &json!({ "Index": index, "OneTimeToken": token }))
}

/// Body of `PUT /v1/acl/token/onetime/exchange`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ExchangeRequest {
    #[serde(rename = "OneTimeSecretID")]
    secret: Secret,
}

/// Exchanges a one-time token for its ACL token.
pub(crate) async fn exchange(cx: &Context, query: &Query, body: &Bytes) -> HandlerResult {
    let ExchangeRequest { secret } = body::decode_small(body)?;
    let exchanged = cx.server()?.exchange_one_time_token(&secret).await.map_err(acl_error)?;
    let (index, token) = exchanged.ok_or_else(|| {
        HttpError::denied(&Denied("the one-time token is unknown, used or expired".to_owned()))
    })?;
    let token = acl_tokens::token_view(&*cx.state()?, &token);
    response::indexed(query, index, &json!({ "Index": index, "Token": token }))
}
