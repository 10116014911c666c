//! Generates the RSA keys of root keys, and stores them in the state.
//!
//! Generation takes a few hundred milliseconds and most clusters never use RSA, so it is not part of
//! creating a root key. The leader generates a key before the first RSA signature, JWKS response
//! or snapshot. With other servers present it does so immediately (`leader/rsa_keys.rs`), because
//! followers serve the JWKS too. The key is encrypted before it is proposed, and the first write
//! wins, so all servers hold the same one.
//!
//! The rows are in the salts table, which stead 0.1.0 replicates, saves and restores without
//! interpreting. A restore keeps that table's current rows, so a key ID never changes its key.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use stead_model::{KeyId, RootKey};
use stead_state::{RowTable, State};

use crate::secrets::has_generated_rsa_key;
use crate::{Server, ServerError};

/// Prefix of the row key, which ends with the root key's ID.
const ROW_PREFIX: &str = "rsa_key/";
/// Time for which a follower waits for the leader to store the missing keys.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the encrypted RSA key of a root key, if one has been generated.
pub(super) fn stored_rsa_key(state: &State, id: &KeyId) -> Option<String> {
    let row = state.row(RowTable::Salts, &format!("{ROW_PREFIX}{id}"))?;
    row.value["Data"].as_str().map(str::to_owned)
}

/// Whether the root key's RSA key has yet to be generated.
pub(super) fn lacks_rsa_key(state: &State, root_key: &RootKey) -> bool {
    has_generated_rsa_key(&root_key.id) && stored_rsa_key(state, &root_key.id).is_none()
}

impl Server {
    /// Tries to give every root key its RSA key: the leader generates them, and a follower waits
    /// briefly for that. A failure is only logged, because a missing key has signed nothing.
    pub async fn complete_rsa_keys(&self) {
        if self.is_followed() {
            if let Err(error) = self.generate_missing_rsa_keys().await {
                tracing::warn!(%error, "failed to generate an RSA signing key");
            }
        } else if self.raft().is_led() {
            let mut states = self.watch().follow();
            let complete =
                states.wait_for(|state| !state.root_keys().any(|key| lacks_rsa_key(state, key)));
            let _timed_out = tokio::time::timeout(REPLICATION_TIMEOUT, complete).await.is_err();
        }
    }

    /// Generates all missing RSA keys. A root key that cannot be decrypted does not block the
    /// others.
    pub(crate) async fn generate_missing_rsa_keys(&self) -> Result<(), ServerError> {
        let root_keys: Vec<_> = self.state().root_keys().cloned().collect();
        let mut outcome = Ok(());
        for root_key in root_keys {
            match self.ensure_rsa_key(&root_key).await {
                Ok(()) => {}
                Err(error @ ServerError::Keyring(_)) => outcome = Err(error),
                Err(error) => return Err(error),
            }
        }
        outcome
    }

    /// Generates and stores the RSA key of `root_key` if it is missing.
    pub(super) async fn ensure_rsa_key(&self, root_key: &Arc<RootKey>) -> Result<(), ServerError> {
        if !lacks_rsa_key(&self.state(), root_key) {
            return Ok(());
        }
        let permit = Arc::clone(&self.inner.rsa_generation).acquire_owned().await;
        let (server, root_key) = (self.clone(), Arc::clone(root_key));
        let generation = async move {
            let _permit = permit;
            if !lacks_rsa_key(&server.state(), &root_key) {
                return Ok(());
            }
            let row_key = format!("{ROW_PREFIX}{}", root_key.id);
            let data = server.with_keyring(move |keyring| keyring.generate_rsa_key(&root_key));
            let row = json!({ "Data": data.await? });
            match server.put_row(RowTable::Salts, &row_key, row, Some(0)).await {
                // On a conflict, an earlier leader's key was committed first.
                Ok(_) | Err(ServerError::Conflict(_)) => Ok(()),
                Err(error) => Err(error),
            }
        };
        // Finish even if the caller is cancelled. Otherwise aborted JWKS requests, which need no
        // token, could start any number of generations.
        self.inner.tasks.persist("rsa key", generation).await
    }

    /// Deletes the RSA keys whose root keys no longer exist.
    pub(crate) async fn delete_orphaned_rsa_keys(&self) -> Result<(), ServerError> {
        let state = self.state();
        let is_orphan = |row_key: &&Arc<str>| {
            row_key.strip_prefix(ROW_PREFIX).is_some_and(|id| state.root_key(&id.into()).is_none())
        };
        let row_keys = state.rows(RowTable::Salts).map(|(row_key, _)| row_key);
        let orphans: Vec<_> = row_keys.filter(is_orphan).cloned().collect();
        for row_key in orphans {
            self.delete_row(RowTable::Salts, &row_key).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
