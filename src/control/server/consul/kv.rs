//! Reads and writes the keys of the built-in store, which are encrypted variables.

use stead_model::consul::{KV_PREFIX, KvPair, decode_items, encode_items, variable_key};
use stead_model::{Index, SealedVariable, VariableMetadata};
use stead_state::State;

use crate::{PutVariable, Server, ServerError, VariableConflict};

/// Maximum stored size of the keys in one result.
const MAX_TREE_BYTES: usize = 32 << 20;

/// Returns the variables of the keys that start with `prefix`, sorted by key.
pub fn stored_keys<'a>(state: &'a State, prefix: &str) -> Vec<&'a SealedVariable> {
    let start = format!("{KV_PREFIX}{prefix}");
    let found = state.variables_by_prefix("default", &start);
    // The iterator's items borrow from the prefix, so each is looked up again.
    found.filter_map(|found| state.variable(&found.metadata.key)).map(|found| &**found).collect()
}

impl Server {
    /// Decrypts a key of `state`.
    pub fn open_key(&self, state: &State, stored: &SealedVariable) -> Result<KvPair, ServerError> {
        let variable = self.open_variable(state, stored)?;
        let (value, flags) = decode_items(&variable.items).map_err(ServerError::Invalid)?;
        Ok(KvPair { flags, value, ..KvPair::from_metadata(&variable.metadata) })
    }

    /// Decrypts keys of `state`, unless they are too large for one result.
    pub fn open_keys(
        &self,
        state: &State,
        stored: &[&SealedVariable],
    ) -> Result<Vec<KvPair>, ServerError> {
        let bytes: usize = stored.iter().map(|one| one.sealed.data.len()).sum();
        if bytes > MAX_TREE_BYTES {
            return Err(ServerError::Invalid(format!(
                "the keys with this prefix take {bytes} bytes; the limit of one read is \
                 {MAX_TREE_BYTES}; hint: use a longer prefix"
            )));
        }
        stored.iter().map(|one| self.open_key(state, one)).collect()
    }

    /// Writes the value and flags of `pair`, and returns the key without its value. As in Consul,
    /// writing an unchanged value does not change the index.
    pub async fn put_key(
        &self,
        pair: &KvPair,
        check_index: Option<Index>,
    ) -> Result<Result<KvPair, VariableConflict>, ServerError> {
        let (key, items) = (variable_key(&pair.key), encode_items(&pair.value, pair.flags));
        let written = |metadata: VariableMetadata| KvPair {
            flags: pair.flags,
            ..KvPair::from_metadata(&metadata)
        };
        // A key that cannot be decrypted can still be replaced.
        if let Ok(Some(stored)) = self.variable(&key.namespace, &key.path)
            && stored.items == items
            && check_index.is_none_or(|index| index == stored.metadata.modify_index)
        {
            return Ok(Ok(written(stored.metadata)));
        }
        let put = PutVariable { key, items, check_index, lock_id: String::new() };
        Ok(self.put_variable(put).await?.map(|variable| written(variable.metadata)))
    }
}
