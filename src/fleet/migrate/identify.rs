//! Identifies the servers with requests that carry no token, so that a token goes only to the kind
//! of server that it is meant for.

use std::collections::BTreeSet;

use crate::api::{self, ApiError, Reader};

/// Returns whether the server is a stead agent. Nomad lacks the route.
pub async fn is_stead(server: Reader<'_>) -> Result<bool, ApiError> {
    Ok(matches!(server.status("/v1/jobs/health").await?, 200 | 403)
        && matches!(server.status("/v1/agent/health").await?, 200 | 500))
}

/// Returns whether two agents belong to one cluster, by the IDs of their public keys.
pub async fn is_same_cluster(a: Reader<'_>, b: Reader<'_>) -> Result<bool, ApiError> {
    Ok(!key_ids(a).await?.is_disjoint(&key_ids(b).await?))
}

async fn key_ids(server: Reader<'_>) -> Result<BTreeSet<String>, ApiError> {
    let set = api::reached(server.get("/.well-known/jwks.json").await)?.unwrap_or_default();
    Ok(api::items(&set["keys"]).iter().map(|key| api::text(&key["kid"]).to_owned()).collect())
}

/// Returns whether the server has Nomad's API. Consul and Vault lack the route.
pub async fn is_nomad(server: Reader<'_>) -> Result<bool, ApiError> {
    Ok(api::reached(server.get("/v1/regions").await)?.is_ok_and(|regions| regions.is_array()))
}

/// Returns whether the server has Consul's API.
pub async fn is_consul(server: Reader<'_>) -> Result<bool, ApiError> {
    let datacenters = api::reached(server.get("/v1/catalog/datacenters").await)?;
    Ok(datacenters.is_ok_and(|names| names.is_array()))
}

/// Returns whether the server is the Consul-compatible listener of a stead agent.
pub async fn is_built_in_consul(server: Reader<'_>) -> Result<bool, ApiError> {
    let info = api::reached(server.get("/v1/agent/self").await)?.unwrap_or_default();
    Ok(api::text(&info["Config"]["Revision"]).starts_with("stead-"))
}

/// Returns whether the server is sealed, or `None` if it is not a Vault.
pub async fn is_sealed(server: Reader<'_>) -> Result<Option<bool>, ApiError> {
    let status = api::reached(server.get("/v1/sys/seal-status").await)?.unwrap_or_default();
    Ok(status["sealed"].as_bool())
}
