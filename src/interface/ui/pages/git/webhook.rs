//! Passes a webhook to the API, because the UI's public host name serves nothing but `/ui`.
//!
//! A delivery has neither a session nor a CSRF token. The API checks its signature.

use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use stead_api_client::v1;

use crate::api::Api;
use crate::context::Ui;
use crate::limits::Caller;
use crate::link;

pub(crate) const PATTERN: &str = "git/*/webhook";
const PROOF_HEADERS: [&str; 4] =
    ["x-hub-signature-256", "x-forgejo-signature", "x-gitea-signature", "x-gitlab-token"];
const MAX_BYTES: usize = 4 << 20;
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// `repository` is `NAME@NAMESPACE`.
pub(crate) async fn serve(ui: &Ui, request: &Parts, repository: &str, body: Body) -> Response {
    let proofs = proofs(request);
    if proofs.is_empty() {
        return (StatusCode::FORBIDDEN, "The delivery is not signed. Set the webhook's secret.")
            .into_response();
    }
    let declared = body.size_hint().upper().and_then(|size| usize::try_from(size).ok());
    let read = async {
        let permit =
            ui.limits.form(Caller::Anonymous, declared.unwrap_or(MAX_BYTES).min(MAX_BYTES)).await;
        (axum::body::to_bytes(body, MAX_BYTES).await, permit)
    };
    let Ok((Ok(payload), _permit)) = tokio::time::timeout(READ_TIMEOUT, read).await else {
        return (StatusCode::BAD_REQUEST, "The payload is incomplete, or larger than 4 MiB.")
            .into_response();
    };
    let api = Api::new(ui.api.clone(), None, request.extensions.clone());
    let target = super::at(link::split_namespace(repository), v1::deliver_webhook).target();
    let mut refusal = StatusCode::FORBIDDEN.into_response();
    for proof in proofs {
        let delivery = Body::from([proof.as_bytes(), &payload[..]].concat());
        match async { api.send(api.request(Method::PUT, &target, delivery)?).await }.await {
            Ok(_) => return (StatusCode::ACCEPTED, "Accepted").into_response(),
            Err(error) => refusal = (error.status, error.message).into_response(),
        }
    }
    refusal
}

/// Returns the text before the payload for each proof. GitLab can send both its secret token and a
/// signature, which also covers the delivery's ID and time.
fn proofs(request: &Parts) -> Vec<String> {
    let header = |name: &str| request.headers.get(name)?.to_str().ok();
    let plain = PROOF_HEADERS.into_iter().find_map(header).map(|proof| format!("{proof}\n"));
    let standard = header("webhook-signature").and_then(|proof| {
        Some(format!("{proof}\n{}.{}.", header("webhook-id")?, header("webhook-timestamp")?))
    });
    plain.into_iter().chain(standard).collect()
}
