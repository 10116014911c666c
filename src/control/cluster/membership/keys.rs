//! The keys that all servers share outside the replicated state, and their hand-over to a joining
//! server.

use std::path::PathBuf;
use std::sync::Arc;

use stead_model::Timestamp;
use stead_server::secrets::Keyring;
use stead_sys::error::{self, Error, ErrorKind};

use super::bootstrap_expect::BootstrapState;
use super::local_server::LocalServer;
use super::protocol::{RPC_TIMEOUT, SHARE_KEY_PATH};
use crate::RpcError;
use crate::pki::ca::CertificateAuthority;
use crate::pki::tls::Role;

/// The keyring and the CA of a server.
#[derive(Debug, Clone)]
pub struct ClusterKeys {
    pub keyring: Keyring,
    /// `None` if the operator supplies the certificates.
    pub authority: Option<Arc<CertificateAuthority>>,
    /// Directory that holds the key-encryption key and the Raft log.
    pub directory: PathBuf,
}

impl ClusterKeys {
    /// Sends the key-encryption key to the server at `address`.
    pub(super) async fn share_with(
        &self,
        local: &LocalServer,
        address: &str,
    ) -> Result<(), RpcError> {
        let conn = local.peers.conn(address).await?;
        conn.call(SHARE_KEY_PATH, &self.keyring.share(), RPC_TIMEOUT).await
    }

    /// Adopts the key-encryption key of the bootstrapping server or leader. A cluster member
    /// rejects this, because data encrypted with its own key would be lost.
    pub(super) fn adopt(&self, local: &LocalServer, shared: &str) -> Result<(), RpcError> {
        if !matches!(
            local.hello().state,
            BootstrapState::Expecting { .. } | BootstrapState::Joining
        ) {
            return Err(RpcError::new(
                ErrorKind::Conflict,
                "the server already has a cluster and its own key",
            ));
        }
        let adopted = self.keyring.adopt(&self.directory, shared);
        adopted.map_err(|error| RpcError::new(ErrorKind::Internal, error::chain(&error)))
    }

    /// Creates a join token for `role` that expires at `until`.
    pub(super) fn join_token(&self, role: Role, until: Timestamp) -> Result<String, RpcError> {
        let Some(authority) = &self.authority else {
            let text = "this cluster uses operator-supplied certificates";
            let hint = "issue new ones with the same CA, or use the built-in CA with `tls { rpc = \
                        true }` and no certificate files";
            return Err(Error::invalid(text).hint(hint).into());
        };
        Ok(authority.token(role, until)?)
    }
}
