//! Registry of the reverse connections that nodes have opened to this server.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use stead_model::Node;

use super::connection::RpcConnection;
use super::node_endpoint::{NodeCredentials, ReverseHello};
use crate::lock;

/// The newest connection for each set of credentials.
type Connections = HashMap<NodeCredentials, Entry>;

#[derive(Debug)]
struct Entry {
    generation: u64,
    process: String,
    conn: RpcConnection,
}

/// Reverse connections by node. Cheap to clone; clones share state.
#[derive(Debug, Clone, Default)]
pub struct NodeConnections {
    /// Keyed by ID and secret. A node that connects before it registers is unauthenticated, and is
    /// found only if its secret matches the registration. Never held across an await.
    connections: Arc<Mutex<Connections>>,
}

impl NodeConnections {
    fn lock(&self) -> MutexGuard<'_, Connections> {
        lock(&self.connections)
    }

    /// Registers a connection and returns its generation.
    pub(crate) fn add(&self, hello: ReverseHello, conn: RpcConnection) -> u64 {
        let ReverseHello { proof: credentials, process, .. } = hello;
        let mut connections = self.lock();
        let generation = connections.get(&credentials).map_or(1, |entry| entry.generation + 1);
        connections.insert(credentials, Entry { generation, process, conn });
        generation
    }

    /// Returns the open connection of another process with the same credentials.
    pub(crate) fn other_process(&self, hello: &ReverseHello) -> Option<RpcConnection> {
        let connections = self.lock();
        let entry = connections.get(&hello.proof).filter(|entry| !entry.conn.is_closed())?;
        let is_other = entry.process != hello.process;
        let are_known = !entry.process.is_empty() && !hello.process.is_empty();
        (is_other && are_known).then(|| entry.conn.clone())
    }

    /// Removes a connection, unless a newer one has replaced it.
    pub(crate) fn remove(&self, credentials: &NodeCredentials, generation: u64) {
        let mut connections = self.lock();
        if connections.get(credentials).is_some_and(|newest| newest.generation == generation) {
            connections.remove(credentials);
        }
    }

    /// Returns the open connection that has the node's registered credentials.
    pub(crate) fn conn(&self, node: &Node) -> Option<RpcConnection> {
        let credentials = NodeCredentials { node: node.id.clone(), secret: node.secret_id.clone() };
        let conn = self.lock().get(&credentials).map(|entry| entry.conn.clone());
        conn.filter(|conn| !conn.is_closed())
    }
}
