//! Writes the variables of built-in features, which are in reserved namespaces.

use stead_model::{Index, Items, VariableKey};
use stead_state::Operation;

use crate::secrets::validate;
use crate::{Server, ServerError};

impl Server {
    /// Writes a variable in a reserved namespace. With `check_index`, fails with a conflict unless
    /// the variable has that modify index; 0 requires that it does not exist.
    pub async fn put_reserved_variable(
        &self,
        key: VariableKey,
        items: &Items,
        check_index: Option<Index>,
    ) -> Result<(), ServerError> {
        validate::check_content(&key, items).map_err(ServerError::Invalid)?;
        let intent = |sealed| Operation::PutVariable {
            key: key.clone(),
            sealed,
            check_index,
            lock_id: String::new(),
        };
        self.propose_encrypted(&key, items, intent).await.map(drop)
    }
}
