//! What a snapshot answers about variables and the keys they are sealed with.

use std::sync::Arc;

use stead_model::{KeyId, RootKey, RootKeyState, SealedVariable, VariableKey};

use super::tables::State;

impl State {
    /// A root key.
    pub fn root_key(&self, id: &KeyId) -> Option<&Arc<RootKey>> {
        self.root_keys.get(id)
    }

    /// All root keys.
    pub fn root_keys(&self) -> impl Iterator<Item = &Arc<RootKey>> {
        self.root_keys.values()
    }

    /// The root key that seals.
    pub fn active_root_key(&self) -> Option<&Arc<RootKey>> {
        self.root_keys().find(|key| key.state == RootKeyState::Active)
    }

    /// A variable.
    pub fn variable(&self, key: &VariableKey) -> Option<&Arc<SealedVariable>> {
        self.variables.get(key)
    }

    /// All variables, by namespace and path.
    pub fn variables(&self) -> impl Iterator<Item = &Arc<SealedVariable>> {
        self.variables.values()
    }

    /// Variables of a namespace whose path begins with `prefix`.
    pub fn variables_by_prefix<'a>(
        &'a self,
        namespace: &'a str,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a Arc<SealedVariable>> + 'a {
        self.variables
            .range(VariableKey::new(namespace, prefix)..)
            .take_while(move |(key, _)| {
                &*key.namespace == namespace && key.path.starts_with(prefix)
            })
            .map(|(_, variable)| variable)
    }

    /// Whether a task that runs may have a token that was signed with a root key: it was placed while that was active, or
    /// before.
    pub fn has_root_key_signed(&self, key: &RootKey) -> bool {
        self.allocs().any(|alloc| {
            !alloc.is_client_terminal()
                && alloc.create_index < key.modify_index
                && alloc.group().is_some_and(|group| {
                    group.tasks.iter().any(|task| task.shown_identities().next().is_some())
                })
        })
    }

    /// Whether something is sealed with a root key.
    pub fn is_root_key_used(&self, id: &KeyId) -> bool {
        self.variables().any(|variable| variable.sealed.key_id == *id)
    }
}
