//! `/.well-known/…`: the public keys and OIDC discovery document for verifying workload identities.
//! Needs no token.

use std::time::Duration;

use axum::http::{HeaderValue, Method, header};
use serde_json::json;

use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, Answer};

/// Cache lifetime of the key set. It is short because a new root key signs immediately unless it is
/// prepublished.
const FRESH: Duration = Duration::from_mins(5);

/// `/.well-known/<name>`.
pub(crate) async fn route(cx: &Context, method: &Method, name: &str, query: &Query) -> Answer {
    match name {
        "jwks.json" | "openid-configuration" if *method != Method::GET => Err(HttpError::method()),
        "jwks.json" => keys(cx, query).await,
        "openid-configuration" => discovery(cx, query),
        _ => Err(HttpError::nowhere()),
    }
}

async fn keys(cx: &Context, query: &Query) -> Answer {
    let (index, keys) = cx.server()?.public_keys().await.map_err(HttpError::refused)?;
    let mut response = response::indexed(query, index, &json!({ "keys": keys }))?;
    let fresh = HeaderValue::from_str(&format!("max-age={}", FRESH.as_secs()));
    response.headers_mut().extend(fresh.map(|fresh| (header::CACHE_CONTROL, fresh)));
    Ok(response)
}

fn discovery(cx: &Context, query: &Query) -> Answer {
    let Some(issuer) = cx.server()?.issuer() else {
        return Err(HttpError::not_found("OIDC Discovery endpoint disabled"));
    };
    let told = json!({
        "issuer": issuer,
        "jwks_uri": format!("{}/.well-known/jwks.json", issuer.trim_end_matches('/')),
        "response_types_supported": ["code"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": ["RS256", "EdDSA"],
    });
    response::plain(query, &told)
}
