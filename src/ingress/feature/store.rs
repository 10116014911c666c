//! The encrypted variables of the ingress. Only servers read them here, and only the leader can
//! write them.

use stead_model::acl::INGRESS_NAMESPACE;
use stead_model::{Items, VariableKey};
use stead_server::{Server, ServerError};

use crate::cluster::ingress::{self, Variables};

/// Access to the variables. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct Store(pub Server);

impl Store {
    /// Returns the items of the variables whose path starts with `prefix`, by path.
    pub(super) fn list(&self, prefix: &str) -> Result<Variables, ServerError> {
        ingress::decrypt(&self.0, &self.0.state(), |path| path.starts_with(prefix))
    }

    /// Writes a variable. Its items may have 64 KiB in total.
    pub(super) async fn put(&self, path: &str, items: ingress::Items) -> Result<(), ServerError> {
        self.0.put_reserved_variable(key(path), &Items(items), None).await
    }

    /// Writes a variable unless it exists.
    pub(super) async fn create(
        &self,
        path: &str,
        items: ingress::Items,
    ) -> Result<(), ServerError> {
        match self.0.put_reserved_variable(key(path), &Items(items), Some(0)).await {
            Err(ServerError::Conflict(_)) => Ok(()),
            result => result,
        }
    }

    /// Deletes a variable. Succeeds if it does not exist.
    pub(super) async fn delete(&self, path: &str) -> Result<(), ServerError> {
        self.0.delete_variable(&key(path), None).await.map(drop)
    }
}

fn key(path: &str) -> VariableKey {
    VariableKey::new(INGRESS_NAMESPACE, path)
}
