//! Vault's API.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use stead_api_client::{routes, views};

use crate::api::{Reader, Result, below};

/// Secrets engines or auth methods, by path.
pub(crate) type Mounts = BTreeMap<String, Mount>;

#[derive(Default, serde::Deserialize)]
pub(crate) struct Response<T> {
    #[serde(default)]
    pub(crate) data: T,
}

routes! {
    root() = GET "" -> Response<Folder>;
    seal_status() = GET "sys/seal-status" -> SealStatus;
    auth_methods() = GET "sys/auth" -> Response<Mounts>;
    engines() = GET "sys/mounts" -> Response<Option<Mounts>>;
    usable_mounts() = GET "sys/internal/ui/mounts" -> Response<UsableMounts>;
    policy(name) = GET "sys/policies/acl/*" -> Response<Policy>;
    auth_config(method) = GET "auth/**/config" -> Response<AuthConfig>;
    role(method, name) = GET "auth/**/role/*" -> Response<Role>;
}

views! { "snake_case"
    struct SealStatus { sealed: Option<bool> }
    struct Folder { keys: Vec<String> }
    struct UsableMounts { secret: Mounts, auth: Mounts }
    struct Mount { engine as "type": String, accessor: String, options: MountOptions }
    struct MountOptions { version: String }
    struct Policy { policy: String }
    struct AuthConfig { default_role: String }
    #[derive(Debug)]
    struct Role {
        kind as "role_type": String, bound_subject: String, bound_audiences: Vec<String>,
        bound_claims: Map<String, Value>, bound_claims_type: String, user_claim: String,
        claim_mappings: BTreeMap<String, String>, policies: Vec<String>,
        token_policies: Vec<String>, token_no_default_policy: bool,
    }
    struct Secret { data: Option<Map<String, Value>>, metadata: Version }
    struct History { current_version: u64, versions: BTreeMap<String, Version> }
    struct Version {
        number as "version": u64, destroyed: bool, deletion_time: String,
        custom_metadata: Option<BTreeMap<String, String>>,
    }
}

/// Returns the data at a path in a secrets engine.
pub(crate) async fn read<T: DeserializeOwned + Default>(
    vault: Reader<'_>,
    path: &str,
) -> Result<T> {
    Ok(vault.get(below(root(), path).read_as::<Response<T>>()).await?.data)
}

/// Returns the names in a folder of Vault's API.
pub(crate) async fn list(vault: Reader<'_>, folder: &str) -> Result<Vec<String>> {
    Ok(vault.get(below(root(), folder).with("list", "true")).await?.data.keys)
}
