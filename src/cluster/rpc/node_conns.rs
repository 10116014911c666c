//! ◇ The nodes this server can ask: each dialled it and waits for questions.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use stead_model::Node;

use super::connection::Line;
use super::node_endpoint::{Proof, Who};

/// By what it proves, the newest line of each.
type Lines = HashMap<Proof, Entry>;

#[derive(Debug)]
struct Entry {
    number: u64,
    process: String,
    line: Line,
}

/// The nodes that are connected. Clones are the same table.
#[derive(Debug, Clone, Default)]
pub(crate) struct Nodes {
    /// The newest line of each, by what it proves: who dials before it is registered may be anybody, and is
    /// found only when it knows the secret that was registered. Locked for moments only.
    lines: Arc<Mutex<Lines>>,
}

impl Nodes {
    fn lock(&self) -> MutexGuard<'_, Lines> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a node in; the number names this very line.
    pub(in crate::cluster) fn add(&self, who: Who, line: Line) -> u64 {
        let Who { proof, process } = who;
        let mut lines = self.lock();
        let number = lines.get(&proof).map_or(1, |entry| entry.number + 1);
        lines.insert(proof, Entry { number, process, line });
        number
    }

    /// The line of another process that proves the same, if it seems to be open.
    pub(in crate::cluster) fn twin(&self, who: &Who) -> Option<Line> {
        let lines = self.lock();
        let entry = lines.get(&who.proof).filter(|entry| !entry.line.is_closed())?;
        let is_other = entry.process != who.process;
        let are_known = !entry.process.is_empty() && !who.process.is_empty();
        (is_other && are_known).then(|| entry.line.clone())
    }

    /// Forgets a line, unless a newer one took its place.
    pub(in crate::cluster) fn remove(&self, proof: &Proof, number: u64) {
        let mut lines = self.lock();
        if lines.get(proof).is_some_and(|newest| newest.number == number) {
            lines.remove(proof);
        }
    }

    /// The line to a node, as it is registered.
    pub(in crate::cluster) fn line(&self, node: &Node) -> Option<Line> {
        let proof = Proof { node: node.id.clone(), secret: node.secret_id.clone() };
        let line = self.lock().get(&proof).map(|entry| entry.line.clone());
        line.filter(|line| !line.is_closed())
    }
}
