//! Records of the built-in Vault store: mounts, grants and its settings.

use stead_model::vault::{Grant, Mount, StoreConfig};

use super::records::{Record, Stored};
use super::tables::State;

impl Record for Mount {
    const PREFIX: &'static str = "vault/mount/";
}

impl Record for Grant {
    const PREFIX: &'static str = "acl/vault-grant/";
}

impl Record for StoreConfig {
    const PREFIX: &'static str = "acl/vault/";
}

/// Key of the only [`StoreConfig`].
pub const CONFIG_KEY: &str = "config";

impl State {
    /// Returns the recorded mount that contains the clean `path`.
    pub fn vault_mount(&self, path: &str) -> Option<Stored<Mount>> {
        let ends = path.match_indices('/').map(|(at, _)| at).chain([path.len()]);
        ends.rev().find_map(|end| self.record(&path[..end]))
    }

    /// Returns the settings of the built-in store.
    pub fn vault_config(&self) -> StoreConfig {
        self.record::<StoreConfig>(CONFIG_KEY).map(|stored| stored.value).unwrap_or_default()
    }

    /// Returns whether a record grants the policy to the job or to its whole namespace.
    pub fn has_vault_grant(&self, policy: &str, namespace: &str, job_id: &str) -> bool {
        [job_id, ""].into_iter().any(|job_id| {
            let (policy, namespace) = (policy.to_owned(), namespace.to_owned());
            let grant = Grant { policy, namespace, job_id: job_id.to_owned() };
            self.record::<Grant>(&grant.key()).is_some_and(|stored| stored.value == grant)
        })
    }
}
