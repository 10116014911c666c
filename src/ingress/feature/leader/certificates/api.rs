//! `/v1/ingress/certificates` and `/v1/ingress/ca`. No response contains a key.

use serde::Deserialize;
use serde_json::{Value, json};
use stead_acme::stored::{Certificate, NODE_PREFIX, Own, Record as _, Request, Stored};
use stead_acme::{names, x509};
use stead_http::feature_api::FeatureRequest;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_sys::error::ErrorKind;
use stead_sys::text::excerpt;

use crate::agent::features::decode;
use crate::agent::ingress::store::Store;
use crate::agent::ingress::{Ingress, api_error, now};

const MAX_OWN_CERTIFICATES: usize = 200;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Upload {
    chain: String,
    key: String,
}

/// Serves any of the routes.
pub(in crate::agent::ingress) async fn serve(
    ingress: &Ingress,
    request: &FeatureRequest<'_>,
) -> NodeApiResult<Value> {
    let store = Store(ingress.server()?.clone());
    if request.path == "ingress/ca" {
        return Ok(json!({"Certificate": super::open_local_ca(&store).await?.pair.chain}));
    }
    let stored = super::read(&store, NODE_PREFIX).map_err(|error| api_error(&error))?;
    let name = names::normalize(request.param("name"));
    match (request.method.as_str(), request.path) {
        ("PUT", "ingress/certificates") => add(&store, &stored, &decode(request.body)?).await,
        ("PUT", _) if !ingress.settings().enabled => {
            Err(error(ErrorKind::Invalid, "the ingress is disabled".to_owned()))
        }
        ("PUT", _) => renew(&store, &stored, &name, request.param("if_due") == "true").await,
        ("DELETE", _) => delete(&store, &stored, &name).await,
        _ => Ok(json!(stored.summaries(now()))),
    }
}

async fn add(store: &Store, stored: &Stored, upload: &Upload) -> NodeApiResult<Value> {
    let own = x509::read_own(&upload.chain, &upload.key, now());
    let own = own.map_err(|cause| error(ErrorKind::Invalid, cause.to_string()))?;
    if stored.own.len() >= MAX_OWN_CERTIFICATES && !stored.own.contains_key(own.name()) {
        let text = format!("at most {MAX_OWN_CERTIFICATES} certificates can be added");
        return Err(error(ErrorKind::Invalid, text));
    }
    put(store, own.encode()).await?;
    Ok(json!(stored.summary(own.name(), Some(&own.0), now())))
}

async fn renew(store: &Store, stored: &Stored, name: &str, if_due: bool) -> NodeApiResult<Value> {
    let Some(managed) = stored.managed_name(name) else {
        if stored.own.values().any(|own| own.0.covers(name)) {
            let text = "stead cannot renew a certificate that was added; hint: replace it with \
                        `stead ingress cert add`";
            return Err(error(ErrorKind::Invalid, text.to_owned()));
        }
        let text = format!("no route has an automatic certificate for {:?}", excerpt(name));
        return Err(error(ErrorKind::NotFound, text));
    };
    put(store, Request { name: managed.to_owned(), if_due }.encode()).await?;
    Ok(json!(stored.summary(managed, stored.issued.get(managed), now())))
}

/// Deletes the operator's certificate of that name, or else the automatic one.
async fn delete(store: &Store, stored: &Stored, name: &str) -> NodeApiResult<Value> {
    let (path, certificate) = match (stored.own.get(name), stored.issued.get(name)) {
        (Some(own), _) => (Own::path_of(name), &own.0),
        (None, Some(issued)) => (Certificate::path_of(name), issued),
        (None, None) => {
            let text = format!(
                "no certificate is stored under {:?}; hint: `stead ingress cert list` shows the names",
                excerpt(name)
            );
            return Err(error(ErrorKind::NotFound, text));
        }
    };
    store.delete(&path).await.map_err(|error| api_error(&error))?;
    Ok(json!(stored.summary(name, Some(certificate), now())))
}

async fn put(store: &Store, variable: (String, stead_acme::stored::Items)) -> NodeApiResult<()> {
    store.put(&variable.0, variable.1).await.map_err(|error| api_error(&error))
}

fn error(kind: ErrorKind, text: String) -> NodeApiError {
    NodeApiError { kind, text }
}
