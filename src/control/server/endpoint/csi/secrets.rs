//! The secrets and mount flags of a volume. They are stored as a variable in a namespace that no
//! token can access, so key rotation and snapshots cover them.

use stead_model::csi::{
    AttachmentMode, Capability, MountCapability, REDACTED, SECRETS_NAMESPACE, Secrets, Volume,
};
use stead_model::volume::MountOptions;
use stead_model::{Items, VariableKey};
use stead_state::Operation;
use stead_sys::sort::Order as _;
use stead_sys::text::escape_controls;

use crate::{Server, ServerError};

/// Prefix of the items that are secrets.
const SECRET_PREFIX: &str = "secret/";
/// The item that holds the mount flags, as JSON.
const FLAGS_ITEM: &str = "mount_flags";
/// Shorter values would match ordinary words in an error.
const MIN_REDACTED_BYTES: usize = 4;
/// Maximum length of a plugin's error, in characters.
const MAX_ERROR_CHARS: usize = 1024;

/// The decrypted secrets and mount flags of a volume.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Credentials {
    pub(crate) secrets: Secrets,
    pub(crate) mount_flags: Vec<String>,
}

stead_sys::redacted_debug!(Credentials);

impl Credentials {
    pub(super) fn is_empty(&self) -> bool {
        self.secrets.0.is_empty() && self.mount_flags.is_empty()
    }

    /// Adds the secrets of a request, which take precedence.
    pub(super) fn with_secrets(mut self, secrets: Secrets) -> Self {
        self.secrets.0.extend(secrets.0);
        self
    }

    /// Returns `capability` with the volume's mount options, overridden by those of a job.
    pub(crate) fn capability(
        &self,
        volume: &Volume,
        capability: Capability,
        job: Option<&MountOptions>,
    ) -> MountCapability {
        let Capability { access_mode, attachment_mode } = capability;
        let mut merged = MountCapability { access_mode, attachment_mode, ..Default::default() };
        if attachment_mode == AttachmentMode::FileSystem {
            let options = job.into_iter().chain(&volume.mount_options);
            let fs_type = options.map(|one| &one.fs_type).find(|name| !name.is_empty());
            merged.fs_type = fs_type.cloned().unwrap_or_default();
            let flags = job.map(|one| &one.mount_flags).filter(|flags| !flags.is_empty());
            merged.mount_flags.clone_from(flags.unwrap_or(&self.mount_flags));
        }
        merged
    }

    /// Returns all capabilities of the volume, with its mount options.
    pub(super) fn capabilities(&self, volume: &Volume) -> Vec<MountCapability> {
        let requested = volume.requested_capabilities.iter();
        requested.map(|capability| self.capability(volume, *capability, None)).collect()
    }

    /// Makes a plugin's error fit to store and display: plugins often quote their command line.
    pub(super) fn redact(&self, error: &str) -> String {
        let flags = self.mount_flags.iter().flat_map(|flags| flags.split(','));
        let values = flags.filter_map(|flag| Some(flag.split_once('=')?.1));
        let mut hidden: Vec<&str> =
            self.secrets.0.values().map(String::as_str).chain(values).collect();
        hidden.retain(|value| value.len() >= MIN_REDACTED_BYTES);
        // One value may contain another.
        hidden.order_by_key(|value| std::cmp::Reverse(value.len()));
        let text =
            hidden.iter().fold(error.to_owned(), |text, value| text.replace(value, REDACTED));
        escape_controls(&text, &[]).chars().take(MAX_ERROR_CHARS).collect()
    }

    fn to_items(&self) -> Items {
        let secrets = self.secrets.0.iter();
        let secrets =
            secrets.map(|(name, value)| (format!("{SECRET_PREFIX}{name}"), value.clone()));
        let flags = serde_json::to_string(&self.mount_flags).unwrap_or_default();
        Items(secrets.chain([(FLAGS_ITEM.to_owned(), flags)]).collect())
    }

    fn from_items(Items(items): Items) -> Self {
        let mount_flags =
            items.get(FLAGS_ITEM).and_then(|json| stead_sys::json::from_str(json).ok());
        let secrets = items.into_iter().filter_map(|(name, value)| {
            Some((name.strip_prefix(SECRET_PREFIX)?.to_owned(), value))
        });
        Self { secrets: Items(secrets.collect()), mount_flags: mount_flags.unwrap_or_default() }
    }
}

impl Server {
    /// Decrypts the credentials of a volume.
    pub(crate) fn csi_credentials(&self, volume: &Volume) -> Result<Credentials, ServerError> {
        if !volume.has_secrets {
            return Ok(Credentials::default());
        }
        let variable = self.variable(SECRETS_NAMESPACE, &volume.key())?.ok_or_else(|| {
            ServerError::Conflict(format!(
                "the secrets of volume {} are missing; hint: register it again with its secrets",
                volume.id
            ))
        })?;
        Ok(Credentials::from_items(variable.items))
    }

    /// Stores the credentials of the volume `key`. The caller holds the volume's lock.
    pub(super) async fn put_csi_credentials(
        &self,
        key: &str,
        credentials: &Credentials,
    ) -> Result<(), ServerError> {
        let key = VariableKey::new(SECRETS_NAMESPACE, key);
        let intent = |sealed| Operation::PutVariable {
            key: key.clone(),
            sealed,
            check_index: None,
            lock_id: String::new(),
        };
        self.propose_encrypted(&key, &credentials.to_items(), intent).await.map(drop)
    }

    /// Deletes the credentials under `key` unless a volume uses them. The caller holds the volume's
    /// lock.
    pub(super) async fn delete_csi_credentials(&self, key: &str) {
        let variable = VariableKey::new(SECRETS_NAMESPACE, key);
        let is_unused = {
            let state = self.state();
            state.variable(&variable).is_some()
                && !state.record::<Volume>(key).is_some_and(|stored| stored.value.has_secrets)
        };
        let intent = Operation::DeleteVariable { key: variable, check_index: None };
        if is_unused && let Err(error) = self.propose(intent).await {
            tracing::warn!(volume = key, %error, "failed to delete the secrets of a CSI volume");
        }
    }

    /// Deletes the credentials that an interrupted request left behind.
    pub(crate) async fn delete_unused_csi_secrets(&self) {
        for variable in self.variables(SECRETS_NAMESPACE, "") {
            // A volume that is locked has a request in progress, which cleans up itself.
            if let Ok(_lock) = self.inner.csi_locks.get(&variable.key.path).try_lock_owned() {
                self.delete_csi_credentials(&variable.key.path).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_lose_secrets_and_flag_values() {
        let credentials = Credentials {
            secrets: Items([("key".to_owned(), "hunter2".to_owned())].into()),
            mount_flags: vec!["noatime,password=hunter2-long".to_owned()],
        };
        assert_eq!(
            credentials.redact("mount -o noatime,password=hunter2-long: bad key hunter2\n"),
            "mount -o noatime,password=[REDACTED]: bad key [REDACTED]\\u000a"
        );
        assert_eq!(credentials.redact(&"é".repeat(5000)).chars().count(), MAX_ERROR_CHARS);
        assert_eq!(Credentials::from_items(credentials.to_items()), credentials);
    }
}
