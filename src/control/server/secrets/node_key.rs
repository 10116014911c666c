//! Encrypts secrets that a node stores on its disk. The key is derived from the node's secret ID,
//! with which the node could also request them from the servers.

use ring::hkdf::{HKDF_SHA256, Salt};
use stead_model::Node;

use super::cipher::{Key, expand};
use super::keyring::random;

/// The key of one node's files.
#[derive(Debug, Clone)]
pub struct NodeKey(Key);

impl NodeKey {
    /// Derives the key of `node`, which must be the agent's own.
    pub fn of(node: &Node) -> Self {
        let secret = Salt::new(HKDF_SHA256, &[]).extract(node.secret_id.as_bytes());
        Self(Key(expand(&secret, &[b"stead node files"])))
    }

    /// Encrypts the contents of the file `name`.
    pub fn encrypt(&self, name: &str, bytes: Vec<u8>) -> String {
        self.0.encrypt(random(), name, bytes)
    }

    /// Returns `None` if the file is corrupt, or belongs to another node.
    pub fn decrypt(&self, name: &str, text: &str) -> Option<Vec<u8>> {
        self.0.decrypt(name, text)
    }
}
