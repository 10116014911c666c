//! `/.well-known/…`: the public keys and OIDC discovery document for verifying workload identities.
//! Needs no token.

use std::time::Duration;

use axum::http::{HeaderValue, Method, header};
use serde_json::json;

use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};

/// Cache lifetime of the key set. It is short because a new root key signs immediately unless it is
/// prepublished.
const JWKS_MAX_AGE: Duration = Duration::from_mins(5);

/// `/.well-known/<name>`.
pub(crate) async fn route(
    cx: &Context,
    method: &Method,
    name: &str,
    query: &Query,
) -> HandlerResult {
    match name {
        "jwks.json" | "openid-configuration" if *method != Method::GET => {
            Err(HttpError::invalid_method())
        }
        "jwks.json" => keys(cx, query).await,
        "openid-configuration" => discovery(cx, query),
        _ => Err(HttpError::unknown_path()),
    }
}

async fn keys(cx: &Context, query: &Query) -> HandlerResult {
    let (index, keys) = cx.server()?.public_keys().await?;
    let mut response = response::indexed(query, index, &json!({ "keys": keys }))?;
    let cache_control = HeaderValue::from_str(&format!("max-age={}", JWKS_MAX_AGE.as_secs()));
    response
        .headers_mut()
        .extend(cache_control.map(|cache_control| (header::CACHE_CONTROL, cache_control)));
    Ok(response)
}

fn discovery(cx: &Context, query: &Query) -> HandlerResult {
    let Some(issuer) = cx.server()?.issuer() else {
        return Err(HttpError::not_found("OIDC Discovery endpoint disabled"));
    };
    let document = json!({
        "issuer": issuer,
        "jwks_uri": format!("{}/.well-known/jwks.json", issuer.trim_end_matches('/')),
        "response_types_supported": ["code"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": ["RS256", "EdDSA"],
    });
    response::plain(query, &document)
}
