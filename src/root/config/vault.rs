//! Resolves the `vault` block. An invalid value is only a warning, because 0.1.0 accepted any value
//! for Nomad's settings. Pure: no I/O, clock or randomness.

use std::path::PathBuf;
use std::time::Duration;

use stead_model::Nanos;
use stead_model::task::WorkloadIdentity;
use stead_model::vault::{PATHS_ATTRIBUTE, ServerSettings, clean_path, implicit_identity};
use stead_sys::http_client::ApiTls;
use stead_vault::{Connection, NodeSettings};

use super::ConfigError;
use super::block::Block;
use super::settings::Settings;

/// Lease of a secret that has none, as in consul-template.
const DEFAULT_LEASE: Duration = Duration::from_mins(5);
/// Maximum total length of the entries of `paths`.
const MAX_PATHS_BYTES: usize = 4096;

/// The `vault` block.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct VaultConfig {
    /// The Vault server, or `None` for the built-in store.
    pub node: Option<NodeSettings>,
    /// Defaults that a server applies to jobs.
    pub server: ServerSettings,
}

pub(super) fn resolve(settings: &Settings, warnings: &mut Vec<String>) -> VaultConfig {
    let mut block = Block { name: "vault", settings, warnings };
    if block.text("name").is_some_and(|name| name != "default") {
        block.warn("name", "only the cluster `default` is supported; the block is ignored");
        return VaultConfig::default();
    }
    let default_role = block.text("create_from_role").or_else(|| block.text("default_role"));
    let default_role = default_role.unwrap_or_default();
    let auth_path = block.text("jwt_auth_backend_path").unwrap_or_else(|| "jwt-nomad".to_owned());
    let lease = settings.duration("client.template.vault_default_lease_duration").ok().flatten();
    let node = connection(&mut block).map(|connection| NodeSettings {
        connection,
        auth_path,
        default_role: default_role.clone(),
        default_lease: lease.filter(|it| *it > Nanos::ZERO).map_or(DEFAULT_LEASE, Nanos::to_std),
    });
    let server = ServerSettings {
        is_external: node.is_some(),
        default_role,
        default_identity: default_identity(&mut block),
        extra_claims: settings.strings_below("vault.default_identity.extra_claims"),
    };
    VaultConfig { node, server }
}

/// Returns `paths` as an entry of the client's metadata. An invalid value is an error, because
/// ignoring it would give tasks the secrets of the wrong store.
pub(super) fn paths(settings: &Settings) -> Result<Option<(String, String)>, ConfigError> {
    let Some(value) = settings.get("vault.paths") else { return Ok(None) };
    let entry = |item: &serde_json::Value| {
        clean_path(item.as_str()?).ok().filter(|path| !path.contains([',', '*', '+', '?']))
    };
    let entries: Option<Vec<_>> = value.as_array().and_then(|all| all.iter().map(entry).collect());
    let list = entries.unwrap_or_default().join(",");
    if list.is_empty() || list.len() > MAX_PATHS_BYTES {
        let text = "expected a list of mounts or paths without wildcards, such as [\"pki\", \
                    \"database\"], of at most 4 KiB";
        return Err(settings.invalid("vault.paths", text));
    }
    if settings.get("vault.address").is_none() {
        return Err(settings.invalid("vault.paths", "it needs `vault.address`"));
    }
    Ok(Some((PATHS_ATTRIBUTE.to_owned(), list)))
}

fn connection(block: &mut Block<'_>) -> Option<Connection> {
    let is_enabled = block.flag("enabled").unwrap_or(true);
    let connection = Connection {
        address: block.text("address").filter(|_| is_enabled)?,
        namespace: block.text("namespace").unwrap_or_default(),
        ca_file: block.text("ca_file").map(PathBuf::from),
        ca_path: block.text("ca_path").map(PathBuf::from),
        tls: ApiTls {
            cert_file: block.text("cert_file").map(PathBuf::from),
            key_file: block.text("key_file").map(PathBuf::from),
            server_name: block.text("tls_server_name"),
            skips_verify: block.flag("tls_skip_verify").unwrap_or_default(),
        },
    };
    if let Err(error) = connection.validate() {
        block.warn("address", &format!("{error}; stead uses its built-in store"));
        return None;
    }
    if block.settings.get("vault.token").is_some() {
        let reason = "the token is not used, because tasks log in with their workload identity; \
            hint: set up Vault's JWT auth method as in docs/guides/vault.md";
        block.warn("token", reason);
    }
    Some(connection)
}

fn default_identity(block: &mut Block<'_>) -> Option<WorkloadIdentity> {
    if block.settings.blocks("vault.default_identity").is_empty() {
        return None;
    }
    let (audience, implicit) = (block.list("default_identity.aud"), implicit_identity());
    Some(WorkloadIdentity {
        audience: if audience.is_empty() { implicit.audience } else { audience },
        env: block.flag("default_identity.env").unwrap_or_default(),
        file: block.flag("default_identity.file").unwrap_or_default(),
        ttl: block.duration("default_identity.ttl").unwrap_or_default(),
        name: implicit.name,
        ..WorkloadIdentity::default()
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::resolved;

    #[test]
    fn nomads_block_is_read() {
        let text = r#"vault {
            enabled = true
            address = "https://vault.test:8200"
            create_from_role = "apps"
            tls_server_name = "vault"
            default_identity {
              aud = ["lab"]
              ttl = "1h"
              extra_claims {
                where = "${node.id}"
              }
            }
        }"#;
        let config = resolved(text).unwrap();
        assert!(!config.warnings.concat().contains("vault"), "{:?}", config.warnings);
        let node = config.client.unwrap().node.vault.unwrap();
        assert_eq!((node.auth_path.as_str(), node.default_role.as_str()), ("jwt-nomad", "apps"));
        assert_eq!(node.connection.tls.server_name.as_deref(), Some("vault"));
        assert_eq!(config.vault.server.default_identity.unwrap().audience, ["lab"]);
        assert_eq!(config.vault.server.extra_claims["where"], "${node.id}");
    }

    #[test]
    fn paths_are_validated() {
        let with = |paths: &str| {
            resolved(&format!("vault {{\naddress = \"http://vault.test\"\npaths = {paths}\n}}"))
        };
        let client = with(r#"["/pki/", "team/db"]"#).unwrap().client.unwrap();
        assert_eq!(client.node.meta[super::PATHS_ATTRIBUTE], "pki,team/db");
        for paths in ["[]", "[1]", r#""pki""#, r#"["pki/*"]"#, r#"["a,b"]"#, r#"["a", ".."]"#] {
            assert!(with(paths).is_err(), "{paths}");
        }
        assert!(resolved("vault {\npaths = [\"pki\"]\n}").is_err());
    }

    #[test]
    fn invalid_values_are_warnings_that_select_the_built_in_store() {
        for (setting, key) in [
            ("address = [1]", "vault.address"),
            ("address = \"http://user:s3cret@vault.test\"", "vault.address"),
            ("address = \"http://vault.test\"\nname = \"other\"", "vault.name"),
            ("enabled = \"maybe\"", "vault.enabled"),
        ] {
            let config = resolved(&format!("vault {{\n{setting}\n}}")).unwrap();
            assert_eq!(config.vault.node, None, "{setting}");
            assert!(config.warnings.concat().contains(key), "{setting}: {:?}", config.warnings);
            assert!(!config.warnings.concat().contains("s3cret"));
        }
        let disabled = resolved("vault {\nenabled = false\naddress = \"http://vault.test\"\n}");
        assert_eq!(disabled.unwrap().vault.node, None);
    }
}
