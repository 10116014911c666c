//! The routes of the socket that the ingress proxy calls: the web UI, and checks of logins.
//!
//! The API is not among them. Requests come from the internet, so they have no peer address that
//! could count as local, and the anonymous policy does not apply to them.

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{Extensions, HeaderValue, Request, StatusCode};
use axum::response::{IntoResponse as _, Response};
use serde_json::json;
use stead_api_client::v1;
use stead_model::acl::{Acl, Capability, Permission};
use stead_routes::login_message::{CHECK_PATH, Check, User, Verdict};
use stead_routes::middleware::login::Access;
use stead_view::AclToken;
use tower::ServiceExt as _;

use crate::api::Api;
use crate::error::{Result, UiError};
use crate::html::format;
use crate::session::SiteKey;
use crate::{assets, response};

/// Marks a request for the UI's host name. Setting it can only reduce a caller's permissions.
pub(crate) const HEADER: &str = "x-stead-ui-host";
const MAX_CHECK_BYTES: usize = 64 * 1024;
/// Longer names are cut, because a cookie holds them.
const MAX_NAME_CHARS: usize = 256;

#[derive(Debug, Clone)]
struct Routes {
    anonymous: Api,
    ui: Router,
    key: SiteKey,
}

/// Returns the routes of the socket. `ui` is the result of [`mount`](crate::mount).
pub fn ingress_routes(api: Router, ui: Router, key: SiteKey) -> Router {
    let anonymous = Api::new(api, None, Extensions::new());
    Router::new().fallback(handle).with_state(Routes { anonymous, ui, key })
}

async fn handle(State(routes): State<Routes>, request: Request<Body>) -> Response {
    let result = match request.uri().path() {
        CHECK_PATH => routes.check(request.into_body()).await.map(|it| response::json(&json!(it))),
        path if path == "/ui" || path.starts_with("/ui/") => routes.serve_ui(request).await,
        _ => Err(UiError::not_found("Only the web UI is served here.")),
    };
    result.unwrap_or_else(|error| (error.status, error.message).into_response())
}

impl Routes {
    async fn has_acls(&self) -> Result<bool> {
        // The cause may name the servers, and the caller has not logged in.
        let acl = self.anonymous.acl().await.map_err(|_| {
            UiError::new(StatusCode::SERVICE_UNAVAILABLE, "This agent cannot reach its servers.")
        })?;
        Ok(acl != Acl::Everything)
    }

    async fn serve_ui(&self, mut request: Request<Body>) -> Result<Response> {
        if !request.uri().path().starts_with(assets::PREFIX) && !self.has_acls().await? {
            let text = "The web UI is not served on this host name while ACLs are disabled.";
            return Err(UiError::new(StatusCode::SERVICE_UNAVAILABLE, text));
        }
        request.headers_mut().insert(HEADER, HeaderValue::from_static("1"));
        request.headers_mut().insert("x-forwarded-proto", HeaderValue::from_static("https"));
        let Ok(response) = self.ui.clone().oneshot(request).await;
        Ok(response)
    }

    /// Fails if the servers cannot decide.
    async fn check(&self, body: Body) -> Result<Verdict> {
        let body = axum::body::to_bytes(body, MAX_CHECK_BYTES).await.unwrap_or_default();
        let check: Check = stead_sys::json::from_slice(&body)
            .map_err(|error| UiError::invalid(format!("Invalid check: {error}.")))?;
        let secret = match &check.encrypted_for {
            Some(authority) => self.key.redeem(authority, &check.token).await?,
            None => Some(check.token.into()),
        };
        // The API takes a blank token for none.
        let secret = secret.filter(|secret| !secret.reveal().trim().is_empty());
        if secret.is_none() || !self.has_acls().await? {
            return Ok(Verdict::Invalid);
        }
        let api = self.anonymous.with_token(secret);
        // The leader answers this, and does not find a workload identity.
        let Some(token) = api.optional(v1::own_token()).await? else {
            return Ok(Verdict::Invalid);
        };
        if !admits(&check.access, &api.acl().await?, &token) {
            return Ok(Verdict::Forbidden);
        }
        let name = if token.name.trim().is_empty() { &token.accessor_id } else { &token.name };
        let expires = Some(format::nanos(&token.expiration_time) / 1_000_000_000);
        Ok(Verdict::Allowed(User {
            name: format::truncate(name, MAX_NAME_CHARS),
            expires: expires.filter(|seconds| *seconds > 0),
        }))
    }
}

fn admits(access: &Access, acl: &Acl, token: &AclToken) -> bool {
    let Acl::Limited { policies, .. } = acl else { return true };
    if access.policies.is_empty() && access.roles.is_empty() {
        return acl.allows(Permission::In(&access.namespace, &[Capability::ReadJob]));
    }
    policies.iter().any(|policy| access.policies.contains(&policy.name))
        || token.roles.iter().any(|role| access.roles.contains(&role.name))
}
