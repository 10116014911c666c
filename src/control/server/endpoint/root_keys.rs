//! Root key endpoints: rotate and remove.

use std::sync::Arc;

use stead_model::acl::MAINTENANCE_NAMESPACE;
use stead_model::root_key::Rotation;
use stead_model::{Index, KeyId, RootKey, audit};
use stead_state::Operation;
use stead_state::command::RekeyedVariable;

use crate::gate::Gate;
use crate::{Server, ServerError, now};

impl Server {
    /// Generates a root key and activates it according to `rotation`. Returns the key as it was
    /// proposed.
    pub async fn rotate_root_key(
        &self,
        rotation: Rotation,
    ) -> Result<(Index, RootKey), ServerError> {
        // During a rolling upgrade, all servers must still publish the same RSA key.
        let key = if !self.is_open(Gate::RSA_KEYS) {
            self.keyring().make(now())
        } else {
            self.keyring().generate_root_key(now())
        };
        let intent = Operation::RotateRootKey { key: Box::new(key.clone()), rotation };
        self.propose(intent).await.map(|proposed| (proposed.index, key))
    }

    /// Removes a root key that no variable uses. The audit log does not hold a key back.
    pub async fn remove_root_key(&self, id: &KeyId) -> Result<Index, ServerError> {
        let state = self.state();
        let all = state.variables_by_prefix(MAINTENANCE_NAMESPACE, audit::PREFIX);
        let pages: Vec<_> = all.filter(|page| page.sealed.key_id == *id).collect();
        for page in pages {
            let (key, modify_index) = (page.metadata.key.clone(), page.metadata.modify_index);
            let active = self.active_root_key().await?;
            let sealed =
                self.keyring().seal(&active, &key, &self.open_variable(&state, page)?.items);
            let sealed = sealed.map_err(ServerError::Keyring)?;
            let rekeyed = RekeyedVariable { key, modify_index, sealed };
            self.propose(Operation::SealAgain(vec![rekeyed])).await?;
        }
        self.propose(Operation::RemoveRootKey(id.clone())).await.map(|proposed| proposed.index)
    }

    /// Returns the active root key, creating the first one on demand.
    pub(crate) async fn active_root_key(&self) -> Result<Arc<RootKey>, ServerError> {
        if let Some(key) = self.state().active_root_key() {
            return Ok(Arc::clone(key));
        }
        self.rotate_root_key(Rotation::First).await?;
        let state = self.state();
        let none = || ServerError::Conflict("there is no active root key".to_owned());
        state.active_root_key().cloned().ok_or_else(none)
    }
}
