//! Identifies the servers with requests that carry no token, so that a token goes only to the kind
//! of server that it is meant for.

use std::collections::BTreeSet;

use stead_api_client::{v1, views};

use crate::api::{self, Reader, Result};
use crate::source::{consul, vault};

views! { "snake_case"
    struct KeySet { keys: Vec<Key> }
    struct Key { kid: String }
}

/// Returns whether the server is a stead agent. Nomad lacks the route.
pub async fn is_stead(server: Reader<'_>) -> Result<bool> {
    Ok(matches!(server.send(&v1::job_reports().path).await?.status, 200 | 403)
        && matches!(server.send(&v1::agent_health().path).await?.status, 200 | 500))
}

/// Returns whether two agents belong to one cluster, by the IDs of their public keys.
pub async fn is_same_cluster(a: Reader<'_>, b: Reader<'_>) -> Result<bool> {
    Ok(!key_ids(a).await?.is_disjoint(&key_ids(b).await?))
}

async fn key_ids(server: Reader<'_>) -> Result<BTreeSet<String>> {
    let (set, _) =
        api::reached(server.get_indexed("/.well-known/jwks.json").await)?.unwrap_or_default();
    Ok(api::decode::<KeySet>(set).unwrap_or_default().keys.into_iter().map(|it| it.kid).collect())
}

/// Returns whether the server has Nomad's API. Consul and Vault lack the route.
pub async fn is_nomad(server: Reader<'_>) -> Result<bool> {
    Ok(server.find(v1::regions().json()).await?.is_array())
}

/// Returns whether the server has Consul's API.
pub async fn is_consul(server: Reader<'_>) -> Result<bool> {
    Ok(server.find(consul::datacenters().json()).await?.is_array())
}

/// Returns whether the server is the Consul-compatible listener of a stead agent.
pub async fn is_built_in_consul(server: Reader<'_>) -> Result<bool> {
    Ok(server.find(consul::agent()).await?.config.revision.starts_with("stead-"))
}

/// Returns whether the server is sealed, or `None` if it is not a Vault.
pub async fn is_sealed(server: Reader<'_>) -> Result<Option<bool>> {
    Ok(server.find(vault::seal_status()).await?.sealed)
}
