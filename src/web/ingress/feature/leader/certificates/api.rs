//! `/v1/ingress/certificates` and `/v1/ingress/ca`. No response contains a key.

use serde::Deserialize;
use serde_json::{Value, json};
use stead_acme::stored::{Certificate, NODE_PREFIX, Own, Record as _, Request, Stored};
use stead_acme::{names, x509};
use stead_feature::{api_error, fail, now};
use stead_http::node_api::NodeApiResult;
use stead_server::Server;
use stead_sys::error::ErrorKind;
use stead_sys::text::excerpt;

use crate::feature::{Ingress, variables};

const MAX_OWN_CERTIFICATES: usize = 200;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Upload {
    chain: String,
    key: String,
}

/// Returns the certificate of the local CA.
pub(crate) async fn ca(server: &Server) -> NodeApiResult<Value> {
    Ok(json!({"Certificate": super::open_local_ca(server).await?.pair.chain}))
}

pub(crate) fn list(server: &Server) -> NodeApiResult<Value> {
    Ok(json!(read(server)?.summaries(now())))
}

pub(crate) async fn add(server: &Server, upload: &Upload) -> NodeApiResult<Value> {
    let stored = read(server)?;
    let own = x509::read_own(&upload.chain, &upload.key, now());
    let own = own.map_err(|cause| fail(ErrorKind::Invalid, cause.to_string()))?;
    if stored.own.len() >= MAX_OWN_CERTIFICATES && !stored.own.contains_key(own.name()) {
        let text = format!("at most {MAX_OWN_CERTIFICATES} certificates can be added");
        return Err(fail(ErrorKind::Invalid, text));
    }
    put(server, own.encode()).await?;
    Ok(json!(stored.summary(own.name(), Some(&own.0), now())))
}

pub(crate) async fn renew(ingress: &Ingress, name: &str, if_due: bool) -> NodeApiResult<Value> {
    let server = ingress.server()?;
    if !ingress.settings().enabled {
        return Err(fail(ErrorKind::Invalid, "the ingress is disabled"));
    }
    let (stored, name) = (read(server)?, &names::normalize(name));
    let Some(managed) = stored.managed_name(name) else {
        if stored.own.values().any(|own| own.0.covers(name)) {
            let text = "stead cannot renew a certificate that was added; hint: replace it with \
                        `stead ingress cert add`";
            return Err(fail(ErrorKind::Invalid, text.to_owned()));
        }
        let text = format!("no route has an automatic certificate for {:?}", excerpt(name));
        return Err(fail(ErrorKind::NotFound, text));
    };
    put(server, Request { name: managed.to_owned(), if_due }.encode()).await?;
    Ok(json!(stored.summary(managed, stored.issued.get(managed), now())))
}

/// Deletes the operator's certificate of that name, or else the automatic one.
pub(crate) async fn delete(server: &Server, name: &str) -> NodeApiResult<Value> {
    let (stored, name) = (read(server)?, &names::normalize(name));
    let (path, certificate) = match (stored.own.get(name), stored.issued.get(name)) {
        (Some(own), _) => (Own::path_of(name), &own.0),
        (None, Some(issued)) => (Certificate::path_of(name), issued),
        (None, None) => {
            let text = format!(
                "no certificate is stored under {:?}; hint: `stead ingress cert list` shows the names",
                excerpt(name)
            );
            return Err(fail(ErrorKind::NotFound, text));
        }
    };
    variables(server).delete(&path).await.map_err(|error| api_error(&error))?;
    Ok(json!(stored.summary(name, Some(certificate), now())))
}

async fn put(server: &Server, variable: (String, stead_acme::stored::Items)) -> NodeApiResult<()> {
    variables(server).put(&variable.0, variable.1).await.map_err(|error| api_error(&error))
}

fn read(server: &Server) -> NodeApiResult<Stored> {
    super::read(server, NODE_PREFIX).map_err(|error| api_error(&error))
}
