//! Keeps DNS names and Hetzner floating IPs on a node whose ingress is healthy.
//!
//! ```text
//! leader ──probe, with the floating IPs──▶ each node
//!   └── one worker per address: read the provider ─▶ `plan` ─▶ change ─▶ read again
//! ```
//!
//! The leader probes the nodes itself, because a new leader waits a minute for their heartbeats, and
//! a heartbeat does not check the proxy. Without an address, nothing runs.

pub(super) mod api;
pub(super) mod leader;
pub(super) mod node;
mod plan;
mod provider;
mod record;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use stead_alert::feature::Alerts;

use self::leader::Condition;
pub(super) use self::record::stored_floating_ips;

/// The addresses that follow a healthy node.
#[derive(Debug)]
pub(super) struct Addresses {
    alerts: Arc<Alerts>,
    /// The latest result of each worker in this term, by ID of the entry.
    conditions: Mutex<BTreeMap<String, Condition>>,
    /// Held while the stored entries change.
    changing: tokio::sync::Mutex<()>,
}

impl Addresses {
    pub(super) fn new(alerts: &Arc<Alerts>) -> Self {
        Self {
            alerts: Arc::clone(alerts),
            conditions: Mutex::default(),
            changing: tokio::sync::Mutex::default(),
        }
    }

    fn conditions(&self) -> MutexGuard<'_, BTreeMap<String, Condition>> {
        self.conditions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
