//! Registry of the reverse connections that nodes have opened to this server.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use stead_model::Node;

use super::connection::Line;
use super::node_endpoint::{Proof, Who};

/// The newest connection for each set of credentials.
type Lines = HashMap<Proof, Entry>;

#[derive(Debug)]
struct Entry {
    number: u64,
    process: String,
    line: Line,
}

/// Reverse connections by node. Cheap to clone; clones share state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Nodes {
    /// Keyed by ID and secret. A node that connects before it registers is unauthenticated, and is
    /// found only if its secret matches the registration. Never held across an await.
    lines: Arc<Mutex<Lines>>,
}

impl Nodes {
    fn lock(&self) -> MutexGuard<'_, Lines> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers a connection and returns its generation.
    pub(in crate::cluster) fn add(&self, who: Who, line: Line) -> u64 {
        let Who { proof, process } = who;
        let mut lines = self.lock();
        let number = lines.get(&proof).map_or(1, |entry| entry.number + 1);
        lines.insert(proof, Entry { number, process, line });
        number
    }

    /// Returns the open connection of another process with the same credentials.
    pub(in crate::cluster) fn twin(&self, who: &Who) -> Option<Line> {
        let lines = self.lock();
        let entry = lines.get(&who.proof).filter(|entry| !entry.line.is_closed())?;
        let is_other = entry.process != who.process;
        let are_known = !entry.process.is_empty() && !who.process.is_empty();
        (is_other && are_known).then(|| entry.line.clone())
    }

    /// Removes a connection, unless a newer one has replaced it.
    pub(in crate::cluster) fn remove(&self, proof: &Proof, number: u64) {
        let mut lines = self.lock();
        if lines.get(proof).is_some_and(|newest| newest.number == number) {
            lines.remove(proof);
        }
    }

    /// Returns the open connection that has the node's registered credentials.
    pub(in crate::cluster) fn line(&self, node: &Node) -> Option<Line> {
        let proof = Proof { node: node.id.clone(), secret: node.secret_id.clone() };
        let line = self.lock().get(&proof).map(|entry| entry.line.clone());
        line.filter(|line| !line.is_closed())
    }
}
