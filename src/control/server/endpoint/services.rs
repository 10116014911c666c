//! Service catalog endpoint. Nodes populate the catalog through allocation updates; this only
//! deletes entries.

use stead_model::{Index, ServiceKey};
use stead_state::Operation;

use crate::{Server, ServerError};

impl Server {
    /// Removes an entry from the registry until its allocation registers it again.
    pub async fn delete_service(&self, key: &ServiceKey, id: &str) -> Result<Index, ServerError> {
        let state = self.state();
        let owner = state
            .allocs_by_service(key)
            .find(|alloc| alloc.service_registrations().any(|service| service.id == id))
            .map(|alloc| alloc.id.clone())
            .ok_or_else(|| ServerError::NotFound("service registration not found".to_owned()))?;
        let intent = Operation::DeleteService { alloc: owner, id: id.to_owned() };
        self.propose(intent).await.map(|proposed| proposed.index)
    }
}
