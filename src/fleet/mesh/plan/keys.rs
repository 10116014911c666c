//! A node's keys, and their rotation.
//!
//! ```text
//! current ──due──▶ current + next ──the leader has recorded next──▶ next becomes current
//! ```
//!
//! The node stores the next key before it announces it, and uses it only once its peers receive it.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use super::Catalog;
use crate::PrivateKey;

/// A private key with its age.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// The key.
    pub secret: PrivateKey,
    /// Creation time, in Unix seconds.
    pub created_at: i64,
    /// The cluster's generation at that time.
    pub generation: u64,
}

/// The key in use, and its successor during a rotation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keys {
    current: Option<Key>,
    next: Option<Key>,
}

impl Keys {
    /// Returns the key of the tunnel.
    pub fn current(&self) -> Option<&Key> {
        self.current.as_ref()
    }

    /// Returns the key to announce.
    pub fn newest(&self) -> Option<&Key> {
        self.next.as_ref().or(self.current.as_ref())
    }

    /// Starts a rotation.
    pub fn begin(&mut self, key: Key) {
        self.next = Some(key);
    }

    /// Completes the rotation if `feed` has the next key. Returns whether it did.
    pub fn confirm(&mut self, feed: &Catalog) -> bool {
        let recorded = feed.recorded.as_ref().and_then(|it| it.offer.as_ref().ok());
        let is_recorded =
            |key: &mut Key| recorded.is_some_and(|it| it.public_key == key.secret.public_key());
        let Some(next) = self.next.take_if(is_recorded) else { return false };
        self.current = Some(next);
        true
    }

    /// Returns whether a rotation must begin. A scheduled one waits while a member is down, because
    /// its tasks may still run, and its tunnel would not receive the key.
    pub fn is_due(&self, feed: &Catalog, max_age_secs: i64, now: i64) -> bool {
        let Some(current) = &self.current else { return self.next.is_none() };
        // A key from the future was created while the clock was wrong.
        let is_old = now.saturating_sub(current.created_at).saturating_abs() >= max_age_secs;
        let are_all_up = feed.members.iter().all(|member| !member.is_down);
        self.next.is_none() && (current.generation != feed.generation || (is_old && are_all_up))
    }
}
