//! Keeps a removed node out of the cluster, even while its agent runs.
//!
//! The servers refuse the node's ID, and the key of its certificate if the built-in CA issued it.
//! An operator's own CA may have issued one certificate for all clients, so that one stays valid.
//! The records hold no secret, so every server reads them without its keys.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use stead_model::node::NodeStatus;
use stead_model::reason::NodeRemoved;
use stead_model::{Node, NodeId};
use stead_server::{CLIENT_KEY_ATTRIBUTE as KEY_ATTRIBUTE, Server, ServerError};
use stead_state::State;
use stead_state::records::{REMOVED_NODES, Record};
use stead_sys::error::ErrorKind;
use x509_parser::parse_x509_certificate;

use super::RpcError;

/// A removed node, by its ID.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RemovedNode {
    pub name: String,
    /// The fingerprint of its revoked key.
    pub key: Option<String>,
}

impl Record for RemovedNode {
    const PREFIX: &'static str = REMOVED_NODES;
}

/// A revoked key, by its fingerprint.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RevokedKey {
    node: NodeId,
}

impl Record for RevokedKey {
    const PREFIX: &'static str = "removed/keys/";
}

/// Returns the SHA-256 of a public key in DER.
pub(crate) fn fingerprint(public_key: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(&Sha256::digest(public_key))
}

/// Returns the fingerprint of the key in a certificate.
pub(crate) fn certified_key(certificate: &[u8]) -> Option<String> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    Some(fingerprint(&parsed.public_key().subject_public_key.data))
}

fn refusal(node: &NodeId) -> String {
    NodeRemoved(node.as_str()).to_string()
}

/// Fails if the key with this fingerprint is revoked.
pub(crate) fn check_key(state: &State, key: &str) -> Result<(), RpcError> {
    let checked = state.check_records::<RevokedKey>(key).map_err(ServerError::from);
    checked.map_err(|error| RpcError::new(ErrorKind::Denied, error.to_string()))?;
    match state.record::<RevokedKey>(key) {
        Some(revoked) => Err(RpcError::new(ErrorKind::Denied, refusal(&revoked.value.node))),
        None => Ok(()),
    }
}

/// Fails if the node may not register.
pub(crate) fn check_node(state: &State, node: &NodeId) -> Result<(), ServerError> {
    state.check_records::<RemovedNode>(node.as_str())?;
    match state.record::<RemovedNode>(node.as_str()) {
        Some(_) => Err(ServerError::Invalid(refusal(node))),
        None => Ok(()),
    }
}

/// Records the caller's key in the body of a registration.
pub(crate) fn with_key(registration: &[u8], key: &str) -> Result<Bytes, RpcError> {
    let invalid = || RpcError::new(ErrorKind::Invalid, "invalid node registration");
    let mut json: Value = serde_json::from_slice(registration).map_err(|_| invalid())?;
    let node = json.get_mut("node").and_then(Value::as_object_mut).ok_or_else(invalid)?;
    let attributes = node.entry("Attributes").or_insert(Value::Null);
    if !attributes.is_object() {
        *attributes = Value::Null;
    }
    attributes[KEY_ATTRIBUTE] = key.into();
    Ok(Bytes::from(json.to_string()))
}

/// Returns whether the node's agent is one of the servers.
pub fn is_server(server: &Server, node: &Node) -> bool {
    // A host that was installed again has a new node with the old name.
    let is_successor = |it: &Node| {
        it.name == node.name
            && it.status == NodeStatus::Ready
            && !it.attributes.contains_key(KEY_ATTRIBUTE)
    };
    let is_replaced =
        node.status == NodeStatus::Down && server.state().nodes().any(|it| is_successor(it));
    !is_replaced
        && !node.attributes.contains_key(KEY_ATTRIBUTE)
        && server.raft().members().iter().any(|it| it.member.name == node.name)
}

/// Refuses the node from now on, and purges it. Safe to repeat after a failure. Leader only.
pub async fn remove(server: &Server, node: &Node) -> Result<RemovedNode, ServerError> {
    server.check_node_lease(&node.id)?;
    let state = server.state();
    // Hosts that were cloned from one image have the same key.
    let is_shared = |key: &String| {
        state.nodes().any(|it| it.id != node.id && it.attributes.get(KEY_ATTRIBUTE) == Some(key))
    };
    let key = node.attributes.get(KEY_ATTRIBUTE).filter(|key| !is_shared(key)).cloned();
    let removed = RemovedNode { name: node.name.clone(), key };
    server.put_record(node.id.as_str(), &removed, None).await?;
    if let Some(key) = &removed.key {
        server.put_record(key, &RevokedKey { node: node.id.clone() }, None).await?;
    }
    server.purge_node(&node.id).await?;
    Ok(removed)
}

/// Lets the removed node `id` register again. Leader only.
pub async fn undo(server: &Server, id: &str, node: &RemovedNode) -> Result<(), ServerError> {
    let is_revoked = |key: &&String| server.state().record::<RevokedKey>(key).is_some();
    if let Some(key) = node.key.as_ref().filter(is_revoked) {
        server.delete_record::<RevokedKey>(key).await?;
    }
    server.delete_record::<RemovedNode>(id).await.map(drop)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_cannot_choose_or_omit_its_key() {
        for attributes in [json!({ KEY_ATTRIBUTE: "other" }), json!(null), json!([1])] {
            let body = json!({ "node": { "Attributes": attributes } }).to_string();
            let stamped: Value =
                serde_json::from_slice(&with_key(body.as_bytes(), "own").unwrap()).unwrap();
            assert_eq!(stamped["node"]["Attributes"], json!({ KEY_ATTRIBUTE: "own" }));
        }
        assert!(with_key(b"[{}]", "own").is_err());
    }
}
