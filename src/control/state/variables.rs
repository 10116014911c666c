//! Queries for variables and the root keys that encrypt them.

use std::sync::Arc;

use stead_model::{KeyId, RootKey, RootKeyState, SealedVariable, VariableKey};

use super::tables::State;

impl State {
    /// Returns a root key by ID.
    pub fn root_key(&self, id: &KeyId) -> Option<&Arc<RootKey>> {
        self.root_keys.get(id)
    }

    /// Returns all root keys.
    pub fn root_keys(&self) -> impl Iterator<Item = &Arc<RootKey>> {
        self.root_keys.values()
    }

    /// Returns the root key that encrypts new data.
    pub fn active_root_key(&self) -> Option<&Arc<RootKey>> {
        self.root_keys().find(|key| key.state == RootKeyState::Active)
    }

    /// Returns a variable by namespace and path.
    pub fn variable(&self, key: &VariableKey) -> Option<&Arc<SealedVariable>> {
        self.variables.get(key)
    }

    /// Returns all variables, sorted by namespace and path.
    pub fn variables(&self) -> impl Iterator<Item = &Arc<SealedVariable>> {
        self.variables.values()
    }

    /// Returns the number of all variables.
    pub fn variable_count(&self) -> usize {
        self.variables.len()
    }

    /// Returns the stored size of the items of all variables.
    pub fn variable_bytes(&self) -> usize {
        self.variable_bytes
    }

    /// Returns the variables of a namespace whose path starts with `prefix`.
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

    /// Whether a running task may hold an identity token signed with `key`, because it was placed
    /// before the key was deactivated.
    pub fn has_root_key_signed(&self, key: &RootKey) -> bool {
        self.allocs().any(|alloc| {
            !alloc.is_client_terminal()
                && alloc.create_index < key.modify_index
                && alloc.group().is_some_and(|group| {
                    group.tasks.iter().any(|task| task.shown_identities().next().is_some())
                })
        })
    }

    /// Whether any variable is encrypted with the key.
    pub fn is_root_key_used(&self, id: &KeyId) -> bool {
        self.variables().any(|variable| variable.sealed.key_id == *id)
    }
}
