//! Server side of the queries that nodes send to the built-in Vault store.

use serde::{Deserialize, Serialize};
use stead_client::upstream::TaskIdentity;
use stead_model::NodeId;
use stead_model::vault::{StoreReply, StoreRequest};
use stead_server::vault::VaultCaller;
use stead_server::{Server, ServerError};

use super::node_endpoint::NodeCredentials;

/// Body of `/node/vault`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VaultRequest {
    pub proof: NodeCredentials,
    pub by: TaskIdentity,
    pub request: StoreRequest,
}

/// Serves a request of the authenticated `node`.
pub async fn serve(
    server: &Server,
    node: &NodeId,
    by: &TaskIdentity,
    request: &StoreRequest,
) -> Result<StoreReply, ServerError> {
    let caller =
        VaultCaller { node, alloc: &by.alloc, task: &by.task, is_from_job: by.is_from_job };
    server.serve_vault_request(caller, request).await
}
