//! ◇ `/.well-known/…`: what others need to check the tokens of tasks. Anybody may read it.

use std::time::Duration;

use axum::http::{HeaderValue, Method, header};
use serde_json::json;

use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, Answer};

/// How long the keys may be kept. A new root key signs at once unless it is published first, so not for long.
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
