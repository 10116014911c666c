//! Writes the variables of the built-in ingress, which are in a reserved namespace.

use stead_model::acl::INGRESS_NAMESPACE;
use stead_model::{Index, Items, VariableKey};
use stead_state::Operation;

use crate::secrets::validate;
use crate::{Server, ServerError};

impl Server {
    /// Writes a variable of the ingress. With `check_index`, fails with a conflict unless the
    /// variable has that modify index; 0 requires that it does not exist.
    pub async fn put_ingress_variable(
        &self,
        path: &str,
        items: &Items,
        check_index: Option<Index>,
    ) -> Result<(), ServerError> {
        let key = VariableKey::new(INGRESS_NAMESPACE, path);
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
